//! Relays: a connection to a node whose link is broken leads through a third node, which only passes bytes on.
//!
//! | from | to | sends |
//! |------|----|-------|
//! | dialer | relay | a hello for [`Lane::Onward`], and after the welcome `ONWARD`, which names the node |
//! | relay | node | a hello for [`Lane::Relayed`], and after the welcome `ONWARD`, which names the dialer |
//! | relay | dialer | `OPENED`, after the node's welcome |
//! | dialer | node | its own hello, and then all that it would send on a direct connection |
//!
//! So every lane, and every protocol on it, takes a relay without knowing of it. With TLS each of the two connections has its own handshake,
//! and the node believes the relay, a node of the cluster, about who the dialer is.

use std::sync::Arc;

use bytes::BytesMut;
use quorate_model::{NodeId, Wire};
use quorate_protocols::mesh::Route;
use quorate_tls::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::hello::{HelloError, ONWARD, OPENED, frame_of, read_first_frame, send_frame};
use super::outgoing::{Opened, greet, open};
use super::requests::move_here;
use super::{Common, Lane, LaneId};

/// How many bytes a relay reads at once, in each direction.
const PASSED_BYTES_MAX: usize = 32 << 10;

/// Opens a connection to `node` through `relay`. It succeeds only if the node itself has answered the relay.
pub(super) async fn open_through<M>(common: &Common<M>, relay: NodeId, node: NodeId) -> Result<Opened, HelloError> {
    let mut opened = open_lane(common, relay, Lane::Onward).await?;
    send_frame(&mut opened.stream, &frame_of(ONWARD, &node)).await?;
    let mut buffer = BytesMut::new();
    match read_first_frame(&mut opened.stream, &mut buffer).await? {
        (OPENED, _) if buffer.is_empty() => Ok(opened),
        _ => Err(HelloError::Silent),
    }
}

async fn open_lane<M>(common: &Common<M>, node: NodeId, lane: Lane) -> Result<Opened, HelloError> {
    let book = &common.address_book;
    let registered = book.address_of(node).ok_or(HelloError::UnknownPeer(node))?;
    let opened = open(common, node, &book.connected(node).unwrap_or(registered)).await?;
    let (stream, _) = greet(common, LaneId { node, shard: 0, lane }, opened.stream).await?;
    Ok(Opened { stream, ..opened })
}

/// Reads `ONWARD`, which names the node at the far end of a relayed connection.
pub(super) async fn read_other_end(stream: &mut Stream, buffer: &mut BytesMut) -> Result<NodeId, HelloError> {
    let (kind, payload) = read_first_frame(stream, buffer).await?;
    NodeId::from_bytes(payload).ok().filter(|_| kind == ONWARD).ok_or(HelloError::Silent)
}

/// Connects `dialer` with the node that it names, until either closes its connection. It runs on the mesh's thread, since a relay is chosen
/// because that thread answers.
pub(super) async fn pass_on<M>(common: Arc<Common<M>>, dialer: NodeId, stream: Stream) -> Result<(), HelloError> {
    let (common, mut stream) = (&*common, move_here(stream).map_err(|_| HelloError::Silent)?);
    let node = read_other_end(&mut stream, &mut BytesMut::new()).await?;
    let mut onward = open_lane(common, node, Lane::Relayed).await.map_err(|_| HelloError::Silent)?; // our own links tell why
    send_frame(&mut onward.stream, &frame_of(ONWARD, &dialer)).await?;
    send_frame(&mut stream, &frame_of(OPENED, &())).await?;
    let ((from_dialer, to_dialer), (from_node, to_node)) = (tokio::io::split(stream), tokio::io::split(onward.stream));
    tokio::select! {
        _ = copy(common, from_dialer, to_node, [dialer, node]) => {}
        _ = copy(common, from_node, to_dialer, [node, dialer]) => {}
    }
    Ok(())
}

async fn copy<M>(
    common: &Common<M>,
    mut reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    [from, to]: [NodeId; 2],
) -> std::io::Result<()> {
    let mut buffer = Vec::with_capacity(PASSED_BYTES_MAX);
    while reader.read_buf(&mut buffer).await? > 0 && common.address_book.contains(from) {
        common.routing.note_use(to, Route::Direct, buffer.len());
        writer.write_all(&buffer).await?;
        writer.flush().await?;
        buffer.clear();
    }
    Ok(())
}
