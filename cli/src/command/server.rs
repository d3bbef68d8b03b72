//! `ottla server [--config FILE]`: runs one node, configured by a property file, the environment, or both.

use std::convert::Infallible;
use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use ottla_commands::failure::{self, Failure, Failures, Told};
use ottla_commands::node_config::{self, Findings, LogFormat, NodeConfig, Origin, Problem};
use ottla_commands::parse;
use ottla_commands::scram::FirstUser;
use ottla_commands::secret_files::secret_files;
use ottla_commands::signals::Stop;
use ottla_link::{ControlRuntime, control_runtime};
use ottla_proto::metadata::MetadataRecord;

use crate::allocator;
use crate::server::node::Node;
use crate::server::ports::Ports;
use crate::server::{limits, logging};
use ottla_commands::adopt::{self, Beginning};
use ottla_commands::claims::{self, Claims};

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  ottla server --config server.properties --set log.retention.hours=24")]
pub(crate) struct Server {
    /// Property file that uses Kafka's KRaft property names. Without it, set properties with environment variables, for example
    /// OTTLA_LOG_DIRS for log.dirs
    #[arg(long, env = "OTTLA_CONFIG", value_name = "FILE", hide_env_values = true)]
    config: Option<PathBuf>,
    /// Property that overrides the file and the environment; repeatable
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse::name_value)]
    set: Vec<(String, String)>,
    /// Create this user when a new cluster starts for the first time; repeatable. Pass the same users to every
    /// controller. Has no effect on an existing cluster
    #[arg(
        long,
        env = "OTTLA_BOOTSTRAP_USER",
        hide_env_values = true,
        value_name = "NAME:PASSWORD",
        // Clap repeats a value that it refuses, and this one contains a password. So `first_records` refuses it.
        value_parser = |text: &str| Ok::<_, Infallible>(FirstUser::parse(text))
    )]
    bootstrap_user: Vec<Result<FirstUser, String>>,
    /// Like --bootstrap-user, but reads the users from a file with one NAME:PASSWORD per line. This is safer, because anyone on the machine
    /// can read the command line
    #[arg(long, env = "OTTLA_BOOTSTRAP_USER_FILE", hide_env_values = true, value_name = "FILE")]
    bootstrap_user_file: Option<PathBuf>,
    /// Take over the Apache Kafka data on this node's disks: topics, records, settings, groups, users, ACLs and quotas. First
    /// stop Kafka and snapshot its disks, then start all its nodes with this option. Has no effect on an existing cluster
    #[arg(long)]
    adopt: bool,
}

impl Server {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        self.serve().map_err(|error| match failure::code(&error) {
            // Whatever the node had to say last is of the same form as all before.
            Some(code) if logging::is_json() => {
                for message in failure::messages(&error) {
                    tracing::error!("{message}");
                }
                Told(code).into()
            }
            _ => error,
        })
    }

    fn serve(&self) -> anyhow::Result<()> {
        allocator::begin_start();
        let (config, findings) = self.load()?;
        let runtime =
            control_runtime::builder().enable_all().on_thread_park(allocator::give_back_sometimes).build();
        let runtime = runtime.context("cannot start the async runtime")?;
        let control = control_runtime::start(allocator::give_back_sometimes)
            .context("cannot start the async runtime")?;
        {
            // Spans are sent by the runtime's connections.
            let _within = runtime.enter();
            logging::start(config.log_format, config.otlp_endpoint.as_deref());
        }
        for warning in &findings.warnings {
            tracing::warn!("{}{warning}", self.place(warning));
        }
        let files = secret_files(self.config.as_deref(), &config.properties);
        for file in files.iter().filter(|file| file.is_exposed) {
            tracing::warn!("{}. It contains keys or passwords: run '{}'", file.problem(), file.mend());
        }
        limits::keep_files_private();
        limits::take_open_files();
        if std::env::args_os()
            .any(|word| word.to_string_lossy().starts_with("--bootstrap-user=") || word == "--bootstrap-user")
        {
            tracing::warn!(
                "anyone on this machine can read the password in --bootstrap-user: use --bootstrap-user-file \
                 or the OTTLA_BOOTSTRAP_USER variable instead"
            );
        }
        let mut first = Beginning::from(self.first_records()?);
        match claims::look(&config, self.adopt)? {
            Claims::Clear if self.adopt && config.roles.controller => first.recall(&config)?,
            Claims::Clear => {}
            Claims::TakeOver => first.adopt(&config)?,
            Claims::Lost(cluster) => first.disks_of = Some(cluster),
        }
        let result = runtime.block_on(serve(&config, first, &ControlRuntime::new(control.handle().clone())));
        runtime.shutdown_background();
        control.shutdown_background();
        result
    }

    fn first_records(&self) -> anyhow::Result<Vec<MetadataRecord>> {
        let mut users = Vec::new();
        for user in &self.bootstrap_user {
            users.push(user.clone().map_err(|why| Failure::usage(format!("--bootstrap-user: {why}")))?);
        }
        if let Some(file) = &self.bootstrap_user_file {
            let shown = file.display();
            let text = std::fs::read_to_string(file)
                .map_err(|error| Failure::usage(format!("cannot read {shown}: {error}")))?;
            for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
            {
                users.push(FirstUser::parse(line).map_err(|why| Failure::usage(format!("{shown}: {why}")))?);
            }
        }
        Ok(users.iter().flat_map(FirstUser::records).collect())
    }

    /// Before anything is touched: all problems, each on its line.
    fn load(&self) -> anyhow::Result<(NodeConfig, Findings)> {
        let text = match &self.config {
            Some(file) => node_config::read_file(file)?,
            None => String::new(),
        };
        if self.adopt {
            adopt::refuse_zookeeper_file(&text)?;
        }
        let (config, findings) = NodeConfig::load(&text, node_config::environment(), &self.set);
        match config {
            Some(config) => Ok((config, findings)),
            None => {
                if findings.wants_json {
                    logging::start(LogFormat::Json, None);
                }
                let mut failures: Vec<_> = findings
                    .problems
                    .iter()
                    .map(|problem| Failure::usage(format!("{}{problem}", self.place(problem))))
                    .collect();
                if self.config.is_none()
                    && let Some(last) = failures.pop()
                {
                    failures.push(last.hint(
                        "specify a property file with --config, or set properties in environment variables: \
                         OTTLA_NODE_ID sets node.id",
                    ));
                }
                Err(Failures(failures).into())
            }
        }
    }

    /// The beginning of a message about a setting: the name of the file, unless the setting comes from elsewhere.
    fn place(&self, problem: &Problem) -> String {
        let is_of_the_file = matches!(problem.origin, None | Some(Origin::Line(_)));
        let file = self.config.as_ref().filter(|_| is_of_the_file);
        file.map(|file| format!("{}: ", file.display())).unwrap_or_default()
    }
}

async fn serve(config: &NodeConfig, first: Beginning, control: &ControlRuntime) -> anyhow::Result<()> {
    let mut stop = Stop::new()?;
    let ports = Ports::bind(config, control).await?;
    let node = tokio::select! {
        node = Node::start(config, ports, first, control) => node?,
        () = stop.wait() => {
            tracing::info!("stopped before the broker was registered");
            return Ok(());
        }
    };
    let run = async {
        // A node whose disk fails before the cluster lets it serve will never be ready.
        let failed = node.failed();
        tokio::pin!(failed);
        tokio::select! {
            reason = &mut failed => return reason,
            () = node.ready() => {}
        }
        allocator::end_start();
        tracing::info!(node = config.node_id, "ready");
        failed.await
    };
    let failure = tokio::select! {
        reason = run => Some(reason),
        () = stop.wait() => None,
    };
    match failure {
        // What has failed cannot be stopped in order: the disk is left as after a crash.
        Some(reason) => Err(Failure::new(format!("node {} failed: {reason}", config.node_id)).into()),
        None => {
            tracing::info!("stopping");
            node.shut_down().await;
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        server: Server,
    }

    #[test]
    fn an_error_in_a_first_user_does_not_repeat_its_password() {
        let line = Line::try_parse_from(["ottla", "--bootstrap-user", "hunter2"]).unwrap();
        let error = format!("{:#}", line.server.first_records().unwrap_err());
        assert!(error.contains("NAME:PASSWORD") && !error.contains("hunter2"), "{error}");
    }
}
