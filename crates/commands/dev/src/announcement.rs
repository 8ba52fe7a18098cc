//! What `quorate dev` prints when its cluster is ready.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_command_line::mention;

use super::Home;
use super::certificates::DevCertificates;
use super::node::Node;
use super::settings;

/// Prints where the cluster is. `places` is the place of each node in the chain, if the cluster tells.
pub(super) fn announce(nodes: &[Node], places: Option<&BTreeMap<u32, &'static str>>, home: &Home, took: Duration) {
    let scheme = if home.tls.is_some() { "https" } else { "http" };
    let count = if nodes.len() == 1 { "1 node".to_owned() } else { format!("{} nodes", nodes.len()) };
    mention!("\nQuorate is ready: {count} in {:.1} s\n", took.as_secs_f64());
    for Node { member, .. } in nodes {
        let place = match places.map(|places| places.get(&member.id)) {
            Some(Some(place)) => place,
            Some(None) => "removed: no node of this cluster any more",
            None => "place unknown; if authentication is on, commands need --user",
        };
        mention!("  {}  {scheme}://{}  ({place})", member.name(), member.client);
    }
    let kept = if home.is_ephemeral { "deleted at the end" } else { "kept" };
    mention!("\n  data: {} ({kept})", home.data.display());
    mention!("  console: {scheme}://{}/console/", nodes[0].member.client);
    for setting in settings::summary(&home.workflows) {
        mention!("  workflows: {setting}");
    }
}

/// Prints what to try.
pub(super) fn suggest(nodes: &[Node], home: &Home) {
    let (scheme, prefix, curl) = match home.tls {
        Some(_) => {
            ("https", "https://", r#"curl --cacert "$ETCDCTL_CACERT" --cert "$ETCDCTL_CERT" --key "$ETCDCTL_KEY""#)
        }
        None => ("http", "", "curl"),
    };
    let endpoints: Vec<_> = nodes.iter().map(|node| format!("{prefix}{}", node.member.client)).collect();
    let endpoints = endpoints.join(",");
    let last = nodes.last().expect("a cluster has at least one node");
    mention!("\nTry, in another terminal:");
    if let Some(folder) = folder_not_on_path() {
        mention!("  export PATH=$PATH:{}", folder.display());
    }
    for export in home.tls.iter().flat_map(DevCertificates::exports) {
        mention!("  {export}");
    }
    mention!(
        "  export QUORATE_ENDPOINTS={endpoints}
  export ETCDCTL_ENDPOINTS=$QUORATE_ENDPOINTS
  quorate put greeting hello           or  etcdctl put greeting hello
  quorate get greeting                 or  etcdctl get greeting
  quorate watch greeting               prints each change until Ctrl-C
  quorate lock jobs -- sleep 5         runs it while a lock is held; quorate lock list
  quorate status                       who is head, who is tail, how far
  quorate node list                    who is there, as one node knows
  quorate chain show                   who is in the chain, how far each is, what is left of its lease
  {curl} -s {scheme}://{first}/health
  kill -9 {pid}                        {name} dies and comes back; nothing acknowledged is lost
  quorate fault --help                 kill, pause, slow down and cut off nodes

Workflows, with boto3 or the AWS CLI:
  export AWS_ENDPOINT_URL_SFN={scheme}://{first} AWS_DISABLE_HOST_PREFIX_INJECTION=true
  export AWS_ACCESS_KEY_ID=dev AWS_SECRET_ACCESS_KEY=dev AWS_DEFAULT_REGION=us-east-1
  aws stepfunctions list-state-machines    or  quorate workflow --help

Ctrl-C stops the cluster.",
        first = nodes[0].member.client,
        name = last.member.name(),
        pid = last.child.id().unwrap_or_default(),
    );
}

/// The folder of this program, if a shell would not find `quorate` on its path.
pub(super) fn folder_not_on_path() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_found = std::env::split_paths(&path).any(|folder| folder.join("quorate").is_file());
    let program = std::env::current_exe().ok().filter(|program| !is_found && program.ends_with("quorate"))?;
    program.parent().map(Path::to_path_buf)
}
