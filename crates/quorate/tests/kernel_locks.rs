//! Locks on real nodes, through the command line and the client library. Needs processes and ports.

use std::io::Read;
use std::process::{Child, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use quorate_client::{AcquireError, Client, Loss, WhenCutOff};

use crate::cluster::{Cluster, PATIENCE, program, quorate, run, until};

fn client(cluster: &Cluster) -> Client {
    Client::new(cluster.nodes[0].settings.members.iter().map(|(client, _)| client.clone()))
}

/// A command that runs under a lock for as long as the test likes. It has begun: a client whose lock is broken before it hears of the
/// grant asks for the lock again.
fn holding(cluster: &Cluster, name: &str) -> Child {
    let mut command =
        program(&cluster.nodes[1], &["lock", name, "--reason", "a test", "--", "sh", "-c", "echo; exec cat"]);
    let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program starts");
    holder.stdout.as_mut().expect("it is piped").read_exact(&mut [0]).expect("the command begins");
    holder
}

#[tokio::test]
async fn a_command_runs_under_a_lock_and_writes_nothing_late() {
    let cluster = Cluster::started("locked", 3, "").await;
    let [first, second, third] = &cluster.nodes[..] else { panic!("three nodes") };
    let fence = quorate(first, &["lock", "jobs/a", "--", "sh", "-c", "echo $QUORATE_FENCE"]);
    let (succeeds, said) = run(second, &["put", "report", "late", "--fence", fence.trim()]);
    assert!(!succeeds && said.contains("the lock is lost"), "{said}");

    let mut holder = holding(&cluster, "jobs/a");
    let held = until("somebody has it", || {
        Some(quorate(third, &["lock", "show", "jobs/a"])).filter(|said| said.contains("held"))
    });
    assert!(held.contains("(a test)"), "{held}");
    let (succeeds, said) = run(first, &["lock", "jobs/a", "--wait", "0s", "--", "true"]);
    assert!(!succeeds && said.contains("is not free") && said.contains("a test"), "{said}");
    drop(holder.stdin.take());
    assert!(holder.wait().expect("it ends").success());
    let inner = "quorate put report done --fence $QUORATE_FENCE";
    let path = format!(
        "PATH={}:$PATH",
        std::path::Path::new(env!("CARGO_BIN_EXE_quorate")).parent().expect("a folder").display()
    );
    quorate(first, &["lock", "jobs/a", "--", "sh", "-c", &format!("{path}; {inner}")]);
    assert_eq!(quorate(second, &["get", "report"]).lines().nth(1), Some("done"));
    let status = program(first, &["lock", "jobs/a", "--", "sh", "-c", "exit 7"]).status().expect("the program starts");
    assert_eq!(status.code(), Some(7));
    // The command ends before the holder has noticed that its lock was broken.
    let breaks = format!("{path}; quorate lock break jobs/a --reason 'a mistake'");
    let (succeeds, said) = run(first, &["lock", "jobs/a", "--", "sh", "-c", &breaks]);
    assert!(!succeeds && said.contains("the lock is lost"), "{said}");

    let mut holder = holding(&cluster, "jobs/a");
    until("it can be broken", || run(first, &["lock", "break", "jobs/a", "--reason", "a fire"]).0.then_some(()));
    let ended = until("its command is stopped", || holder.try_wait().expect("it is ours"));
    assert!(!ended.success());
    assert!(quorate(second, &["lock", "list", "jobs/"]).is_empty());
    assert!(quorate(second, &["lock", "show", "jobs/a"]).contains("a fire"));
}

#[tokio::test]
async fn clients_hold_a_lock_in_turns_and_a_deadlock_is_refused() {
    let cluster = Cluster::started("turns", 3, "").await;
    let client = client(&cluster);
    let a = client.lock("a").acquire().await.expect("it is free");
    let b = client.lock("b").acquire().await.expect("it is free");
    let held = client.lock("a").wait(Duration::ZERO).acquire().await.expect_err("it is held");
    assert!(matches!(&held, AcquireError::Held { by, .. } if by.len() == 1), "{held}");
    let waiting = tokio::spawn(client.lock("b").within(a.lease()).acquire());
    let is_waiting = async {
        while !quorate(&cluster.nodes[2], &["lock", "show", "b"]).contains("waits") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, is_waiting).await.expect("it waits for the other lock");
    // The holder of `b` would wait for the holder of `a`, which waits for `b`.
    let ring = client.lock("a").within(b.lease()).acquire().await.expect_err("it is a ring");
    assert!(matches!(&ring, AcquireError::Refused(why) if why.contains("deadlock")), "{ring}");
    let (fence, age) = (b.fence().expect("it is held"), b.staleness().expect("it is held"));
    assert!(age < PATIENCE && !b.until_others().is_zero());
    b.unlock().await;
    let next = waiting.await.expect("no panic").expect("it is free now");
    assert!(next.fence() > Some(fence), "fences grow");
    a.unlock().await;
    next.unlock().await;

    let shared = || client.lock("s").shared();
    let (one, two) = (shared().acquire().await.expect("it is free"), shared().acquire().await.expect("it is shared"));
    let alone = client.lock("s").wait(Duration::ZERO).acquire().await;
    assert!(matches!(alone, Err(AcquireError::Held { .. })), "{alone:?}");
    drop((one, two));
    client.lock("s").acquire().await.expect("all have gone").unlock().await;
    client.settled().await;
}

#[tokio::test]
async fn a_holder_notices_that_it_is_cut_off_and_a_blocking_lock_outlives_its_holder() {
    let mut cluster = Cluster::started("cut-off", 1, "").await;
    let client = client(&cluster);
    let blocks = client.lock("block").duration(Duration::from_secs(1)).when_cut_off(WhenCutOff::Block);
    let block = blocks.acquire().await.expect("it is free");
    let lock = client.lock("l").duration(Duration::from_secs(2)).acquire().await.expect("it is free");
    let (fails, failed) = mpsc::channel();
    lock.on_failure(move |loss| fails.send(loss).expect("the test listens"));
    cluster.nodes[0].kill();
    let loss = tokio::task::spawn_blocking(move || failed.recv_timeout(PATIENCE)).await.expect("no panic");
    assert_eq!(loss, Ok(Loss::Unreachable));
    assert!(lock.remaining().is_zero() && lock.fence().is_none());
    cluster.nodes[0].start();
    cluster.nodes[0].serves().await;
    client.lock("l").acquire().await.expect("it ran out").unlock().await;
    assert!(!block.remaining().is_zero());
    let taken = client.lock("block").wait(Duration::from_secs(3)).acquire().await;
    assert!(matches!(taken, Err(AcquireError::Held { .. })), "{taken:?}");
    block.unlock().await;
    client.lock("block").acquire().await.expect("it was given back").unlock().await;
}
