//! The command line: the top of the tree of commands.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use ottla_commands::Global;

use crate::command::{dev, server};

/// Run and manage an event-streaming cluster that speaks the Kafka protocol.
#[derive(Debug, Parser)]
#[command(
    name = "ottla",
    version,
    propagate_version = true,
    disable_help_subcommand = true,
    max_term_width = 110
)]
#[command(after_help = "Examples:
  ottla dev                                    a whole cluster on this machine
  ottla topic create orders --partitions 6
  echo hello | ottla produce orders
  ottla consume orders --count 1")]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// A command.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a whole cluster and its web console in one process, for development
    Dev(dev::Dev),
    /// Run one node
    Server(server::Server),
    /// Prepare or undo the take-over of Apache Kafka's disks
    #[command(subcommand)]
    Adopt(ottla_commands::Adopt),
    #[command(flatten)]
    Other(ottla_commands::Command),
}

/// Id of the flag that names the file of connection profiles.
const PROFILES: &str = "profiles";

/// The command tree. `--config FILE` is added to every command that has no `--config` of its own, because as a global option it
/// would conflict with `topic create --config name=value`, which works like `--set`.
pub(crate) fn tree() -> clap::Command {
    with_profiles(Arguments::command())
}

fn with_profiles(command: clap::Command) -> clap::Command {
    let is_own = |argument: &Arg| {
        let aliases = argument.get_all_aliases().unwrap_or_default();
        argument.get_long() == Some("config") || aliases.contains(&"config")
    };
    let has_own = command.get_arguments().any(is_own);
    let command = command.mut_subcommands(with_profiles);
    if has_own {
        return command;
    }
    command.arg(
        Arg::new(PROFILES)
            .long("config")
            .value_name("FILE")
            .value_parser(clap::value_parser!(PathBuf))
            .help("File containing connection profiles [default: ~/.config/ottla/config.toml]")
            .help_heading("Options for every command"),
    )
}

/// Reads what was typed.
pub(crate) fn read<I, T>(words: I) -> Result<Arguments, clap::Error>
where
    I: IntoIterator<Item = T>,
    T: Into<std::ffi::OsString> + Clone,
{
    let matches = tree().try_get_matches_from(words)?;
    let mut arguments = Arguments::from_arg_matches(&matches)?;
    arguments.global.profiles = profiles(&matches);
    let is_typed = |name: &str| matches.value_source(name) == Some(ValueSource::CommandLine);
    arguments.global.is_bootstrap_alone = is_typed("bootstrap") && !is_typed("server");
    Ok(arguments)
}

/// The innermost `--config FILE` that means profiles.
fn profiles(matches: &ArgMatches) -> Option<PathBuf> {
    let inner = matches.subcommand().and_then(|(_, inner)| profiles(inner));
    inner.or_else(|| matches.try_get_one::<PathBuf>(PROFILES).ok().flatten().cloned())
}

#[cfg(test)]
#[path = "arguments_tests.rs"]
mod documents;
#[cfg(test)]
mod tests {
    use ottla_commands::node_config::NodeConfig;
    use ottla_commands::output::Format;

    use super::*;

    fn words(line: &str) -> Result<Arguments, clap::Error> {
        read(std::iter::once("ottla").chain(line.split(' ').filter(|word| !word.is_empty())))
    }

    #[test]
    fn the_tree_is_sound() {
        tree().debug_assert();
    }

    #[test]
    fn every_command_has_help_with_an_example() {
        fn walk(command: &clap::Command, path: &str) {
            let path = format!("{path} {}", command.get_name());
            assert!(command.get_about().is_some(), "no help for{path}");
            for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
                assert!(argument.get_help().is_some(), "no help for{path} {}", argument.get_id());
            }
            if command.get_subcommands().next().is_none() {
                let example = command.get_after_help().map(ToString::to_string).unwrap_or_default();
                let first = path.trim();
                assert!(example.starts_with("Example"), "no example for{path}");
                assert!(example.contains(first), "the example does not show {first}");
            }
            command.get_subcommands().for_each(|inner| walk(inner, &path));
        }
        walk(&tree(), "");
    }

    #[test]
    fn global_flags_stand_before_or_behind_the_command() {
        for line in ["--server a:1 --output json topic list", "topic list --server a:1 --output json"] {
            let arguments = words(line).unwrap();
            assert_eq!(arguments.global.server.as_deref(), Some("a:1"));
            assert_eq!(arguments.global.output, Format::Json);
        }
    }

    #[test]
    fn kafka_addresses_alone_are_noticed_wherever_they_stand() {
        for (line, expected) in [
            ("topic list", false),
            ("--bootstrap a:1 topic list", true),
            ("topic list --bootstrap a:1", true),
            ("--server b:1 topic list --bootstrap a:1", false),
        ] {
            assert_eq!(words(line).unwrap().global.is_bootstrap_alone, expected, "{line}");
        }
    }

    #[test]
    fn config_means_profiles_but_where_the_command_has_its_own() {
        let arguments = words("--config p.toml topic create a --config x=y --set z=1").unwrap();
        assert_eq!(arguments.global.profiles, Some("p.toml".into()));
        assert_eq!(words("topic list --config q.toml").unwrap().global.profiles, Some("q.toml".into()));
        assert_eq!(words("topic list").unwrap().global.profiles, None);
        assert_eq!(words("topic alter a --config x=y").unwrap().global.profiles, None);
    }

    #[test]
    fn wrong_words_are_usage_errors() {
        for line in [
            "",
            "nonsense",
            "topic",
            "topic create",
            "topic list --no-such",
            "--timeout 3x topic list",
            "produce",
        ] {
            let error = words(line).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{line}");
        }
        assert_eq!(words("--help").unwrap_err().exit_code(), 0);
        assert_eq!(words("--version").unwrap_err().exit_code(), 0);
    }

    #[test]
    fn variables_of_the_command_line_are_no_properties() {
        fn names(command: &clap::Command, all: &mut Vec<String>) {
            all.extend(command.get_arguments().filter_map(|one| Some(one.get_env()?.to_str()?.to_owned())));
            command.get_subcommands().for_each(|inner| names(inner, all));
        }
        let mut all = vec!["OTTLA_SASL_PASSWORD".to_owned()];
        names(&Arguments::command(), &mut all);
        let (_, without) = NodeConfig::load("", [], &[]);
        for variable in all {
            let (_, findings) = NodeConfig::load("", [(variable.clone(), "127.0.0.1:1".to_owned())], &[]);
            assert_eq!(findings, without, "{variable}");
        }
    }
}
