//! Where the frontend takes a request that its first keyspace does not carry out.

use std::sync::Arc;

use bytes::Bytes;
use quorate_control::swami::Replication;
use quorate_frontend::auth::Auth;
use quorate_frontend::{Call, Cluster, Error, Frontend, Limits, NodeParts, Request};
use quorate_kv::{Command, Put, Range, Span};
use quorate_node::config::AuthConfig;
use quorate_node::keyspace::{Keyspace, KeyspaceRequest, Refusal};
use quorate_node::mounts::{LocalBackend, Mount};

use crate::support::{PATIENCE, store};

fn frontend(keyspace: Keyspace, node: NodeParts) -> Frontend {
    let cluster = Cluster { name: "test".to_owned(), keyed: false, id: 9, member_id: 7, members: Vec::new() };
    Frontend::new(keyspace, cluster, Limits::default(), Arc::default(), node)
}

/// The loop of a node that is a member of nothing.
fn spare() -> Keyspace {
    let (keyspace, mut end) = Keyspace::new(store::start(1, PATIENCE).published(), 8, PATIENCE);
    tokio::spawn(async move {
        while let Some(request) = end.incoming.recv().await {
            match request {
                KeyspaceRequest::System(_, answer) => drop(answer.send(Err(Refusal::NotMember))),
                KeyspaceRequest::Read(_, answer) => drop(answer.send(Err(Refusal::NotMember))),
                _ => {}
            }
        }
    });
    keyspace
}

/// Another member's answer would confirm a change of users that this node has not read.
#[tokio::test]
async fn a_failed_refresh_of_the_users_is_not_forwarded() {
    let data = tempfile::tempdir().expect("a temporary folder");
    let auth = Arc::new(Auth::new(&AuthConfig::default(), data.path()).expect("the defaults are valid"));
    let frontend = frontend(spare(), NodeParts { auth, ..NodeParts::default() });
    // Only forwarding compares the keyspace of a request with the one that its sender expects.
    let call = Call { forwarded_for: Some(5), ..Call::of_node() };
    assert_eq!(frontend.gate.answer(&call, Request::Leases).await.err(), Some(Error::KeysMoved));
    assert_eq!(frontend.gate.answer(&call, Request::RefreshUsers).await.err(), Some(Error::NoLeader));
}

#[tokio::test]
async fn a_request_follows_moved_keys_into_the_default_keyspace() {
    let (default, former) = (store::start(1, PATIENCE), store::start(1, PATIENCE));
    let frontend = frontend(default.clone(), NodeParts::default());
    let prefix = Bytes::from_static(b"/moved/");
    let ceded = former.propose(Command::Mount { prefix: prefix.clone(), keyspace: 2 }).await.expect("an answer");
    ceded.outcome.expect("the keys are elsewhere now");
    let mount = Mount {
        number: 1,
        name: "former".to_owned(),
        prefix,
        replication: Replication::Chain,
        shard: None,
        is_open: true,
        backend: Some(LocalBackend::Store(former)),
        metrics: Default::default(),
        slept_at: None,
    };
    let store = frontend.stores.for_mount(&mount).expect("its loop runs");
    let key = Bytes::from_static(b"/moved/key");
    let spans = [Span::Key(key.clone())];

    frontend.stores.propose(&store, Command::Put(Put::new(key, "value"))).await.expect("the write follows");
    let followed = frontend.stores.view(&store, &spans).await.expect("the read follows");
    for view in [default.peek().await.expect("a view"), followed] {
        assert_eq!(view.range(&Range::of(spans[0].clone())).expect("the newest revision").count, 1);
    }
}
