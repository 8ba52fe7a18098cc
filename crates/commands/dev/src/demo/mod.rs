//! `quorate dev --demo`: a small shop for tea that uses every system. It is a client of the cluster like any other.
//!
//! | part | is | where |
//! |------|----|-------|
//! | keyspaces of each kind, keys, versions, roles, state machines | made by commands, if they are missing | `samples` |
//! | workers of the workflows; holders of locks; some load | tasks of `dev` | `workers`, `load` |
//! | the servers behind the proxy | tasks of `dev`, on free ports | `targets` |
//! | the proxy | a process, which dies with `dev` | here |
//! | a fleet of JLB | processes in a network of their own, if this machine allows that | `fleet` |

mod fleet;
mod load;
pub mod program;
mod samples;
mod targets;
mod workers;

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use quorate_client::Client;
use quorate_cluster_client::{Cluster, Credentials};
use quorate_command_line::{log, mention};
use quorate_node::config::MemberConfig;
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Child;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::announcement::folder_not_on_path;
use super::launcher::print_log;
use super::{STOP_TIMEOUT, ask_to_stop};
pub use load::Visitor;
use program::Program;

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the proxy may take until it serves.
const PROXY_WITHIN: Duration = Duration::from_secs(60);
const PROXY_INTERVAL: Duration = Duration::from_millis(50);

/// The shop.
pub struct Demo {
    pub cluster: Cluster,
    pub program: Program,
    /// The way from the nodes to the machines of JLB: see `tunnel`.
    pub gate: TcpListener,
    /// The folder with the way back, while the fleet runs.
    tunnel: RefCell<Option<TempDir>>,
    /// The state folder of the proxy, which ends with the shop.
    proxy_state: RefCell<Option<TempDir>>,
    /// Where the proxy serves the shop, once all is running.
    shop: RefCell<Option<SocketAddr>>,
    tasks: RefCell<JoinSet<()>>,
    processes: RefCell<Vec<Child>>,
}

impl Demo {
    pub fn new(members: &[MemberConfig]) -> anyhow::Result<Self> {
        let endpoints = Vec::from_iter(members.iter().map(|member| member.client.clone()));
        Ok(Self {
            cluster: Cluster::new(&endpoints, &Credentials::default(), TIMEOUT),
            program: Program::new(&endpoints)?,
            gate: TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("cannot listen on loopback")?,
            tunnel: RefCell::default(),
            proxy_state: RefCell::default(),
            shop: RefCell::default(),
            tasks: RefCell::default(),
            processes: RefCell::default(),
        })
    }

    /// The address of the shop; `None` while the demo does not run.
    pub fn shop(&self) -> Option<SocketAddr> {
        *self.shop.borrow()
    }

    /// Whether the cluster asks for a login, which the programs of the demo do not have.
    pub async fn is_locked_out(&self) -> anyhow::Result<bool> {
        let caller: Value = self.cluster.get_json("/v1/whoami").await?;
        Ok(caller["authentication"] == true)
    }

    /// Starts all parts on a cluster that is ready, and says what to try.
    pub async fn start(&self) -> anyhow::Result<()> {
        if self.is_locked_out().await? {
            mention!(
                "\nThe shop stays closed, since authentication is on and its programs have no login. To open it, say
`quorate auth disable --user root:PASSWORD`, and start the demo again.\n\nCtrl-C stops the cluster."
            );
            return Ok(());
        }
        mention!("\nOpening the shop…");
        let client = Client::new(self.cluster.endpoints());
        samples::create(&self.program, &client).await.context("cannot create the sample data")?;
        let ports = targets::start(self).await.context("cannot create the services")?;
        self.start_proxy()?;
        until_served(ports.shop).await?;
        let fleet = fleet::start(self, &client).await.unwrap_or_else(|why| format!("JLB is left out: {why:#}"));
        workers::start(self, &client);
        load::start(self, &client, ports);
        self.shop.replace(Some(ports.shop));
        self.suggest(ports.shop, &fleet);
        Ok(())
    }

    /// Ends all that [`Demo::start`] has started.
    pub async fn stop(&self) {
        self.tasks.take().shutdown().await;
        let mut processes = self.processes.take();
        processes.iter().for_each(ask_to_stop);
        for process in &mut processes {
            let _ = timeout(STOP_TIMEOUT, process.wait()).await; // else it is killed
        }
        self.proxy_state.take();
        fleet::forget(self).await;
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.tasks.borrow_mut().spawn_local(task);
    }

    fn start_proxy(&self) -> anyhow::Result<()> {
        let mut command = self.program.command(&["proxy", "--threads", "1"]);
        let state = TempDir::new().context("cannot make a folder for the proxy")?;
        command.arg("--state").arg(state.path()).envs(log::variables()).stdout(Stdio::null());
        self.proxy_state.replace(Some(state));
        let mut child = command.spawn().context("cannot start the proxy")?;
        let log = child.stderr.take().expect("it is piped");
        tokio::spawn(print_log(log, "proxy".to_owned(), Default::default()));
        self.processes.borrow_mut().push(child);
        Ok(())
    }

    fn suggest(&self, shop: SocketAddr, fleet: &str) {
        let path = folder_not_on_path().map(|folder| format!("  export PATH=$PATH:{}\n", folder.display()));
        mention!(
            "
The shop is open: it has keyspaces of each kind, locks, workflows, a proxy and some load.
{fleet}

  the tour: http://{first}/console/#/tour
  the shop: http://{shop}/

Or, in another terminal:
{path}  export QUORATE_ENDPOINTS={endpoints}
  quorate tour                         the same tour
  quorate fault --help                 kill, pause, slow down and cut off nodes yourself
  quorate keyspace list
  quorate workflow list order
  quorate service show shop

Ctrl-C stops the cluster.",
            first = self.cluster.endpoints()[0],
            endpoints = self.cluster.endpoints().join(","),
            path = path.unwrap_or_default(),
        );
    }
}

/// An address on loopback that is free at this moment.
fn free_address() -> std::io::Result<SocketAddr> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()
}

async fn until_served(shop: SocketAddr) -> anyhow::Result<()> {
    let began = Instant::now();
    while !Visitor::new(shop).visit().await {
        if began.elapsed() > PROXY_WITHIN {
            bail!("the proxy does not serve {shop} after {} s; what it said is above", PROXY_WITHIN.as_secs());
        }
        sleep(PROXY_INTERVAL).await;
    }
    Ok(())
}
