//! One file for each command word.

mod acl;
pub(crate) mod adopt;
mod apply;
mod broker;
mod cluster;
mod completion;
mod config;
mod consume;
mod debug;
mod doctor;
mod feature;
mod group;
mod log;
mod man;
mod metadata;
mod partition;
mod perf;
mod produce;
mod producer;
mod quorum;
mod quota;
mod schema;
mod tier;
mod token;
mod topic;
mod transaction;
mod user;
mod verify;

use std::pin::Pin;

use anyhow::Context;
use clap::{ArgMatches, FromArgMatches, Subcommand};

use crate::global::Global;
use crate::output::Output;
use crate::profile::Session;
use crate::wrong_port;

/// A command that starts no node. It hides `Word`, so that the arguments of all commands stay private to this crate.
#[derive(Debug)]
pub struct Command(Word);

/// A command.
#[derive(Debug, Subcommand)]
enum Word {
    /// Create, inspect, change and delete topics
    #[command(subcommand)]
    Topic(topic::Topic),
    /// Write records to a topic, one per line
    Produce(produce::Produce),
    /// Read records from topics
    Consume(consume::Consume),
    /// Register, inspect and delete schemas
    #[command(subcommand)]
    Schema(schema::Schema),
    /// Inspect, reset and delete consumer groups
    #[command(subcommand)]
    Group(group::Group),
    /// Inspect transactions and abort hanging ones
    #[command(subcommand)]
    Transaction(transaction::Transaction),
    /// List the producers that have written to a partition
    #[command(subcommand)]
    Producer(producer::Producer),
    /// Check the state of the whole cluster
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Inspect the controller quorum, and add or remove controllers
    #[command(subcommand)]
    Quorum(quorum::Quorum),
    /// Inspect brokers and take them out of service
    #[command(subcommand)]
    Broker(broker::Broker),
    /// Inspect and move partitions, and elect leaders
    #[command(subcommand)]
    Partition(partition::Partition),
    /// Inspect and check tiered storage
    #[command(subcommand)]
    Tier(tier::Tier),
    /// Inspect, upgrade and downgrade cluster features
    #[command(subcommand)]
    Feature(feature::Feature),
    /// Read and change settings, and check property files
    #[command(subcommand)]
    Config(config::Config),
    /// Check that a cluster does not lose, duplicate or reorder records
    Verify(Box<verify::Verify>),
    /// Measure throughput and latency
    #[command(subcommand)]
    Perf(perf::Perf),
    /// Apply topics, schemas, settings, users, quotas and ACLs from files
    Apply(apply::Apply),
    /// Manage access control lists (ACLs)
    #[command(subcommand)]
    Acl(acl::Acl),
    /// Manage users and their SCRAM passwords
    #[command(subcommand)]
    User(user::User),
    /// Limit client bandwidth and request rates
    #[command(subcommand)]
    Quota(quota::Quota),
    /// Manage delegation tokens: temporary credentials with the same permissions as you
    #[command(subcommand)]
    Token(token::Token),
    /// Inspect log files on disk
    #[command(subcommand)]
    Log(log::Log),
    /// Inspect the metadata of a stopped controller
    #[command(subcommand)]
    Metadata(metadata::Metadata),
    /// Collect diagnostics for a support request
    #[command(subcommand)]
    Debug(debug::DebugCommand),
    /// Check this machine and explain how to fix any problems
    Doctor(doctor::Doctor),
    /// Print a completion script for your shell
    Completion(completion::Completion),
    /// Print the manual page
    Man(man::Man),
}

impl FromArgMatches for Command {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Word::from_arg_matches(matches).map(Self)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl Subcommand for Command {
    fn augment_subcommands(tree: clap::Command) -> clap::Command {
        Word::augment_subcommands(tree)
    }

    fn augment_subcommands_for_update(tree: clap::Command) -> clap::Command {
        Word::augment_subcommands_for_update(tree)
    }

    fn has_subcommand(name: &str) -> bool {
        Word::has_subcommand(name)
    }
}

impl Command {
    /// Does what was typed. `tree` gives the binary's whole command tree, for the manual page and the completion scripts.
    ///
    /// This function is neither async nor generic, so that the commands are compiled here and not in the binary.
    pub fn run(self, global: &Global, tree: fn() -> clap::Command) -> anyhow::Result<()> {
        let output = match self.0 {
            Word::Config(config::Config::Reference(_)) => {
                Output { format: global.output, quiet: global.quiet }
            }
            _ => global.output_without_markdown()?,
        };
        match self.0 {
            Word::Topic(topic) => with_session(global, async |session| topic.run(&session).await),
            Word::Produce(produce) => with_session(global, async |session| produce.run(&session).await),
            Word::Consume(consume) => with_session(global, async |session| consume.run(&session).await),
            Word::Schema(schema) => with_session(global, async |session| schema.run(&session).await),
            Word::Perf(perf) => with_session(global, async |session| perf.run(&session).await),
            Word::Verify(verify) => match verify.check() {
                Some(check) => check.run(output),
                None => with_session(global, async |session| verify.run(&session).await),
            },
            Word::Group(group) => with_session(global, async |session| group.run(&session).await),
            Word::Transaction(transaction) => {
                with_session(global, async |session| transaction.run(&session).await)
            }
            Word::Producer(producer) => with_session(global, async |session| producer.run(&session).await),
            Word::Cluster(cluster) => with_session(global, async |session| cluster.run(&session).await),
            Word::Quorum(quorum) => with_session(global, async |session| quorum.run(&session).await),
            Word::Broker(broker) => with_session(global, async |session| broker.run(&session).await),
            Word::Partition(partition) => with_session(global, async |session| partition.run(&session).await),
            Word::Tier(tier) => with_session(global, async |session| tier.run(&session).await),
            Word::Feature(feature) => with_session(global, async |session| feature.run(&session).await),
            Word::Config(config::Config::Check(check)) => check.run(output),
            Word::Config(config::Config::Reference(reference)) => reference.run(output),
            Word::Config(config) => with_session(global, async |session| config.run(&session).await),
            Word::Apply(apply) => with_session(global, async |session| apply.run(&session).await),
            Word::Acl(acl) => with_session(global, async |session| acl.run(&session).await),
            Word::User(user) => with_session(global, async |session| user.run(&session).await),
            Word::Quota(quota) => with_session(global, async |session| quota.run(&session).await),
            Word::Token(token) => with_session(global, async |session| token.run(&session).await),
            Word::Log(log) => log.run(output),
            Word::Metadata(metadata) => metadata.run(output),
            Word::Debug(debug) => with_session(global, async |session| debug.run(&session).await),
            Word::Doctor(doctor) => doctor.run(output),
            Word::Completion(completion) => completion.run(tree()),
            Word::Man(_) => man::Man::run(tree()),
        }
    }
}

/// Runs a command that talks to a cluster: one thread is enough for a client.
fn with_session(
    global: &Global,
    command: impl AsyncFnOnce(Session) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let session = Session::new(global)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    // Behind one pointer: the runtime's loop is compiled once, and not once for every command.
    let command: Pin<Box<dyn Future<Output = anyhow::Result<()>>>> = Box::pin(command(session.clone()));
    let command = async {
        match command.await {
            Ok(()) => Ok(()),
            Err(error) => Err(wrong_port::explain(error, &session).await),
        }
    };
    let result = runtime.block_on(command);
    // A thread that still reads a terminal must not hold the process.
    runtime.shutdown_background();
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn read(words: &[&str]) -> Word {
        let tree = Word::augment_subcommands(clap::Command::new("ottla").no_binary_name(true));
        Word::from_arg_matches(&tree.try_get_matches_from(words).unwrap()).unwrap()
    }

    #[test]
    fn config_of_a_new_topic_works_like_set() {
        let word = read(&["topic", "create", "a", "--config", "x=y", "--set", "z=1"]);
        let Word::Topic(topic::Topic::Create(create)) = word else { panic!("not a create") };
        assert_eq!(create.set, [("x".into(), "y".into()), ("z".into(), "1".into())]);
    }

    #[test]
    fn negative_positions_are_values_of_from() {
        let Word::Consume(consume) = read(&["consume", "a", "--from", "-5"]) else { panic!("not a consume") };
        assert_eq!(consume.from, Some(consume::From::Last(5)));
    }
}
