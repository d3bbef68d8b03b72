//! `ottla doctor`: see [`crate::doctor`].

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use crate::doctor::{self, Finding, Level, reader};
use crate::failure::{Failure, Silent};
use crate::node_config::{self, NodeConfig};
use crate::output::{Output, counted};
use crate::parse;

/// The arguments.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  ottla doctor --config server.properties\n\nThe exit code is 1 if there are warnings or problems."
)]
pub(crate) struct Doctor {
    /// A node's property file; if you specify one, the command also checks the node's directories, ports, certificates and controllers
    #[arg(long, env = "OTTLA_CONFIG", value_name = "FILE", hide_env_values = true)]
    config: Option<PathBuf>,
    /// Property that overrides the file and the environment; repeatable
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse::name_value)]
    set: Vec<(String, String)>,
    /// Also show checks that found no problems
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Serialize)]
struct Document {
    /// Whether there is nothing worse than advice.
    healthy: bool,
    findings: Vec<Finding>,
}

impl Doctor {
    pub(crate) fn run(&self, output: Output) -> anyhow::Result<()> {
        let findings = doctor::examine(&reader::read(self.load()?, self.config.as_deref()));
        let healthy = findings.iter().all(|finding| finding.level < Level::Warning);
        let document = Document { healthy, findings };
        output.show(&document, |document| text_of(document, self.all))?;
        if healthy { Ok(()) } else { Err(Silent.into()) }
    }

    /// A node that is configured by its environment, as in a container, has no file.
    fn load(&self) -> anyhow::Result<Option<(Option<NodeConfig>, node_config::Findings)>> {
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let text = match &self.config {
            Some(file) => node_config::read_file(file)?,
            None if is_set("OTTLA_PROCESS_ROLES") => String::new(),
            None if self.set.is_empty() => return Ok(None),
            None => {
                return Err(Failure::usage("--set requires a property file")
                    .hint("add --config FILE")
                    .into());
            }
        };
        Ok(Some(NodeConfig::load(&text, node_config::environment(), &self.set)))
    }
}

fn text_of(document: &Document, all: bool) -> String {
    let mut text = String::new();
    for finding in document.findings.iter().filter(|finding| all || finding.level > Level::Ok) {
        let word = match finding.level {
            Level::Ok => "ok",
            Level::Advice => "advice",
            Level::Warning => "warning",
            Level::Problem => "problem",
        };
        text.extend([format!("{word:<8} {}: {}\n", finding.check, finding.finding)]);
        text.extend(finding.why.iter().map(|why| format!("         why:  {why}\n")));
        text.extend(finding.mend.iter().map(|mend| format!("         fix:  {mend}\n")));
    }
    let count = |level: Level| document.findings.iter().filter(|finding| finding.level == level).count();
    let good = count(Level::Ok);
    text.extend([format!(
        "{} checks: {}, {}, {}, {good} passed\n",
        document.findings.len(),
        counted(count(Level::Problem), "problem"),
        counted(count(Level::Warning), "warning"),
        counted(count(Level::Advice), "recommendation"),
    )]);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_good_is_only_counted_unless_asked_for() {
        let finding = |level, check: &str| Finding {
            check: check.into(),
            level,
            finding: "x".into(),
            why: (level > Level::Ok).then(|| "because".into()),
            mend: (level > Level::Ok).then(|| "do it".into()),
        };
        let findings = vec![finding(Level::Problem, "a"), finding(Level::Ok, "b")];
        let document = Document { healthy: false, findings };
        assert_eq!(
            text_of(&document, false),
            "problem  a: x\n         why:  because\n         fix:  do it\n2 checks: 1 problem, 0 warnings, 0 \
             recommendations, 1 passed\n"
        );
        assert!(text_of(&document, true).contains("ok       b: x\n"));
    }
}
