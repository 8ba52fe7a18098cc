//! `quorate dev` as a newcomer uses it: real processes on ports and in folders of their own. Needs loopback and a disk.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use crate::cluster::until;
use rustix::process::{Pid, Signal, kill_process};

/// `quorate dev` with one node.
struct Dev {
    child: Child,
    printed: BufReader<ChildStdout>,
}

impl Dev {
    fn command(data: &Path, port: u16) -> Command {
        Self::command_for(1, data, port)
    }

    fn command_for(node_count: u16, data: &Path, port: u16) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["dev", "--nodes", &node_count.to_string(), "--port", &port.to_string(), "--data"]).arg(data);
        command.env("RUST_BACKTRACE", "1").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Starts `quorate dev`, waits until it prints how to stop it, and returns its output.
    fn started(data: &Path, port: u16) -> (Self, String) {
        Self::started_by(Self::command(data, port))
    }

    fn started_by(mut command: Command) -> (Self, String) {
        let mut child = command.spawn().expect("the program starts");
        let printed = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut dev = Self { child, printed };
        let mut said = String::new();
        while !said.contains("Ctrl-C stops the cluster.") {
            assert!(dev.printed.read_line(&mut said).expect("text") > 0, "it ended: {said}{}", dev.complaints());
        }
        (dev, said)
    }

    fn complaints(&mut self) -> String {
        let mut text = String::new();
        self.child.stderr.take().expect("nobody took it").read_to_string(&mut text).expect("text");
        text
    }

    /// Presses Ctrl-C, and returns everything that was printed to stderr since the start.
    fn stop(mut self) -> String {
        let pid = Pid::from_raw(self.child.id().cast_signed()).expect("a process has a number");
        kill_process(pid, Signal::INT).expect("it runs");
        let complaints = self.complaints();
        let status = self.child.wait().expect("it is our child");
        assert!(status.success(), "{status}: {complaints}");
        complaints
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // If the test passed, the process has already exited. Its nodes exit with it.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The first of four consecutive free ports that no other test uses. They are below the ephemeral range.
fn port() -> u16 {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let own = 4_000 + 8 * (std::process::id() % 1_000) as u16;
    let is_free = |port: &u16| (0..4).all(|at| TcpStream::connect(("127.0.0.1", port + at)).is_err());
    let mut ports = std::iter::repeat_with(|| own + 4 * TAKEN.fetch_add(1, Ordering::Relaxed));
    ports.find(is_free).expect("it looks until some are free")
}

/// Asserts that `quorate dev` fails to start, and returns its error output.
fn refused(data: &Path, port: u16) -> String {
    let Output { status, stderr, .. } = Dev::command(data, port).output().expect("the program starts");
    let said = String::from_utf8_lossy(&stderr).into_owned();
    assert!(status.code() == Some(1) && !said.contains("panicked"), "{status}: {said}");
    said
}

fn run(port: u16, words: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let asked = command.args(words).args(["--endpoints", &format!("127.0.0.1:{port}")]).output();
    asked.expect("the program starts")
}

fn quorate(port: u16, words: &[&str]) -> String {
    let Output { status, stdout, stderr } = run(port, words);
    assert!(status.success(), "{words:?}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).expect("text")
}

#[test]
fn dev_keeps_its_data_and_says_why_it_cannot_start() {
    let folder = crate::cluster::folder_for_nodes();
    let (data, port) = (folder.path().join("data"), port());
    let (dev, said) = Dev::started(&data, port);
    for part in [format!("http://127.0.0.1:{port}  (alone)"), data.display().to_string(), "quorate put".to_owned()] {
        assert!(said.contains(&part), "{part} is missing: {said}");
    }
    quorate(port, &["put", "greeting", "hello"]);
    let config = || std::fs::read_to_string(data.join("node1/quorate.toml")).expect("it was written");
    let before = config();
    let taken = refused(&folder.path().join("other"), port);
    assert!(taken.contains(&format!("port {port} cannot be used")) && taken.contains("--port"), "{taken}");
    assert_eq!(dev.stop(), "", "a stop is no news");

    let moved = refused(&data, port + 2);
    assert!(moved.contains(&format!("--nodes 1 --port {port}")), "{moved}");
    let (dev, _) = Dev::started(&data, port);
    assert_eq!(config(), before, "nodes that joined have its key of gossip too");
    assert_eq!(quorate(port, &["get", "greeting"]), "greeting\nhello\n");
    dev.stop();
}

/// As in `quorate dev | head`.
#[test]
fn dev_keeps_running_when_its_output_is_closed() {
    let folder = crate::cluster::folder_for_nodes();
    let port = port();
    let mut child = Dev::command(&folder.path().join("data"), port).spawn().expect("the program starts");
    drop((child.stdout.take(), child.stderr.take()));
    let put = || run(port, &["put", "greeting", "hello"]).status.success().then_some(());
    until("it serves", put);
    let pid = Pid::from_raw(child.id().cast_signed()).expect("a process has a number");
    kill_process(pid, Signal::INT).expect("it runs");
    assert!(child.wait().expect("it is our child").success());
}

/// `quorate dev` must not wait a second time for the output of a node that has exited.
#[test]
fn dev_ends_with_the_reason_when_a_node_cannot_start() {
    let folder = crate::cluster::folder_for_nodes();
    let (data, port) = (folder.path().join("data"), port());
    Dev::started(&data, port).0.stop();
    let identity = data.join("node1/log/identity");
    std::fs::write(&identity, "nonsense").expect("it is there");
    let said = refused(&data, port);
    assert!(said.contains("identity file") && said.contains("node1 cannot start"), "{said}");
}

#[test]
fn a_watch_goes_on_when_its_node_was_killed() {
    let folder = crate::cluster::folder_for_nodes();
    let (data, port) = (folder.path().join("data"), port());
    let (dev, said) = Dev::started(&data, port);
    let endpoint = format!("127.0.0.1:{port}");
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(["watch", "key", "--rev", "1", "--endpoints", &endpoint]).stdout(Stdio::piped());
    let mut watch = command.spawn().expect("the program starts");
    let mut seen = BufReader::new(watch.stdout.take().expect("it is piped")).lines();
    let mut next = || [(); 3].map(|()| seen.next().expect("no end").expect("text"));
    quorate(port, &["put", "key", "1"]);
    assert_eq!(next(), ["PUT", "key", "1"]);

    let node = said.lines().find_map(|line| line.trim().strip_prefix("kill -9 ")?.split(' ').next()?.parse().ok());
    kill_process(node.and_then(Pid::from_raw).expect("it says whom to kill"), Signal::KILL).expect("it runs");
    let put =
        || Command::new(env!("CARGO_BIN_EXE_quorate")).args(["put", "key", "2", "--endpoints", &endpoint]).output();
    until("the node is back", || put().expect("the program starts").status.success().then_some(()));
    assert_eq!(next(), ["PUT", "key", "2"]);
    watch.kill().expect("it runs");
    watch.wait().expect("it is our child");
    dev.stop();
}

#[test]
fn dev_keeps_healthy_nodes_running_when_one_ends_for_good() {
    let folder = crate::cluster::folder_for_nodes();
    let is_free = |port: u16| TcpStream::connect(("127.0.0.1", port)).is_err();
    let has_room = |port: &u16| [0, 1, 20_000, 20_001, 30_000, 30_001].iter().all(|step| is_free(port + step));
    // So low that the third node's ports, 30,000 higher, are not among those of outgoing connections.
    let port = (1_100 + 2 * (std::process::id() % 400) as u16..2_300).step_by(2).find(has_room).expect("some are free");
    let data = folder.path().join("data");
    let (mut dev, said) = Dev::started_by(Dev::command_for(3, &data, port));
    std::fs::write(data.join("node3/log/identity"), "nonsense").expect("it is there");
    let node = said.lines().find_map(|line| line.trim().strip_prefix("kill -9 ")?.split(' ').next()?.parse().ok());
    kill_process(node.and_then(Pid::from_raw).expect("it says whom to kill"), Signal::KILL).expect("it runs");
    let deaths = (&mut dev.printed).lines().map_while(Result::ok).filter(|line| line.contains("node3 died"));
    assert_eq!(deaths.take(7).count(), 7, "a node that is alone is given up before that");
    until("the other nodes serve", || run(port, &["put", "key", "1"]).status.success().then_some(()));
    dev.stop();
}
