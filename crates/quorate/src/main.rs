//! The `quorate` program: see `quorate --help`.

use std::ffi::OsString;
use std::io::{IsTerminal, Write as _};
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use quorate::bench;
use quorate::cli::terminal::{harmless, harmless_lines};
use quorate::cli::{
    Output, client, dev, help, import, key, latency, leading_flags, man, prove, recover, serve, snapshot, wal,
};
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::format::debug_fn;

// The system's allocator takes twice as long for the small, short-lived buffers of requests.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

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

/// Each command also has a place in [`help::GROUPS`].
#[derive(Subcommand, Debug)]
enum Command {
    /// Start a cluster on this machine, to try things out.
    Dev(dev::DevArgs),
    /// Run one node.
    Serve(Box<serve::ServeArgs>),
    /// Read keys.
    Get {
        #[command(flatten)]
        target: client::Target,
        #[command(flatten)]
        args: client::GetArgs,
    },
    /// Write a key.
    Put {
        #[command(flatten)]
        target: client::Target,
        #[command(flatten)]
        args: client::PutArgs,
    },
    /// Delete keys.
    #[command(visible_alias = "delete")]
    Del {
        #[command(flatten)]
        target: client::Target,
        #[command(flatten)]
        args: client::DelArgs,
    },
    /// Print changes as they come.
    Watch {
        #[command(flatten)]
        target: client::Target,
        #[command(flatten)]
        args: client::WatchArgs,
    },
    /// Read and write several keys at one revision, if all conditions hold.
    Txn {
        #[command(flatten)]
        target: client::Target,
        #[command(flatten)]
        args: client::TxnArgs,
    },
    /// Forget old versions.
    Compact {
        #[command(flatten)]
        target: client::Target,
        #[command(flatten)]
        args: client::CompactArgs,
    },
    /// Work with leases: keys that are deleted when nobody renews their lease.
    Lease {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::LeaseCommand,
    },
    /// Run a command while a lock is held; show who has locks.
    Lock {
        #[command(flatten)]
        target: client::Target,
        #[command(flatten)]
        args: client::LockArgs,
    },
    /// Lead when it is your turn, or see who does.
    Elect {
        #[command(flatten)]
        target: client::Target,
        #[command(flatten)]
        args: client::ElectArgs,
    },
    /// Run a command that dies with the process that started this.
    #[command(hide = true)]
    Guarded {
        #[arg(last = true, required = true)]
        run: Vec<OsString>,
    },
    /// Evaluate JSONata for the process that started this.
    #[command(hide = true)]
    JsonataWorker,
    /// Keep old versions of what changes, and details that stay with the version that they were written for.
    #[command(after_help = client::VERSION_STORY)]
    Version {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::VersionCommand,
    },
    /// Create state machines in the Amazon States Language, start them, and see what they do.
    #[command(after_help = client::WORKFLOW_STORY)]
    Workflow {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::WorkflowCommand,
    },
    /// Run a command for each task of a workflow's activity: JSON in, JSON out.
    Worker {
        #[command(flatten)]
        target: client::Target,
        #[command(flatten)]
        args: client::WorkerArgs,
    },
    /// Balance HTTP, TCP and UDP over servers: those of flags, a file or a cluster.
    Proxy {
        #[command(subcommand)]
        command: Option<client::ProxyCommand>,
        #[command(flatten)]
        args: Box<client::ProxyArgs>,
        #[command(flatten)]
        target: client::Target,
    },
    /// Say what the proxies of a cluster serve, and see how it goes.
    #[command(after_help = client::SERVICE_STORY)]
    Service {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: Box<client::ServiceCommand>,
    },
    /// List, add, drain and remove the servers of a service.
    #[command(after_help = client::SERVICE_STORY)]
    Target {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::TargetCommand,
    },
    /// Take the packets of clients, and send each to the host of its flow.
    Ingress(Box<JlbMachine>),
    /// Know the host of each flow, and find one for a new flow.
    Tracker(Box<JlbMachine>),
    /// Accept flows for the servers on this machine.
    HostAgent(Box<JlbMachine>),
    /// Send the replies of hosts to clients.
    Egress(Box<JlbMachine>),
    /// Look at JLB, the packet balancer that survives the loss of any machine; drain its hosts.
    #[command(after_help = client::JLB_STORY)]
    Jlb {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::JlbCommand,
    },
    /// Give keys with a prefix a keyspace of their own, on other nodes or on one alone.
    Keyspace {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::KeyspaceCommand,
    },
    /// Show the members of chains, and change how many there are.
    Chain {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::ChainCommand,
    },
    /// Show which nodes there are; add, drain and remove nodes.
    Node {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::NodeCommand,
    },
    /// Show and change the quota, automatic compaction, and other settings of the whole cluster.
    Settings {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::SettingsCommand,
    },
    /// List and end alarms: the store is full, or the data of a node differs.
    Alarm {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::AlarmCommand,
    },
    /// Show and resolve the branches of two-phase commit that need a person.
    #[command(after_help = "Examples:
  quorate commit list
  quorate commit show ID
  quorate commit resolve ID --commit")]
    Commit {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::CommitCommand,
    },
    /// Create users, and give them roles and access keys.
    User {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::UserCommand,
    },
    /// Say what the users with a role may do.
    Role {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::RoleCommand,
    },
    /// Turn authentication on or off.
    Auth {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::AuthCommand,
    },
    /// Show the status of each node.
    Status {
        #[command(flatten)]
        target: client::Target,
    },
    /// Make keys that spread evenly over shards, or over the places of an object store.
    Key {
        #[command(subcommand)]
        command: key::KeyCommand,
        /// How to print.
        #[arg(long, value_enum, default_value_t, global = true)]
        output: Output,
    },
    /// Show the clocks that locks and leases are counted on.
    Time {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::TimeCommand,
    },
    /// Measure how long operations take on this machine, from a register to a disk.
    Latency(latency::LatencyArgs),
    /// Begin a new cluster with what one node has, when most others are gone for good.
    Recover(recover::RecoverArgs),
    /// Save the keys as a file, and begin a new cluster with such a file.
    Snapshot {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: snapshot::SnapshotCommand,
    },
    /// Begin a cluster with the data of an etcd, from its snapshot or while it runs.
    Import(import::ImportArgs),
    /// Look at a write-ahead log.
    Wal {
        #[command(subcommand)]
        command: wal::WalCommand,
        /// How to print.
        #[arg(long, value_enum, default_value_t, global = true)]
        output: Output,
    },
    /// Explore every interleaving of a small instance of a protocol.
    Check {
        #[command(subcommand)]
        command: prove::CheckCommand,
        /// How to print.
        #[arg(long, value_enum, default_value_t, global = true)]
        output: Output,
    },
    /// Run random histories of a protocol with every fault.
    Simulate {
        #[command(subcommand)]
        command: prove::SimulateCommand,
        /// How to print.
        #[arg(long, value_enum, default_value_t, global = true)]
        output: Output,
    },
    /// Show which step of a simulated history could have caused which.
    Trace {
        #[command(subcommand)]
        command: prove::TraceCommand,
        /// How to print.
        #[arg(long, value_enum, default_value_t, global = true)]
        output: Output,
    },
    /// Load a cluster and measure.
    Bench(bench::BenchArgs),
    /// Print the completion script of a shell.
    #[command(after_help = "Example:
  quorate completion bash > /etc/bash_completion.d/quorate")]
    Completion {
        /// Which shell.
        shell: clap_complete::Shell,
    },
    /// Write the manual pages.
    Man(man::ManArgs),
}

#[derive(clap::Args, Debug)]
struct JlbMachine {
    #[command(flatten)]
    target: client::Target,
    #[command(flatten)]
    args: client::MachineArgs,
}

impl JlbMachine {
    fn run(&self, role: client::JlbRole) -> anyhow::Result<()> {
        asynchronously(client::machine(&self.target, role, &self.args))
    }
}

fn main() -> ExitCode {
    let cli = parse(&Vec::from_iter(std::env::args_os())).unwrap_or_else(|error| error.exit());
    start_log();
    match run(cli.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if is_closed_output(&error) => ExitCode::SUCCESS, // the reader of our output has read enough
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "quorate: {}", explain(&error)); // nobody may be reading standard error
            ExitCode::FAILURE
        }
    }
}

/// The whole command line, as its help and its manual pages show it.
fn program() -> clap::Command {
    help::grouped(leading_flags::declared(Cli::command()))
}

fn parse(words: &[OsString]) -> Result<Cli, clap::Error> {
    let mut program = program();
    let words = leading_flags::moved(&program, words);
    let mut matches = program.try_get_matches_from_mut(words)?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut program))
}

/// Logs to standard error. Messages quote what clients and other machines have sent, so each is made harmless.
fn start_log() {
    let colors = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let fields = debug_fn(|writer, field, value| {
        let value = format!("{value:?}");
        match field.name() {
            "message" => write!(writer, "{}", harmless(&value)),
            name => write!(writer, "{name}={}", harmless(&value)),
        }
    });
    tracing_subscriber::fmt()
        .with_target(false)
        .with_ansi(colors)
        .with_writer(std::io::stderr)
        .log_internal_errors(false) // they would go to standard error, and panic when nobody reads that
        .fmt_fields(fields.delimited(" "))
        .init();
}

fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Dev(args) => asynchronously(dev::run(args)),
        Command::Serve(args) => serve::run(&args),
        Command::Get { target, args } => asynchronously(client::get(&target, args)),
        Command::Put { target, args } => asynchronously(client::put(&target, args)),
        Command::Del { target, args } => asynchronously(client::del(&target, args)),
        Command::Watch { target, args } => asynchronously(client::watch(&target, args)),
        Command::Txn { target, args } => asynchronously(client::txn(&target, args)),
        Command::Compact { target, args } => asynchronously(client::compact(&target, args)),
        Command::Lease { target, command } => asynchronously(client::lease(&target, command)),
        Command::Lock { target, args } => asynchronously(client::lock(&target, args)),
        Command::Elect { target, args } => asynchronously(client::elect(&target, args)),
        Command::Guarded { run } => client::guarded(&run),
        Command::JsonataWorker => Ok(quorate_jsonata::serve()?),
        Command::Version { target, command } => asynchronously(client::version(&target, command)),
        Command::Workflow { target, command } => asynchronously(client::workflow(&target, command)),
        Command::Worker { target, args } => asynchronously(client::worker(&target, args)),
        Command::Proxy { target, command: Some(client::ProxyCommand::List), .. } => {
            asynchronously(client::list_proxies(&target))
        }
        Command::Proxy { target, args, command: None } => asynchronously(client::proxy(&target, *args)),
        Command::Service { target, command } => asynchronously(client::service(&target, *command)),
        Command::Target { target, command } => asynchronously(client::target(&target, command)),
        Command::Keyspace { target, command } => asynchronously(client::keyspace(&target, command)),
        Command::Chain { target, command } => asynchronously(client::chain(&target, command)),
        Command::Node { target, command } => asynchronously(client::node(&target, command)),
        Command::Settings { target, command } => asynchronously(client::settings(&target, command)),
        Command::Alarm { target, command } => asynchronously(client::alarm(&target, command)),
        Command::Commit { target, command } => asynchronously(client::commit(&target, command)),
        Command::User { target, command } => asynchronously(client::user(&target, command)),
        Command::Role { target, command } => asynchronously(client::role(&target, command)),
        Command::Auth { target, command } => asynchronously(client::auth(&target, command)),
        Command::Status { target } => asynchronously(client::status(&target)),
        Command::Key { command, output } => key::run(&command, output),
        Command::Time { target, command } => asynchronously(client::time(&target, command)),
        Command::Latency(args) => latency::run(&args),
        Command::Recover(args) => recover::run(&args),
        Command::Snapshot { target, command } => asynchronously(snapshot::run(&target, command)),
        Command::Import(args) => asynchronously(import::run(args)),
        Command::Wal { command, output } => wal::run(&command, output),
        Command::Check { command, output } => prove::check(command, output),
        Command::Simulate { command, output } => prove::simulate_command(command, output),
        Command::Trace { command, output } => prove::trace(command, output),
        Command::Ingress(machine) => machine.run(client::JlbRole::Ingress),
        Command::Tracker(machine) => machine.run(client::JlbRole::Tracker),
        Command::HostAgent(machine) => machine.run(client::JlbRole::HostAgent),
        Command::Egress(machine) => machine.run(client::JlbRole::Egress),
        Command::Jlb { target, command } => asynchronously(client::jlb(&target, command)),
        Command::Bench(args) => asynchronously(bench::run(args)),
        Command::Man(args) => man::run(&args, program()),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut program(), "quorate", &mut script);
            Ok(std::io::Write::write_all(&mut std::io::stdout(), &script)?)
        }
    }
}

fn asynchronously(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

fn is_closed_output(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
}

/// The error with its causes. If a request was refused, only what the node said, with its code.
fn explain(error: &anyhow::Error) -> String {
    if let Some(status) = error.downcast_ref::<tonic::Status>() {
        return harmless(&client::refusal(status)).into_owned();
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
