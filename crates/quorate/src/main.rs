//! The `quorate` program: see `quorate --help`.

use std::io::{IsTerminal, Write as _};
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use quorate::bench;
use quorate::cli::{Output, client, dev, import, key, latency, man, prove, recover, serve, snapshot, wal};

// The system's allocator takes twice as long for the small, short-lived buffers of requests.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A coordination server: an etcd-compatible store that is replicated along a chain, and the tools that prove it.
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
        run: Vec<std::ffi::OsString>,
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
    /// Add, drain and remove the servers of a service.
    #[command(after_help = client::SERVICE_STORY)]
    Target {
        #[command(flatten)]
        target: client::Target,
        #[command(subcommand)]
        command: client::TargetCommand,
    },
    /// JLB: take the packets of clients, and send each to the host of its flow.
    Ingress(Box<JlbMachine>),
    /// JLB: know the host of each flow, and find one for a new flow.
    Tracker(Box<JlbMachine>),
    /// JLB: accept flows for the servers on this machine.
    HostAgent(Box<JlbMachine>),
    /// JLB: send the replies of hosts to clients.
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
    /// Add users, and give them roles and access keys.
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
    let cli = Cli::parse();
    let colors = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    tracing_subscriber::fmt()
        .with_target(false)
        .with_ansi(colors)
        .with_writer(std::io::stderr)
        .log_internal_errors(false) // they would go to standard error, and panic when nobody reads that
        .init();
    match run(cli.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if is_closed_output(&error) => ExitCode::SUCCESS, // the reader of our output has read enough
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "quorate: {}", explain(&error)); // nobody may be reading standard error
            ExitCode::FAILURE
        }
    }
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
        Command::Proxy { target, args } => asynchronously(client::proxy(&target, *args)),
        Command::Service { target, command } => asynchronously(client::service(&target, *command)),
        Command::Target { target, command } => asynchronously(client::target(&target, command)),
        Command::Keyspace { target, command } => asynchronously(client::keyspace(&target, command)),
        Command::Chain { target, command } => asynchronously(client::chain(&target, command)),
        Command::Node { target, command } => asynchronously(client::node(&target, command)),
        Command::Settings { target, command } => asynchronously(client::settings(&target, command)),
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
        Command::Bench(args) => asynchronously(bench::run_and_print(args)),
        Command::Man(args) => man::run(&args, Cli::command()),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "quorate", &mut script);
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

/// The error in one line. If a request was refused, only what the node said, with its code.
fn explain(error: &anyhow::Error) -> String {
    if let Some(status) = error.downcast_ref::<tonic::Status>() {
        return client::refusal(status);
    }
    let mut line = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !line.ends_with(&cause) {
            line = line + ": " + &cause; // some errors contain their cause themselves
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_of_earlier_releases_are_still_understood() {
        for line in [
            "bench put --duration-s 0.5 --patience-s 2 --clients 8",
            "check gossip --time-max-s 60",
            "check chain --time-max-s 60",
            "dev --patience-ms 7000 --ephemeral",
            "get a --endpoints 127.0.0.1:2379,127.0.0.1:22379 --timeout-s 3",
            "lease grant 60",
            "simulate chain --for-s 5",
            "simulate cluster --first 3 --seeds 4",
        ] {
            let parsed = Cli::try_parse_from(std::iter::once("quorate").chain(line.split(' ')));
            assert!(parsed.is_ok(), "{line}: {parsed:?}");
        }
    }
}
