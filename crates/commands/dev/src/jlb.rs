//! `quorate dev --jlb`: a whole fleet in network namespaces, on the user-space path.
//!
//! The command runs itself again in a namespace of its own, so it needs no root and touches no real network. That namespace is the client,
//! the router and the cluster. Each machine gets a further one, which a waiting process holds open, and a cable to the router's bridge.
//!
//! The fleet of the demo has no cluster of its own, and reaches that of the demo through a `tunnel`.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use quorate_command_line::{log, mention};
use quorate_http_client::Connection;
use rustix::process::{Signal, set_parent_process_death_signal};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use super::demo::program::variables_of_other_clusters;
use super::launcher::print_log;
use super::{STOP_TIMEOUT, ask_to_stop, interrupted, tunnel};

/// Set in the namespace.
const INSIDE: &str = "QUORATE_DEV_IN_NAMESPACE";
const ROUTER: &str = "10.80.0.1";
const CLIENT: &str = "192.0.2.10";
const SERVICE: &str = "203.0.113.1";
const GREETING_BYTES_MAX: usize = 1024;
/// Each role, the last byte of its first address, and how many machines have it.
const MACHINES: [(&str, u8, u8); 4] =
    [("ingress", 11, 2), ("tracker", 21, 3), ("host-agent", 31, 3), ("egress", 41, 1)];
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

/// A process that is started again when it is killed.
struct Supervised {
    name: String,
    command: Command,
    child: Child,
}

/// `tunnel` is the folder with the sockets of the demo's cluster.
pub(super) async fn run(tunnel: Option<&Path>) -> anyhow::Result<()> {
    let program = std::env::current_exe().context("cannot find the program itself")?;
    let as_root = rustix::process::geteuid().is_root();
    if std::env::var_os(INSIDE).is_none() {
        let flags = if as_root { "--net" } else { "--user --map-root-user --net" };
        let tun = std::fs::OpenOptions::new().read(true).write(true).open("/dev/net/tun");
        tun.context("cannot open /dev/net/tun, which on most systems everybody may. Run this as root")?;
        let may = shell(&format!("unshare {flags} ip tuntap add mode tun")).await;
        may.context("cannot make a network of its own. Install iproute2, and run this as root if user namespaces are turned off")?;
        let mut again = std::process::Command::new("unshare");
        again.args(flags.split(' ')).arg(program).args(["dev", "--jlb"]);
        if let Some(folder) = tunnel {
            again.arg("--tunnel").arg(folder);
        }
        for name in variables_of_other_clusters() {
            again.env_remove(name);
        }
        again.envs(log::variables());
        again.env(INSIDE, if as_root { "" } else { "-U --preserve-credentials " });
        quorate_logging::flush();
        return Err(again.exec()).context("cannot run unshare");
    }
    if tunnel.is_some() {
        // A change of credentials may have undone what the demo had asked for.
        set_parent_process_death_signal(Some(Signal::KILL)).context("cannot ask to die with the parent")?;
    }
    let mut processes = Vec::new();
    let outcome = tokio::select! {
        outcome = fleet(&program, tunnel, &mut processes) => outcome,
        () = interrupted() => Ok(()),
    };
    // Only the cluster has something to tidy up. The rest ends with its namespace.
    let cluster = (tunnel.is_none() && !processes.is_empty()).then(|| processes.remove(0));
    drop(processes);
    if let Some(Supervised { mut child, .. }) = cluster {
        ask_to_stop(&child);
        let _ = timeout(STOP_TIMEOUT, child.wait()).await; // else it is killed
    }
    outcome
}

async fn fleet(program: &Path, tunnel: Option<&Path>, processes: &mut Vec<Supervised>) -> anyhow::Result<()> {
    let (began, state) = (Instant::now(), tempfile::tempdir()?);
    let mut start = |name: &str, namespace: u32, line: &str| {
        let mut command = Command::new(program);
        command
            .args(["guarded", "--", "nsenter", "-n", "-t", &namespace.to_string()])
            .arg(program)
            .args(line.split(' '));
        command
            .env("NO_COLOR", "1")
            .env("STATE_DIRECTORY", state.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true);
        let child = spawn(name, &mut command)?;
        let id = child.id().unwrap_or_default();
        processes.push(Supervised { name: name.to_owned(), command, child });
        anyhow::Ok(id)
    };
    // A bridge without an address of its own changes it with each new cable, behind the back of the machines that know the old one.
    shell(&format!(
        "ip link set lo up; ip address add {CLIENT} dev lo; echo 1 > /proc/sys/net/ipv4/fib_multipath_hash_policy
         ip link add router address 02:00:00:00:00:01 type bridge; ip address add {ROUTER}/24 dev router; ip link set router up
         ip route add {SERVICE} src {CLIENT} nexthop via 10.80.0.11 nexthop via 10.80.0.12"
    ))
    .await?;
    let endpoints = if let Some(folder) = tunnel {
        tunnel::open(folder, ROUTER).await.context("cannot open the tunnel to the demo")?
    } else {
        start("cluster", std::process::id(), "dev --ephemeral --nodes 1")?;
        let forwarder = format!("proxy --protocol tcp --threads 1 --listen {ROUTER}:2379 --to 127.0.0.1:2379");
        start("cluster", std::process::id(), &forwarder)?;
        format!("{ROUTER}:2379")
    };
    let (mut namespaces, mut lines) = (Vec::new(), Vec::new());
    for (role, last) in
        MACHINES.into_iter().flat_map(|(role, first, count)| (first..first + count).map(move |last| (role, last)))
    {
        let (namespace, address) = (namespace(last).await?, format!("10.80.0.{last}"));
        let id = namespace.id().context("a namespace has ended")?;
        namespaces.push(namespace);
        let mut line =
            format!("{role} --endpoints {endpoints} --timeout 60s --path user-space --cpu-max 0 --stop-timeout 0s");
        if role == "host-agent" {
            start(&format!("web server of {address}"), id, &format!("jlb greet {address}"))?;
            line += &format!(" --serve {SERVICE}:80");
        }
        lines.push(format!("  {role:10}  {address}  process {}", start(&address, id, &line)?));
    }
    let mut is_announced = false;
    loop {
        for Supervised { name, command, child } in processes.iter_mut() {
            let Some(status) = child.try_wait()? else { continue };
            ensure!(status.code().is_none_or(|code| code == 0), "{name} has failed; what it said is above");
            *child = spawn(name, command)?;
            mention!("{name} has ended; started it again as process {}", child.id().unwrap_or_default());
        }
        if !is_announced {
            let words = ["jlb", "status", "--timeout", "5s", "--endpoints", &endpoints];
            let status = Command::new(program).args(words).output().await?.stdout;
            let status = String::from_utf8_lossy(&status);
            let is_complete = status.matches("  up").count() == lines.len();
            if is_complete && let Ok(Ok((client, greeting))) = timeout(10 * POLL, fetch()).await {
                match tunnel {
                    Some(_) => join_demo(lines.len()),
                    None => announce(program, &lines, client, &greeting, began.elapsed()),
                }
                is_announced = true;
            } else if began.elapsed() > READY_TIMEOUT {
                bail!("the fleet does not forward after {} s:\n{status}", READY_TIMEOUT.as_secs());
            }
        }
        sleep(POLL).await;
    }
}

/// Prints the one line that the demo waits for, and begins a light load.
fn join_demo(machine_count: usize) {
    let (flags, id) = (std::env::var(INSIDE).unwrap_or_default(), std::process::id());
    mention!("JLB has {machine_count} machines in a network of their own: nsenter -n {flags}-t {id} curl {SERVICE}");
    tokio::spawn(async {
        loop {
            let _ = timeout(10 * POLL, fetch()).await; // the user may have drained all hosts
            sleep(5 * POLL).await;
        }
    });
}

fn announce(program: &Path, machines: &[String], client: SocketAddr, greeting: &str, took: Duration) {
    let (flags, id) = (std::env::var(INSIDE).unwrap_or_default(), std::process::id());
    let folder = program.parent().unwrap_or(program).display();
    mention!(
        "\nJLB is ready: {} machines on the user-space path, in {:.1} s\n\n{}\n
A first connection from {client} to {SERVICE}:80 was answered: {}

The fleet has a network of its own. Enter it in another terminal, and try:
  PATH=$PATH:{folder} nsenter -n {flags}-t {id} bash
  curl {SERVICE}                        again and again: each host answers
  quorate jlb status
  curl --local-port 5000 {SERVICE} && quorate jlb flow {CLIENT}:5000
  quorate jlb drain 10.80.0.31
  kill -9 PROCESS                         of any machine above; it comes back

Ctrl-C stops the fleet.",
        machines.len(),
        took.as_secs_f64(),
        machines.join("\n"),
        greeting.trim(),
    );
}

fn spawn(name: &str, command: &mut Command) -> anyhow::Result<Child> {
    let mut child = command.spawn().with_context(|| format!("cannot start {name}"))?;
    let log = child.stderr.take().expect("it is piped");
    tokio::spawn(print_log(log, name.to_owned(), Default::default()));
    Ok(child)
}

/// A process in a new network namespace, which has the address that ends in `last`. It ends when this process does.
async fn namespace(last: u8) -> anyhow::Result<Child> {
    let mut holder = Command::new("unshare");
    holder.args(["--net", "sh", "-c", "echo; exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
    let mut holder = holder.spawn().context("cannot run unshare")?;
    holder.stdout.as_mut().expect("it is piped").read_u8().await.context("cannot make a network namespace")?;
    let id = holder.id().unwrap_or_default();
    shell(&format!(
        "ip link add to-{last} up master router type veth peer name eth0 netns {id}
         nsenter -n -t {id} sh -ec 'ip link set lo up; ip address add 10.80.0.{last}/24 dev eth0; ip link set eth0 up; ip route add default via {ROUTER}'"
    ))
    .await?;
    Ok(holder)
}

async fn shell(script: &str) -> anyhow::Result<()> {
    let output = Command::new("sh").args(["-ec", script]).output().await.context("cannot run sh")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

async fn fetch() -> anyhow::Result<(SocketAddr, String)> {
    let stream = TcpStream::connect((SERVICE, 80)).await?;
    let client = stream.local_addr()?;
    let mut connection = Connection::over(stream).await?;
    let answer = connection.fetch(http::Request::default(), GREETING_BYTES_MAX).await?;
    Ok((client, String::from_utf8_lossy(answer.body()).into_owned()))
}

/// The web server of a host.
///
/// # Errors
/// When port 80 is taken.
pub async fn greet(name: &str) -> anyhow::Result<()> {
    let listener = TcpListener::bind(("0.0.0.0", 80)).await.context("cannot listen on port 80")?;
    loop {
        let (mut stream, client) = listener.accept().await?;
        let answer = format!("HTTP/1.0 200 OK\r\n\r\nhello {client}, this is {name}\n");
        tokio::spawn(async move {
            let _ = stream.read(&mut [0; 4096]).await; // whatever it asks
            stream.write_all(answer.as_bytes()).await
        });
    }
}
