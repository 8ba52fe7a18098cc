//! A node that is to found a cluster alone has no other node to ask whether it has run before. It may be a member that lost its folder, and
//! whose configuration lists only itself. The other members keep dialing such a node, so it listens for them before it founds anything.

use std::time::Duration;

use anyhow::bail;
use bytes::BytesMut;
use quorate_runtime::net::{ALPN, Hello, take_frame};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::config::Config;

/// Nodes dial a member that is down at least once a second.
const LISTEN_FOR: Duration = Duration::from_millis(1_200);
/// A node sends its hello as soon as it has connected.
const HELLO_TIMEOUT: Duration = Duration::from_millis(200);
const HELLO_BYTES_MAX: usize = 64 << 10;

/// Listens for nodes of its cluster, if this node was started with `--found`, an empty folder and no other member. The name of
/// that cluster passes `is_ours`.
///
/// # Errors
/// When such a node dials this one.
pub async fn listen_before_founding(
    config: &Config,
    peers: &TcpListener,
    is_ours: &dyn Fn(&str) -> bool,
) -> anyhow::Result<()> {
    if config.members.len() > 1 || super::is_in_use(&config.data) {
        return Ok(());
    }
    let listening = async {
        while let Ok((stream, _)) = peers.accept().await {
            if let Ok(Some(dialer)) = timeout(HELLO_TIMEOUT, dialing_node(config, stream, is_ours)).await {
                bail!(
                    "{dialer} counts this node as a member of its cluster, so --found would begin a second cluster under the same name. \
                     List all members in the configuration; if this node's folder was lost, start it without --found. \
                     With etcd's flags, list all members in --initial-cluster"
                );
            }
        }
        Ok(())
    };
    timeout(LISTEN_FOR, listening).await.unwrap_or(Ok(()))
}

/// Describes the dialer, if it is a node that looks for this one.
async fn dialing_node(config: &Config, mut stream: TcpStream, is_ours: &dyn Fn(&str) -> bool) -> Option<String> {
    let is_tls = quorate_tls::starts_with_tls(&stream).await.ok()?;
    let mut buffer = BytesMut::new();
    while stream.read_buf(&mut buffer).await.ok()? > 0 {
        // This node may have lost the CA with its folder, so it cannot read a hello behind TLS. The protocol's name is in plain text.
        if is_tls && buffer.windows(ALPN.len()).any(|bytes| bytes == ALPN) {
            return Some(format!("a node with TLS at {}", stream.peer_addr().ok()?.ip()));
        }
        if let Some((_, payload)) = take_frame(&mut buffer, HELLO_BYTES_MAX).ok()? {
            let hello = Hello::read(payload).ok()?;
            let is_meant = is_ours(&hello.cluster) && hello.to == config.node_id();
            return is_meant.then(|| format!("node {}", hello.node.0));
        }
    }
    None
}
