//! `ottla schema compatibility [SUBJECT]`.

use clap::Args;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::profile::Session;
use crate::registry::shapes::{LEVELS, Level, one_of};
use crate::registry::{Registry, setting_path};

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla schema compatibility
  ottla schema compatibility orders-value --set full

Levels:
  backward   a new version can read what the latest version wrote (the default)
  forward    the latest version can read what a new version writes
  full       both
  none       new versions are not checked
With backward-transitive, forward-transitive and full-transitive, this applies to all versions instead of the latest.")]
pub(crate) struct Compatibility {
    /// Name of the subject [default: the whole registry]
    #[arg(value_parser = super::subject)]
    subject: Option<String>,
    /// Change to this level
    #[arg(long, value_name = "LEVEL", value_parser = |text: &str| one_of(&LEVELS, text))]
    set: Option<String>,
    /// Remove the level, so that the default applies again
    #[arg(long, conflicts_with = "set")]
    unset: bool,
}

#[derive(Debug, Serialize)]
struct Document<'a> {
    subject: Option<&'a str>,
    compatibility: String,
    /// The subject has no level of its own.
    inherited: bool,
}

impl Compatibility {
    pub(super) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        let registry = Registry::connect(session).await?;
        let subject = self.subject.as_deref();
        let path = setting_path("config", subject);
        let is_change = self.set.is_some() || self.unset;
        if is_change {
            let own: Map<String, Value> = registry.get_optional(&path).await?.unwrap_or_default();
            // Deleting a config would take its other settings along.
            if self.unset && own.keys().all(|name| name == "compatibilityLevel") {
                registry.unset(&path).await?;
            } else {
                registry.put(&path, &json!({ "compatibility": self.set })).await?;
            }
        }
        let own = registry.get_optional::<Level>(&path).await?.and_then(|own| own.compatibility_level);
        let document =
            Document { subject, compatibility: registry.level(subject).await?, inherited: own.is_none() };
        let sentence = |document: &Document<'_>| {
            let (whose, note) =
                (subject.unwrap_or("the registry"), if document.inherited { " (inherited)" } else { "" });
            format!("the compatibility level of {whose} is {}{note}", document.compatibility)
        };
        if is_change {
            session.output.done(&document, sentence)
        } else {
            session.output.show(&document, sentence)
        }
    }
}
