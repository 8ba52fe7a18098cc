//! The program as a whole: reads the command line, runs the command, and says why it failed.

mod commands;
mod help;
mod leading_flags;
mod man;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser};
use quorate_command_line::{harmless, harmless_lines, log};

use commands::{Command, run};

/// The command line. Its title is the description of the package.
#[derive(Parser, Debug)]
#[command(name = "quorate", version, about, long_about = None)]
#[command(after_help = "Start here:
  quorate dev                  three nodes on this machine
  quorate put greeting hello   and in another terminal: quorate get greeting
  quorate <COMMAND> --help     has examples")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

/// Runs the command that the arguments of this process name.
pub fn main() -> ExitCode {
    let cli = parse(&Vec::from_iter(std::env::args_os())).unwrap_or_else(|error| error.exit());
    let _last_lines = FlushOnDrop;
    match run_with_log(cli.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if is_closed_output(&error) => ExitCode::SUCCESS, // the reader of our output has read enough
        Err(error) => {
            quorate_logging::last_words("quorate", &explain(&error));
            ExitCode::FAILURE
        }
    }
}

/// Writes the rest of the log, also when the main thread panics.
struct FlushOnDrop;

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        quorate_logging::flush();
    }
}

/// The whole command line, as its help and its manual pages show it.
fn program() -> clap::Command {
    help::grouped(leading_flags::declared(Cli::command()))
}

fn parse(words: &[OsString]) -> Result<Cli, clap::Error> {
    let mut program = program();
    let mut words = leading_flags::moved(&program, &with_command_of_name(words));
    if let [_, only] = &mut words[..]
        && only == "version"
    {
        *only = "--version".into(); // the command of that name needs a verb
    }
    let mut matches = program.try_get_matches_from_mut(words)?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut program))
}

/// Under the name `etcd`, the program is `quorate etcd`. A node that starts itself or a helper names the command.
fn with_command_of_name(words: &[OsString]) -> Vec<OsString> {
    let is_etcd = words.first().is_some_and(|path| Path::new(path).file_name().is_some_and(|name| name == "etcd"));
    let has_command = words.get(1).is_some_and(|word| word == "etcd" || word == "jsonata-worker");
    let mut words = words.to_vec();
    if is_etcd && !has_command {
        words.insert(1, "etcd".into());
    }
    words
}

fn run_with_log(command: Command) -> anyhow::Result<()> {
    match command.log_settings() {
        Some(settings) => log::start(settings)?,
        None if matches!(command, Command::Etcd(_)) => {} // it starts the log when it has read etcd's settings
        None => quorate_logging::start_unbuffered(),
    }
    run(command)
}

fn is_closed_output(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
}

/// The error with its causes. If a request was refused, only what the node said, with its code.
fn explain(error: &anyhow::Error) -> String {
    if let Some(status) = error.downcast_ref::<tonic::Status>() {
        return harmless(&quorate_cluster_client::Error::from(status.clone()).to_string()).into_owned();
    }
    let mut line = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !line.ends_with(&cause) {
            line = line + ": " + &cause; // some errors contain their cause themselves
        }
    }
    // Our own errors may have several lines, as that of a configuration does. What a node says may quote another user.
    if error.chain().any(is_from_a_node) { harmless(&line).into_owned() } else { harmless_lines(&line) }
}

fn is_from_a_node(error: &(dyn std::error::Error + 'static)) -> bool {
    error.is::<quorate_cluster_client::Error>()
        || error.is::<quorate_client::Error>()
        || error.is::<quorate_client::AcquireError>()
        || error.is::<quorate_worker::CallError>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Cli, clap::Error> {
        parse(&Vec::from_iter(["quorate"].into_iter().chain(line.split(' ')).map(OsString::from)))
    }

    /// All commands below `command` that the help shows, each with its whole name.
    fn all_below<'c>(command: &'c clap::Command, name: &str) -> Vec<(String, &'c clap::Command)> {
        let mut all = Vec::new();
        for inner in command.get_subcommands().filter(|inner| !inner.is_hide_set()) {
            let name = format!("{name} {}", inner.get_name());
            all.extend(all_below(inner, &name));
            all.push((name, inner));
        }
        all
    }

    #[test]
    fn command_lines_of_earlier_releases_are_still_understood() {
        for line in [
            "bench put --duration-s 0.5 --patience-s 2 --clients 8",
            "chain resize 3 --keyspace 0",
            "check gossip --time-max-s 60",
            "check chain --time-max-s 60",
            "dev --patience-ms 7000 --ephemeral",
            "get a --endpoints 127.0.0.1:2379,127.0.0.1:22379 --timeout-s 3",
            "lease grant 60",
            "lease ttl 7",
            "node restore 2",
            "role add orders",
            "simulate chain --for-s 5",
            "simulate cluster --first 3 --seeds 4",
            "snapshot status backup.db",
            "target set web a:80 --ready",
            "user add alice --no-password",
            "user add-key alice",
            "workflow schedule put report often --every 10m",
        ] {
            assert!(parsed(line).is_ok(), "{line}: {:?}", parsed(line));
        }
    }

    #[test]
    fn every_command_is_in_one_group_of_the_help() {
        let mut program = program();
        let shown = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut commands = Vec::from_iter(shown.map(|command| command.get_name().to_owned()));
        let mut grouped = Vec::from_iter(help::GROUPS.iter().flat_map(|(_, names)| names.iter().copied()));
        commands.sort();
        grouped.sort_unstable();
        assert_eq!(commands, grouped, "put each command into `help::GROUPS`");

        let help = program.render_help().to_string();
        let title = help.lines().next().expect("a title");
        for product in ["store", "workflow engine", "proxy", "packet balancer"] {
            assert!(title.contains(product), "{title}");
        }
        assert!(help.contains("\nWorkflows:\n  workflow    Create "), "{help}");
    }

    #[test]
    fn a_verb_and_its_opposite_are_the_same_everywhere() {
        let program = program();
        for (name, command) in all_below(&program, "quorate") {
            let is_current = |inner: &clap::Command| {
                !inner.get_about().is_some_and(|about| about.to_string().starts_with("The earlier name"))
            };
            let has = |verb: &str| command.find_subcommand(verb).is_some_and(is_current);
            for (verb, opposite) in [("create", "delete"), ("add", "remove"), ("drain", "undrain")] {
                assert!(!has(verb) || has(opposite), "`{name} {verb}` needs `{opposite}`");
            }
            assert!(!has("delete") || has("create"), "`{name} delete` needs `create`");
            assert!(!has("delete") || has("list"), "`{name} delete` needs `list`");
        }
    }

    #[test]
    fn flags_before_the_command_mean_what_they_mean_after_it() {
        for (before, after) in [
            ("--endpoints a:1 --output=json get k", "get k --endpoints a:1 --output json"),
            ("--endpoints a:1 --endpoints b:2 status", "status --endpoints a:1,b:2"),
            ("--timeout-s 3 --user ann:pw lock list", "lock list --timeout 3 --user ann:pw"),
            ("--insecure-skip-tls-verify node ca show", "node ca show --insecure-skip-tls-verify"),
            ("--output json lock job -- ls --output x", "lock job --output json -- ls --output x"),
            ("--output json --endpoints a:1 get k --output text", "get k --endpoints a:1"),
            ("-o json get k", "get k -w json"),
            ("-wjson status", "status --write-out=json"),
            ("--output json check all", "check all --output json"),
            ("--endpoints a:1 bench put", "bench put --endpoints a:1"),
        ] {
            let [before, after] = [before, after].map(|line| format!("{:?}", parsed(line).expect(line)));
            assert_eq!(before, after);
        }
        for line in ["--endpoints a:1 check all", "--output json", "--output", "--output get k", "--prefix get k"] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }
}
