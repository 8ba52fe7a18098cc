//! A debug bundle: what all nodes know about themselves, as one `.tar.gz` without secrets or values.
//!
//! The node that is asked writes the archive while the others answer, so it holds the files of only a few nodes at a time. Nothing here
//! needs a leader or a majority. A file that cannot be had does not fail the bundle: the last file, the manifest, names it.
//!
//! Nothing is searched for secrets afterwards. Each file is made from what cannot hold any:
//!
//! | file | why it has no secret and no value |
//! |------|-----------------------------------|
//! | configuration | `node/config/shareable` lists the settings that are shown |
//! | log | `logging/recent` lists the modules whose causes are kept |
//! | flight recorders, metrics | they are numbers, with the names of keyspaces and calls |
//! | events of nodes, and the answers of `/v1` | they are about the cluster, and name no keys; failures lose their causes |
//! | events of proxies and JLB | only the listed kinds keep their reasons |

mod archive;
mod node;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::Response;
use quorate_etcd::errors::OrStatus as _;
use quorate_events::{Event, Filter, Journal};
use quorate_frontend::{AnswerSender, Answers, Frontend, Unanswered, offload};
use quorate_logging::{LEFT_OUT, may_quote_a_panic, without_cause};
use quorate_model::NodeId;
use quorate_runtime::clock;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::body::Body;

use crate::download;
use crate::pages::to_json;
use crate::refusal::{Code, Refused};
use crate::service::Services;
use crate::survey::ask;
use archive::Archive;
pub(super) use node::Part;

/// The name of the last file of a bundle, which has a [`Manifest`].
pub const MANIFEST: &str = "manifest.json";
/// How long each file may take.
const FILE_MAX: Duration = Duration::from_secs(5);
const NODES_AT_ONCE: usize = 8;
/// How the kinds of proxies' and JLB's events begin whose reasons quote no setting.
const PLAIN_KINDS: [&str; 2] = ["target.ejected", "jlb."];
/// How many bundles a node makes at once.
static BUNDLES: Semaphore = Semaphore::const_new(2);

/// What a bundle is of, and what it lacks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// The name of the cluster.
    pub cluster: String,
    /// The node that made the bundle. The files outside the folders of nodes are its view.
    pub asked: u32,
    /// When it began, in milliseconds since 1970.
    pub time_ms: u64,
    /// The nodes of which the bundle has files.
    pub nodes: Vec<u32>,
    /// What could not be had.
    pub missing: Vec<Missing>,
}

/// A file or a folder that a bundle lacks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Missing {
    /// Its path within the bundle.
    pub path: String,
    /// Why it is missing, for people.
    pub reason: String,
}

/// Gives the answer of `/v1` at a path, whatever its sender may see.
pub(super) type Get = for<'s> fn(&'s Services, &'static str) -> BoxFuture<'s, Result<String, Refused>>;

/// A path within the bundle, and the text there.
type File = (String, String);

/// The files of the cluster, or of one node.
#[derive(Default)]
struct Collected {
    files: Vec<File>,
    missing: Vec<Missing>,
}

/// The name of a bundle that begins at this time, and of the folder in it.
#[must_use]
pub fn bundle_name(time_ms: u64) -> String {
    format!("quorate-debug-{}", quorate_sigv4::timestamp(time_ms / 1_000))
}

/// Answers with the bundle.
pub(super) fn respond(services: &Services, get: Get) -> Result<Response<Body>, Refused> {
    let busy = |_| Refused(Code::TooManyRequests, "this node is making other bundles: try again soon".into());
    let permit = BUNDLES.try_acquire().map_err(busy)?;
    let time_ms = clock::wall_ms();
    let folder = bundle_name(time_ms);
    let name = format!("{folder}.tar.gz");
    let services = services.clone();
    let pieces = Answers::of(|sender| async move {
        let _permit = permit;
        write(&services, get, Archive::new(folder, time_ms / 1_000), time_ms, &sender).await
    });
    Ok(download::response("application/gzip", &name, pieces))
}

async fn write(
    services: &Services,
    get: Get,
    mut archive: Archive,
    time_ms: u64,
    sender: &AnswerSender<Bytes, Status>,
) -> Result<(), Status> {
    let frontend = services.frontend();
    let (cluster, me) = (frontend.cluster.name.clone(), frontend.cluster.me());
    let mut manifest = Manifest { cluster, asked: me.0, time_ms, nodes: Vec::new(), missing: Vec::new() };
    let mut collecting: Vec<BoxFuture<'_, _>> = vec![of_cluster(services, get).map(|files| (None, files)).boxed()];
    for node in std::iter::once(me).chain(frontend.topology.other_nodes()) {
        collecting.push(of_node(services, node).map(move |files| (Some(node.0), files)).boxed());
    }
    // Each group is complete before it is sent. Otherwise a slow client would use up the time of the nodes that are being asked.
    let mut groups = stream::iter(collecting).chunks(NODES_AT_ONCE);
    while let Some(group) = groups.next().await {
        for (node, Collected { files, missing }) in join_all(group).await {
            manifest.nodes.extend(node.filter(|_| !files.is_empty()));
            manifest.missing.extend(missing);
            archive = offload(move || archive.add(&files).map(|()| archive)).await.or_status()??;
            download::send(sender, archive.take()).await?;
        }
    }
    manifest.nodes.sort_unstable();
    archive.add(&[(MANIFEST.to_owned(), format!("{:#}\n", serde_json::json!(manifest)))])?;
    download::send(sender, archive.finish()?).await
}

async fn of_cluster(services: &Services, get: Get) -> Collected {
    let sources = [
        ("events.jsonl", events(services.frontend()).boxed()),
        ("status.json", get(services, "/v1/status")),
        ("round-trips.json", get(services, "/v1/status/round-trips")),
        ("figures.json", get(services, "/v1/figures")),
        ("keyspaces.json", get(services, "/v1/status/keyspaces")),
        ("settings.json", get(services, "/v1/settings")),
        ("backups.json", get(services, "/v1/backups/schedules")),
    ];
    let (paths, texts): (Vec<_>, Vec<_>) =
        sources.into_iter().map(|(path, text)| (path, timeout(FILE_MAX, text))).unzip();
    let mut collected = Collected::default();
    for (path, outcome) in paths.into_iter().map(str::to_owned).zip(join_all(texts).await) {
        match outcome {
            Ok(Ok(text)) => collected.files.push((path, text)),
            Ok(Err(Refused(_, reason))) => collected.missing.push(Missing { path, reason }),
            Err(_) => collected.missing.push(Missing { path, reason: Unanswered::Late(FILE_MAX).to_string() }),
        }
    }
    collected
}

/// The events of all nodes, oldest first.
async fn events(frontend: &Frontend) -> Result<String, Refused> {
    let journal = Journal::of_process().ok_or_else(|| Refused::not_found("this node keeps no events"))?;
    frontend.journals.refresh(Instant::now()).await;
    let lines = move || {
        let events = journal.newest(&Filter::default(), usize::MAX).events;
        events.iter().map(|event| to_json(&shareable(event)) + "\n").collect()
    };
    Ok(offload(lines).await?)
}

/// The reason that a daemon gives may quote the settings of a service, which are the value of a key.
fn shareable(event: &Event) -> Event {
    let quotes_nothing = event.source.is_none() || PLAIN_KINDS.iter().any(|kind| event.kind.starts_with(kind));
    let reason = event.reason.as_deref().map(|reason| {
        if !quotes_nothing {
            LEFT_OUT.to_owned()
        } else if may_quote_a_panic(&event.kind) {
            without_cause(reason)
        } else {
            reason.to_owned()
        }
    });
    Event { reason, ..event.clone() }
}

/// Each part is a question of its own, so that a loop that is stuck takes only its own files out of the bundle.
async fn of_node(services: &Services, node: NodeId) -> Collected {
    let folder = format!("node-{}/", node.0);
    let outcomes = join_all(Part::ALL.map(|part| ask(services, node, part, FILE_MAX))).await;
    let mut collected = Collected::default();
    for (part, outcome) in Part::ALL.into_iter().zip(outcomes) {
        match outcome {
            Ok(files) => {
                collected.files.extend(files.into_iter().map(|(path, text)| (format!("{folder}{path}"), text)));
            }
            Err(why) => {
                collected.missing.push(Missing { path: format!("{folder}{}", part.path()), reason: why.to_string() });
            }
        }
    }
    if collected.files.is_empty() {
        collected.missing.truncate(1);
        collected.missing.iter_mut().for_each(|missing| missing.path.clone_from(&folder));
    }
    collected
}

#[cfg(test)]
mod tests {
    use quorate_events::Kind;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_failure_loses_the_text_of_its_panic() {
        let kept = |kind: Kind| {
            let event = json!({
                "time": "", "by": 1, "number": 1, "severity": "error", "kind": kind.name(), "message": "", "reason": "it broke: text",
            });
            shareable(&serde_json::from_value(event).expect("it is an event")).reason.expect("it keeps a reason")
        };
        assert_eq!([Kind::NodeFailed, Kind::KeyspaceFailed].map(kept), ["it broke: (left out)"; 2]);
        assert_eq!(kept(Kind::BackupFailed), "it broke: text");
    }
}
