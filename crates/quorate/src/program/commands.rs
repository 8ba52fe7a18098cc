//! All commands of `quorate`, and the function that runs each.

use std::ffi::OsString;
use std::io::Write as _;

use clap::{Args, Subcommand};
use quorate_command_line::log::{LogArgs, RequestLogArgs};
use quorate_command_line::{Output, Remote, block_on, guarded};

use super::{man, program};
use crate::cli::jlb;
use crate::cli::jlb::machine::{MachineArgs, Role, machine};
use crate::cli::operate::{
    alarm, chain, debug, events, import, log_level, node, rebalance, recover, settings, snapshot, status, time, wal,
};
use crate::cli::prove::{self, latency};
use crate::cli::proxy::{self, rollout, service, targets};
use crate::cli::run::{dev_node, etcd, serve};
use crate::cli::store::{browse, elect, key, keys, keyspace, lease, lock, txn, version, watch};
use crate::cli::users::{self, role};
use crate::cli::workflows::{self, commit, worker};

/// Each command also has a place in [`super::help::GROUPS`].
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Start a cluster on this machine, to try things out.
    Dev(Server<quorate_dev::DevArgs>),
    /// Kill, pause, slow down and cut off the nodes of `quorate dev`, and heal them.
    Fault(WithVerb<quorate_dev::FaultCommand>),
    /// Take the guided tour of `quorate dev --demo`.
    Tour(WithArgs<quorate_dev::TourArgs>),
    /// Run one node for `quorate dev`.
    #[command(hide = true)]
    DevNode(Box<Server<dev_node::DevNodeArgs>>),
    /// Hold a lock for the tour.
    #[command(hide = true)]
    DevHolder(quorate_dev::HolderArgs),
    /// Run one node.
    Serve(Box<Server<serve::ServeArgs>>),
    /// Run one node with etcd's flags, variables or YAML file.
    Etcd(etcd::EtcdArgs),
    /// Read keys.
    Get(WithArgs<keys::GetArgs>),
    /// Write a key.
    Put(WithArgs<keys::PutArgs>),
    /// Delete keys.
    #[command(visible_alias = "delete")]
    Del(WithArgs<keys::DelArgs>),
    /// List the names of keys: all, one level of their tree, or those with a text.
    List(WithArgs<browse::ListArgs>),
    /// Show the changes of a key, newest first.
    History(WithArgs<browse::HistoryArgs>),
    /// Print changes as they come.
    Watch(WithArgs<watch::WatchArgs>),
    /// Read and write several keys at one revision, if all conditions hold.
    Txn(WithArgs<txn::TxnArgs>),
    /// Forget old versions.
    Compact(WithArgs<keys::CompactArgs>),
    /// Work with leases: keys that are deleted when nobody renews their lease.
    Lease(WithVerb<lease::LeaseCommand>),
    /// Run a command while a lock is held; show who has locks.
    Lock(WithArgs<lock::LockArgs>),
    /// Lead when it is your turn, or see who does.
    Elect(WithArgs<elect::ElectArgs>),
    /// Run a command that dies with the process that started this.
    #[command(hide = true)]
    Guarded {
        #[arg(last = true, required = true)]
        run: Vec<OsString>,
    },
    /// Run a command, and end all that it starts when it ends or its owner does.
    #[command(hide = true)]
    Keeper {
        owner: i32,
        #[arg(last = true, required = true)]
        run: Vec<OsString>,
    },
    /// Evaluate JSONata for the process that started this.
    #[command(hide = true)]
    JsonataWorker,
    /// Keep old versions of what changes, and details that stay with the version that they were written for.
    Version(WithVerb<version::VersionCommand>),
    /// Create workflows in the Amazon States Language; start and follow those, and workflows that are code.
    Workflow(WithVerb<workflows::WorkflowCommand>),
    /// Run a command for each task of a workflow's activity: JSON in, JSON out.
    Worker(WithArgs<worker::WorkerArgs>),
    /// Balance HTTP, TCP and UDP over servers: those of flags, a file or a cluster.
    Proxy {
        #[command(subcommand)]
        command: Option<proxy::ProxyCommand>,
        #[command(flatten)]
        args: Box<proxy::ProxyArgs>,
        #[command(flatten)]
        remote: Remote,
        #[command(flatten)]
        log: RequestLogArgs,
    },
    /// Say what the proxies of a cluster serve, and see how it goes.
    #[command(after_help = service::STORY)]
    Service(WithVerb<Box<service::ServiceCommand>>),
    /// List, add, drain and remove the servers of a service.
    #[command(after_help = service::STORY)]
    Target(WithVerb<targets::TargetCommand>),
    /// Shift a service to a new group of targets step by step, and go back if that group is worse.
    #[command(after_help = rollout::STORY)]
    Rollout(WithVerb<rollout::RolloutCommand>),
    /// Take the packets of clients, and send each to the host of its flow.
    Ingress(Box<Machine>),
    /// Know the host of each flow, and find one for a new flow.
    Tracker(Box<Machine>),
    /// Accept flows for the servers on this machine.
    HostAgent(Box<Machine>),
    /// Send the replies of hosts to clients.
    Egress(Box<Machine>),
    /// Look at JLB, the packet balancer that survives the loss of any machine; drain its hosts.
    Jlb(jlb::JlbArgs),
    /// Give keys with a prefix a keyspace of their own, on other nodes or on one alone.
    Keyspace(WithVerb<keyspace::KeyspaceCommand>),
    /// Show the members of chains, and change how many there are.
    Chain(WithVerb<chain::ChainCommand>),
    /// Let the cluster spread its chains over zones and nodes, or show the plan.
    Rebalance(WithArgs<rebalance::RebalanceArgs>),
    /// Show which nodes there are; add, drain and remove nodes.
    Node(WithVerb<node::NodeCommand>),
    /// Show and change the quota, automatic compaction, and other settings of the whole cluster.
    Settings(WithVerb<settings::SettingsCommand>),
    /// List and end alarms: the store is full, or the data of a node differs.
    Alarm(WithVerb<alarm::AlarmCommand>),
    /// Show and change how much running nodes log.
    LogLevel(WithVerb<log_level::LogLevelCommand>),
    /// Show and resolve the branches of two-phase commit that need a person.
    #[command(after_help = "Examples:
  quorate commit list
  quorate commit show ID
  quorate commit resolve ID --commit")]
    Commit(WithVerb<commit::CommitCommand>),
    /// Create users, and give them roles and access keys.
    User(WithVerb<users::UserCommand>),
    /// Say what the users with a role may do.
    Role(WithVerb<role::RoleCommand>),
    /// Turn authentication on or off; read the audit log.
    Auth(WithVerb<users::AuthCommand>),
    /// Show the status of each node.
    Status(Remote),
    /// Show what the cluster has decided and noticed, and why.
    Events(WithArgs<events::EventsArgs>),
    /// Collect what all nodes know about themselves in one file, without secrets or values.
    Debug(WithVerb<debug::DebugCommand>),
    /// Export keys as a file and import it; make keys that spread evenly over shards.
    Key(WithVerb<key::KeyCommand>),
    /// Show the clocks that locks and leases are counted on.
    Time(WithVerb<time::TimeCommand>),
    /// Measure how long operations take on this machine, from a register to a disk.
    Latency(latency::LatencyArgs),
    /// Begin a new cluster with what one node has, when most others are gone for good.
    Recover(recover::RecoverArgs),
    /// Save the keys as a file, and begin a new cluster with such a file.
    Snapshot(WithVerb<snapshot::SnapshotCommand>),
    /// Begin a cluster with the data of an etcd, from its snapshot or while it runs.
    Import(import::ImportArgs),
    /// Look at a write-ahead log.
    Wal(Local<wal::WalCommand>),
    /// Explore every interleaving of a small instance of a protocol.
    Check(Local<prove::CheckCommand>),
    /// Run random histories of a protocol with every fault.
    Simulate(Local<prove::SimulateCommand>),
    /// Record what the nodes do, draw a request's way, and show which step could have caused which.
    Trace(WithVerb<prove::TraceCommand>),
    /// Load a cluster and measure.
    Bench(quorate_bench::BenchArgs),
    /// Print the completion script of a shell.
    #[command(after_help = "Example:
  quorate completion bash > /etc/bash_completion.d/quorate")]
    Completion {
        /// Which shell.
        shell: clap_complete::Shell,
    },
    /// Write the manual pages.
    Man(man::ManArgs),
    /// Print the JSON Schema of a configuration file, for editors.
    #[command(after_help = "Example:
  quorate schema node > node.schema.json    # then begin the file with the line `#:schema ./node.schema.json`")]
    Schema {
        /// Whose file.
        of: FileKind,
    },
}

/// The configuration files.
#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub enum FileKind {
    /// That of `quorate serve`.
    Node,
    /// That of `quorate proxy`.
    Proxy,
}

impl FileKind {
    fn print_schema(self) -> anyhow::Result<()> {
        let schema = match self {
            Self::Node => quorate_node::config::Config::schema(),
            Self::Proxy => quorate_service_catalog::File::schema(),
        };
        Ok(writeln!(std::io::stdout(), "{schema:#}")?)
    }
}

impl Command {
    /// How the command logs, if it runs until it is stopped.
    pub fn log_settings(&self) -> Option<quorate_logging::Settings> {
        Some(match self {
            Self::Dev(Server { log, .. }) | Self::Proxy { command: None, log, .. } => log.settings(),
            Self::DevNode(flags) => flags.log.settings(),
            Self::Serve(flags) => flags.log.settings(),
            Self::Ingress(flags) | Self::Tracker(flags) | Self::HostAgent(flags) | Self::Egress(flags) => {
                flags.log.settings()
            }
            Self::Jlb(jlb::JlbArgs { verb: jlb::JlbCommand::Run { log, .. }, .. }) => log.settings(),
            Self::Target(WithVerb { verb: targets::TargetCommand::Register(args), .. }) => args.log.settings(),
            _ => return None,
        })
    }
}

/// A command that runs nodes.
#[derive(Args, Debug)]
pub struct Server<A: Args> {
    #[command(flatten)]
    args: A,
    #[command(flatten)]
    log: RequestLogArgs,
}

/// A command that runs a machine of JLB.
#[derive(Args, Debug)]
pub struct Machine {
    #[command(flatten)]
    remote: Remote,
    #[command(flatten)]
    args: MachineArgs,
    #[command(flatten)]
    log: LogArgs,
}

/// A command that asks a cluster, and has arguments of its own.
#[derive(Args, Debug)]
pub struct WithArgs<A: Args> {
    #[command(flatten)]
    remote: Remote,
    #[command(flatten)]
    args: A,
}

/// A command that asks a cluster, and has subcommands.
#[derive(Args, Debug)]
pub struct WithVerb<V: Subcommand> {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: V,
}

/// A command that needs no cluster, and has subcommands.
#[derive(Args, Debug)]
pub struct Local<V: Subcommand> {
    #[command(subcommand)]
    verb: V,
    /// How to print.
    #[arg(long, short, short_alias = 'w', alias = "write-out", value_enum, default_value_t, global = true)]
    output: Output,
}

pub fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Dev(Server { args, .. }) => block_on(quorate_dev::run(args)),
        Command::Fault(WithVerb { remote, verb }) => block_on(quorate_dev::fault(&remote, verb)),
        Command::Tour(WithArgs { remote, args }) => block_on(quorate_dev::tour(&remote, args)),
        Command::DevNode(flags) => dev_node::run(&flags.args),
        Command::DevHolder(args) => block_on(quorate_dev::hold(args)),
        Command::Serve(flags) => serve::run(&flags.args),
        Command::Etcd(args) => etcd::run(&args),
        Command::Get(WithArgs { remote, args }) => block_on(keys::get(&remote, args)),
        Command::Put(WithArgs { remote, args }) => block_on(keys::put(&remote, args)),
        Command::Del(WithArgs { remote, args }) => block_on(keys::del(&remote, args)),
        Command::List(WithArgs { remote, args }) => block_on(browse::list(&remote, args)),
        Command::History(WithArgs { remote, args }) => block_on(browse::history(&remote, args)),
        Command::Watch(WithArgs { remote, args }) => block_on(watch::watch(&remote, args)),
        Command::Txn(WithArgs { remote, args }) => block_on(txn::txn(&remote, args)),
        Command::Compact(WithArgs { remote, args }) => block_on(keys::compact(&remote, args)),
        Command::Lease(WithVerb { remote, verb }) => block_on(lease::lease(&remote, verb)),
        Command::Lock(WithArgs { remote, args }) => block_on(lock::lock(&remote, args)),
        Command::Elect(WithArgs { remote, args }) => block_on(elect::elect(&remote, args)),
        Command::Version(WithVerb { remote, verb }) => block_on(version::version(&remote, verb)),
        Command::Keyspace(WithVerb { remote, verb }) => block_on(keyspace::keyspace(&remote, verb)),
        Command::Workflow(WithVerb { remote, verb }) => block_on(workflows::workflow(&remote, verb)),
        Command::Worker(WithArgs { remote, args }) => block_on(worker::worker(&remote, args)),
        Command::Commit(WithVerb { remote, verb }) => block_on(commit::commit(&remote, verb)),
        Command::Service(WithVerb { remote, verb }) => block_on(service::service(&remote, *verb)),
        Command::Target(WithVerb { remote, verb }) => block_on(targets::target(&remote, verb)),
        Command::Rollout(WithVerb { remote, verb }) => block_on(rollout::rollout(&remote, verb)),
        Command::Jlb(args) => block_on(jlb::jlb(args)),
        Command::Chain(WithVerb { remote, verb }) => block_on(chain::chain(&remote, verb)),
        Command::Rebalance(WithArgs { remote, args }) => block_on(rebalance::rebalance(&remote, args)),
        Command::Node(WithVerb { remote, verb }) => block_on(node::node(&remote, verb)),
        Command::Settings(WithVerb { remote, verb }) => block_on(settings::settings(&remote, verb)),
        Command::Alarm(WithVerb { remote, verb }) => block_on(alarm::alarm(&remote, verb)),
        Command::LogLevel(WithVerb { remote, verb }) => block_on(log_level::log_level(&remote, verb)),
        Command::Time(WithVerb { remote, verb }) => block_on(time::time(&remote, verb)),
        Command::Snapshot(WithVerb { remote, verb }) => block_on(snapshot::run(&remote, verb)),
        Command::User(WithVerb { remote, verb }) => block_on(users::user(&remote, verb)),
        Command::Role(WithVerb { remote, verb }) => block_on(role::role(&remote, verb)),
        Command::Auth(WithVerb { remote, verb }) => block_on(users::auth(&remote, verb)),
        Command::Events(WithArgs { remote, args }) => block_on(events::events(&remote, args)),
        Command::Debug(WithVerb { remote, verb }) => block_on(debug::debug(&remote, verb)),
        Command::Status(remote) => block_on(status::status(&remote)),
        Command::Proxy { remote, command: Some(command), .. } => block_on(proxy::command(&remote, command)),
        Command::Proxy { remote, args, command: None, .. } => block_on(proxy::proxy(&remote, *args)),
        Command::Ingress(flags) => block_on(machine(&flags.remote, Role::Ingress, &flags.args)),
        Command::Tracker(flags) => block_on(machine(&flags.remote, Role::Tracker, &flags.args)),
        Command::HostAgent(flags) => block_on(machine(&flags.remote, Role::HostAgent, &flags.args)),
        Command::Egress(flags) => block_on(machine(&flags.remote, Role::Egress, &flags.args)),
        Command::Import(args) => block_on(import::run(args)),
        Command::Bench(args) => block_on(quorate_bench::run(args)),
        Command::Key(WithVerb { remote, verb }) => block_on(key::run(&remote, verb)),
        Command::Wal(Local { verb, output }) => wal::run(&verb, output),
        Command::Check(Local { verb, output }) => prove::check(verb, output),
        Command::Simulate(Local { verb, output }) => prove::simulate_command(verb, output),
        Command::Trace(WithVerb { remote, verb }) => block_on(prove::trace(&remote, verb)),
        Command::Latency(args) => latency::run(&args),
        Command::Recover(args) => recover::run(&args),
        Command::Guarded { run } => guarded(&run),
        Command::Keeper { owner, run } => match quorate_job::keep(owner, &run)? {},
        Command::JsonataWorker => Ok(quorate_jsonata::serve()?),
        Command::Man(args) => man::run(&args, program()),
        Command::Schema { of } => of.print_schema(),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut program(), "quorate", &mut script);
            Ok(std::io::stdout().write_all(&script)?)
        }
    }
}
