//! The subjects of the schema registry. Every question goes to the registry in the caller's name, so it alone checks rights.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Path, State};
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_api::authorization::{Access, Operation};
use ottla_api::context::BrokerContext;
use ottla_api::identity::Identity;
use ottla_registry::Call;
use ottla_schema::SchemaType;
use ottla_wire::error_code::ErrorCode;
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Console;
use crate::answer::{Answer, ApiError, Json};
use crate::login::Caller;
use crate::parameters::Parameters;

/// Subjects of a page that are asked about at the same time.
const AT_ONCE: usize = 16;
/// Versions that are named as referring to a schema, and as having it too.
const USES_MAX: usize = 50;

/// A version, read with the registry's names and written with ours.
#[derive(Deserialize, Serialize)]
struct Version {
    subject: String,
    version: i32,
    id: i32,
    #[serde(default)]
    deleted: bool,
    #[serde(default, alias = "schemaType")]
    r#type: SchemaType,
    schema: String,
    #[serde(default)]
    references: Vec<Value>,
    metadata: Option<Value>,
    #[serde(alias = "ruleSet")]
    rule_set: Option<Value>,
}

#[derive(Deserialize, Serialize)]
struct Use {
    subject: String,
    version: i32,
}

/// `GET /schemas?search=&id=&deleted=&page=&size=`.
pub(crate) async fn list(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    parameters: Parameters,
) -> Answer {
    let (page, deleted) = (parameters.page()?, parameters.flag("deleted")?);
    let search = parameters.search();
    let of_id = parameters
        .number("id", 1, i32::MAX.into())?
        .map(|id| format!("/schemas/ids/{id}"))
        .unwrap_or_default();
    let registry = Registry::new(&console, &caller)?;
    let mut names: Vec<String> =
        registry.get(format!("{of_id}/subjects?deleted={deleted}")).await?.unwrap_or_default();
    names.retain(|name| name.to_lowercase().contains(&search));
    let (names, page) = page.cut(names);
    let rows: Vec<_> = names.iter().map(|name| registry.summary(name)).collect();
    let rows: Vec<_> = stream::iter(rows).buffered(AT_ONCE).try_collect().await?;
    Ok(Json(json!({ "subjects": rows.into_iter().flatten().collect::<Value>(), "page": page })))
}

/// `GET /schemas/{subject}?version=&against=`: by default the latest version and the one before it; `against=0` is none.
pub(crate) async fn describe(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    Path(subject): Path<String>,
    parameters: Parameters,
) -> Answer {
    let (wanted, against) = (
        parameters.number("version", 1, i32::MAX.into())?,
        parameters.number("against", 0, i32::MAX.into())?,
    );
    let registry = Registry::new(&console, &caller)?;
    let missing = |number: Option<i64>| {
        let version = number.map(|number| format!("version {number} of ")).unwrap_or_default();
        ApiError::not_found(
            ErrorCode::ResourceNotFound,
            format!("{version}subject \"{subject}\" does not exist"),
        )
    };
    let version = registry.version(&subject, wanted).await?.ok_or_else(|| missing(wanted))?;
    // Not the name that was asked for, if that is an alias.
    let name = escaped(&version.subject).to_string();
    let numbers: Vec<i64> = registry
        .get(format!("/subjects/{name}/versions?deleted=true&deletedAsNegative=true"))
        .await?
        .unwrap_or_default();
    let previous = numbers.iter().copied().rfind(|number| (1..version.version.into()).contains(number));
    let against = match against.or(previous) {
        None | Some(0) => None,
        number => Some(registry.version(&subject, number).await?.ok_or_else(|| missing(number))?),
    };
    let (compatibility, inherited) = registry.level(&version.subject).await?;
    let mode: Value = registry.get(format!("/mode/{name}?defaultToGlobal=true")).await?.unwrap_or_default();
    let (mut referenced_by, has_more) = registry.referrers(&version).await?;
    let mut also_in = registry.uses(version.id, &version.subject).await?;
    also_in.retain(|other| other.subject != version.subject);
    let more_users = has_more || referenced_by.len().max(also_in.len()) > USES_MAX;
    referenced_by.truncate(USES_MAX);
    also_in.truncate(USES_MAX);
    let subjects = referenced_by.iter().chain(&also_in).map(|one| &one.subject).chain([&version.subject]);
    let topics: BTreeSet<&str> = subjects.filter_map(|subject| registry.topic_of(subject)).collect();
    let versions =
        numbers.iter().map(|number| json!({ "version": number.unsigned_abs(), "deleted": *number < 0 }));
    Ok(Json(json!({
        "versions": versions.collect::<Value>(),
        "version": version,
        "against": against,
        "compatibility": compatibility,
        "inherited": inherited,
        "mode": mode["mode"],
        "topics": topics,
        "referenced_by": referenced_by,
        "also_in": also_in,
        "more_users": more_users,
    })))
}

/// `GET /topics/{name}/schemas`: those that a new message would be encoded with.
pub(crate) async fn of_topic(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    Path(topic): Path<String>,
) -> Answer {
    let registry = Registry::new(&console, &caller)?;
    let key = registry.version(&format!("{topic}-key"), None).await?.filter(|one| !one.deleted);
    let value = registry.version(&format!("{topic}-value"), None).await?.filter(|one| !one.deleted);
    Ok(Json(json!({ "key": key, "value": value })))
}

fn escaped(name: &str) -> PercentEncode<'_> {
    utf8_percent_encode(name, NON_ALPHANUMERIC)
}

/// The registry as one caller sees it.
struct Registry<'a> {
    context: &'a BrokerContext,
    identity: Identity,
    access: Access,
}

impl<'a> Registry<'a> {
    fn new(console: &'a Console, caller: &Caller) -> Result<Self, ApiError> {
        Ok(Self {
            context: console.context()?,
            identity: console.login.identity(caller)?,
            access: caller.access(&console.node),
        })
    }

    /// `None`: it does not exist.
    async fn get<T: DeserializeOwned>(&self, target: String) -> Result<Option<T>, ApiError> {
        let call = Call { method: "GET".to_owned(), target, body: Bytes::new() };
        match self.context.ask_registry(&self.identity, call).await {
            Err(refusal) if refusal.status() == 404 => Ok(None),
            answer => ottla_json::from_slice(&answer?).map_err(|error| {
                ApiError::of_code(
                    ErrorCode::UnknownServerError,
                    format!("unexpected response from the schema registry: {error}"),
                )
            }),
        }
    }

    /// Without a number the latest version, which is a soft-deleted one only if all are.
    async fn version(&self, subject: &str, number: Option<i64>) -> Result<Option<Version>, ApiError> {
        let (subject, number) = (escaped(subject).to_string(), number.unwrap_or(-1));
        self.get(format!("/subjects/{subject}/versions/{number}?deleted=true&referenceFormat=qualified"))
            .await
    }

    /// The compatibility level, and whether the subject inherits it.
    async fn level(&self, subject: &str) -> Result<(Value, bool), ApiError> {
        let target = format!("/config/{}", escaped(subject));
        let mut config: Option<Value> = self.get(target.clone()).await?;
        let is_inherited = config.is_none();
        if is_inherited {
            config = self.get(target + "?defaultToGlobal=true").await?;
        }
        Ok((config.unwrap_or_default()["compatibilityLevel"].clone(), is_inherited))
    }

    /// A row of the list. `None`: the subject has just been removed, or is an alias of one that the caller may not see.
    async fn summary(&self, subject: &str) -> Result<Option<Value>, ApiError> {
        let latest = match self.version(subject, None).await {
            Err(error) if error.is_forbidden() => None,
            other => other?,
        };
        let Some(latest) = latest else { return Ok(None) };
        let (compatibility, inherited) = self.level(subject).await?;
        Ok(Some(json!({
            "subject": subject,
            "type": latest.r#type,
            "version": latest.version,
            "id": latest.id,
            "deleted": latest.deleted,
            "compatibility": compatibility,
            "inherited": inherited,
            "topic": self.topic_of(subject),
        })))
    }

    /// The versions that have an id of the context of `subject`: enough to tell whether there are too many besides its own.
    async fn uses(&self, id: i32, subject: &str) -> Result<Vec<Use>, ApiError> {
        let target =
            format!("/schemas/ids/{id}/versions?subject={}&limit={}", escaped(subject), USES_MAX + 2);
        Ok(self.get(target).await?.unwrap_or_default())
    }

    /// The versions that refer to one, and whether some were not asked for.
    async fn referrers(
        &self,
        Version { subject, version, .. }: &Version,
    ) -> Result<(Vec<Use>, bool), ApiError> {
        let target =
            format!("/subjects/{}/versions/{version}/referencedby?limit={}", escaped(subject), USES_MAX + 1);
        let ids: Vec<i32> = self.get(target).await?.unwrap_or_default();
        let questions: Vec<_> = ids.iter().take(USES_MAX).map(|id| self.uses(*id, subject)).collect();
        Ok((stream::iter(questions).buffered(AT_ONCE).try_concat().await?, ids.len() > USES_MAX))
    }

    /// The topic in a name such as `TOPIC-value` or `TOPIC-RECORD`, if it exists and the caller may see it.
    fn topic_of<'name>(&self, subject: &'name str) -> Option<&'name str> {
        let (topic, _) = subject.rsplit(':').next()?.rsplit_once('-')?;
        let exists = self.context.image.current().topic_by_name(topic).is_some();
        (exists && self.access.sees_topic(Operation::Describe, topic)).then_some(topic)
    }
}
