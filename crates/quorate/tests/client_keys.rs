//! Keys, transactions, watches and leases of the client library, and what goes on when a node is killed.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use quorate_client::{Change, Client, Comparison, Condition, Done, Entry, Error, Loss, Operation, Watch};
use quorate_etcd_messages::etcdserverpb as pb;

use crate::cluster::{Cluster, program, quorate};
use crate::support::{PATIENCE, fill, soon, start};

fn keys(entries: &[Entry]) -> Vec<String> {
    entries.iter().map(|entry| String::from_utf8_lossy(&entry.key).into_owned()).collect()
}

/// The next change, as `key=value` or `-key`.
async fn next(watch: &mut Watch) -> String {
    match soon(watch.next()).await.expect("a change") {
        Change::Put(entry) => format!("{}={}", entry.key.escape_ascii(), entry.value.escape_ascii()),
        Change::Deleted { key, .. } => format!("-{}", key.escape_ascii()),
    }
}

#[tokio::test]
async fn a_key_is_written_only_at_the_revision_that_was_read() {
    let server = start().await;
    let client = Client::new([server.address.to_string()]);
    let key = b"50% \xff?";
    let created = client.compare_and_set(key, b"\xfe", 0).await.expect("an answer").expect("it is new");
    assert_eq!(client.compare_and_set(key, "again", 0).await, Ok(None));
    let entry = client.entry(key).await.expect("an answer").expect("it exists");
    assert_eq!(
        (&entry.key[..], &entry.value[..], entry.revision, entry.lease),
        (&key[..], &b"\xfe"[..], created, None)
    );

    let written = client.put(key, "").await.expect("an answer");
    assert_eq!(client.compare_and_set(key, "late", created).await, Ok(None));
    assert_eq!(client.compare_and_set(key, "new", written).await, Ok(Some(written + 1)));
    let entry = client.entry(key).await.expect("an answer").expect("it exists");
    assert_eq!((entry.created, entry.version), (created, 3));
    assert_eq!((client.delete(key).await, client.delete(key).await), (Ok(true), Ok(false)));
    assert_eq!(client.entry(key).await, Ok(None));
    assert!(matches!(client.put("", "x").await, Err(Error::Refused { status: 400, .. })));
}

#[tokio::test]
async fn prefixes_are_read_whole_and_ranges_up_to_their_limit() {
    let server = start().await;
    let client = Client::new([server.address.to_string()]);
    fill(server.kv(), "many/", 1_100, 1).await;
    for key in ["a", "b", "c", "d"] {
        server.put(key, "").await;
    }
    let last = client.put("many0", "after the prefix").await.expect("an answer");
    let listing = client.entries("many/").await.expect("an answer");
    assert_eq!((listing.entries.len(), listing.revision, listing.has_more), (1_100, last, false));

    for (range, limit, found, has_more) in [("b".."d", 9, "b c", false), ("".."d", 2, "a b", true)] {
        let listing = client.range(range, limit).await.expect("an answer");
        assert_eq!((keys(&listing.entries).join(" "), listing.has_more), (found.to_owned(), has_more));
    }
    assert!(matches!(client.range("a".."", 9).await, Err(Error::Refused { status: 400, .. })));
    assert_eq!(client.delete_prefix("many/").await, Ok(1_100));
    assert_eq!(client.delete_prefix("many/").await, Ok(0));
}

#[tokio::test]
async fn a_transaction_does_one_of_its_branches() {
    let server = start().await;
    let client = Client::new([server.address.to_string()]);
    let first = client.put("seat", "free").await.expect("an answer");
    server.put("waiting/1", "").await;
    let booking = client
        .transaction()
        .when(Condition::value("seat", Comparison::Equal, "free"))
        .when(Condition::revision("seat", Comparison::Less, first + 1))
        .when(Condition::created("seat", Comparison::NotEqual, 0))
        .when(Condition::version("seat", Comparison::Greater, 0))
        .then(Operation::put("seat", "ada"))
        .then(Operation::delete_prefix("waiting/"))
        .then(Operation::delete("nothing"))
        .otherwise(Operation::get("seat"))
        .otherwise(Operation::get_prefix("waiting/"));
    let booked = booking.clone().commit().await.expect("an answer");
    assert_eq!((booked.succeeded, booked.answers), (true, vec![Done::Put, Done::Deleted(1), Done::Deleted(0)]));

    let seat = client.entry("seat").await.expect("an answer").expect("it exists");
    assert_eq!(seat.revision, booked.revision);
    let late = booking.commit().await.expect("an answer");
    assert_eq!((late.succeeded, late.answers), (false, vec![Done::Found(vec![seat]), Done::Found(Vec::new())]));
    let twice = client.transaction().then(Operation::put("a", "1")).then(Operation::put("a", "2"));
    assert!(matches!(twice.commit().await, Err(Error::Refused { status: 400, .. })));
}

#[tokio::test]
async fn a_watch_begins_after_its_revision_unless_that_is_compacted() {
    let server = start().await;
    let client = Client::new([server.address.to_string()]);
    let first = client.put("a", "1").await.expect("an answer");
    server.put("a", "2").await;
    let mut from_now = client.watch("a", None).await.expect("a watch");
    let mut from_then = client.watch_prefix("a", Some(first)).await.expect("a watch");
    server.put("ab", "3").await;
    let revision = server.delete("a").await;
    assert_eq!(next(&mut from_now).await, "-a");
    for change in ["a=2", "ab=3", "-a"] {
        assert_eq!(next(&mut from_then).await, change);
    }

    server.kv().compact(pb::CompactionRequest { revision, physical: false }).await.expect("an answer");
    assert!(matches!(client.watch("a", Some(first)).await, Err(Error::Compacted(_))));
}

#[tokio::test]
async fn the_keys_of_a_lease_end_with_it() {
    let server = start().await;
    let client = Client::new([server.address.to_string()]);
    let revoked = client.lease(PATIENCE).await.expect("a lease");
    let dropped = client.lease(PATIENCE).await.expect("a lease");
    revoked.put("a", "").await.expect("an answer");
    client.transaction().then(Operation::put_with_lease("b", "", &dropped)).commit().await.expect("an answer");
    let leases = client.entries("").await.expect("an answer").entries.into_iter().map(|entry| entry.lease);
    assert_eq!(leases.collect::<Vec<_>>(), [Some(revoked.id()), Some(dropped.id())]);
    assert_eq!(revoked.revoke().await, Ok(()));
    drop(dropped);
    soon(client.settled()).await;
    assert_eq!(client.entries("").await.expect("an answer").entries, []);

    let taken = client.lease(Duration::from_secs(6)).await.expect("a lease");
    server.lease().lease_revoke(pb::LeaseRevokeRequest { id: taken.id() }).await.expect("an answer");
    assert_eq!(soon(taken.lost()).await, Loss::Taken);
    assert!(matches!(taken.put("c", "").await, Err(Error::Refused { status: 404, .. })));
    assert_eq!(taken.revoke().await, Ok(()));
}

#[tokio::test]
async fn kernel_keyspaces_that_take_no_operation_ids_are_written_too() {
    let cluster = Cluster::started("no-ids", 1, "").await;
    let node = &cluster.nodes[0];
    let client = Client::new([&node.settings.members[0].0]);
    for (name, flags) in [("gossip", ["--replication", "gossip"]), ("hashed", ["--layout", "hashed"])] {
        let prefix = format!("{name}/");
        quorate(node, &[&["keyspace", "create", name, "--prefix", &prefix, "--nodes", "1"], &flags[..]].concat());
        for key in ["a", "b", "c"] {
            client.put(format!("{prefix}{key}"), "x").await.expect(name);
        }
        assert_eq!(client.entries(&prefix).await.expect(name).entries.len(), 3);
        assert_eq!(client.delete(format!("{prefix}a")).await, Ok(true), "{name}");
        assert_eq!(client.delete_prefix(&prefix).await, Ok(2), "{name}");
    }
}

#[tokio::test]
async fn kernel_watches_and_leases_go_on_when_their_node_is_killed() {
    const TERM: Duration = Duration::from_secs(6);
    let mut cluster = Cluster::started("killed", 3, "").await;
    let endpoints: Vec<_> = cluster.nodes[0].settings.members.iter().map(|member| member.0.clone()).collect();
    let client = Client::new(&endpoints);
    let granted = cluster.nodes[0].lease().lease_grant(pb::LeaseGrantRequest { ttl: 6, id: 0xa }).await;
    granted.expect("a lease");
    let arguments = ["lease", "keep-alive", "a", "--endpoints", &endpoints.join(",")];
    let mut command = program(&cluster.nodes[0], &arguments).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut renewals = BufReader::new(command.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    assert!(renewals.next().is_some());
    let lease = client.lease(TERM).await.expect("a lease");
    let mut watch = client.watch_prefix("k/", None).await.expect("a watch");
    lease.put("k/leased", "1").await.expect("an answer");
    assert_eq!(next(&mut watch).await, "k/leased=1");

    cluster.nodes[0].kill();
    let written = async {
        // Of these attempts only one can succeed, whatever happened to the others.
        while client.compare_and_set("k/later", "2", 0).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    soon(written).await;
    assert_eq!(next(&mut watch).await, "k/later=2");
    // Four renewals take longer than either lease lasts without them.
    let renewed = tokio::task::spawn_blocking(move || renewals.take(4).count());
    assert_eq!(soon(renewed).await.expect("no panic"), 4);
    let _ = command.kill();
    command.wait().expect("it ends");
    assert_eq!(keys(&client.entries("k/").await.expect("an answer").entries), ["k/later", "k/leased"]);

    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    assert_eq!(soon(lease.lost()).await, Loss::Unreachable);
}
