//! The handshake of a connection, and the reasons for which a node refuses it. Before both sides have said who they are and which node they
//! mean, neither of them sends or accepts a message.
//!
//! | dialer sends | listener answers |
//! |--------------|------------------|
//! | `HELLO` | `WELCOME`, with a hello of its own, or `REFUSED`, with the reason |
//! | `MESSAGE` | nothing |
//! | `PING` | `PONG` |
//! | `GREETING`, on the lane of the mesh | `GREETED` |
//! | `ONWARD`, to a relay | `OPENED` |

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_model::codec::{DecodeError, HEADER_BYTES, Header, Reader, Wire, Writer, put_frame};
use quorate_model::{NodeId, wire_struct};
use quorate_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::founding::Founding;
use super::lane::Lane;
use super::release::Release;

pub(super) const HELLO: u8 = 1;
pub(super) const WELCOME: u8 = 2;
pub(super) const REFUSED: u8 = 3;
pub(super) const PING: u8 = 4;
pub(super) const PONG: u8 = 5;
pub(super) const MESSAGE: u8 = 6;
pub(super) const QUESTION: u8 = 7;
pub(super) const ANSWER: u8 = 8;
pub(super) const GREETING: u8 = 9;
pub(super) const GREETED: u8 = 10;
pub(super) const ONWARD: u8 = 11;
pub(super) const OPENED: u8 = 12;

/// The code that follows the text of a refusal with [`HelloError::NotNew`].
const NOT_NEW: u32 = 1;
/// The code that follows the text of a refusal for which [`HelloError::is_about_tls`] holds.
const DISTRUSTED: u32 = 2;

/// The largest frame of the handshake.
const HELLO_BYTES_MAX: usize = 4096;

/// Failure detector: how long the other side may take to accept a connection, and then to send its part of the handshake.
pub(super) const HELLO_TIMEOUT: Duration = Duration::from_secs(3);

/// The first frame of either side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The speaker's release. This field comes first, so that every release can read it, whatever follows.
    pub release: Release,
    /// The name of the cluster.
    pub cluster: String,
    /// The speaker.
    pub node: NodeId,
    /// The epoch of the speaker's process. It is a random number here, drawn when the process started: it tells apart two processes that
    /// claim to be the same node.
    pub epoch: u64,
    /// The node that the speaker means to talk to.
    pub to: NodeId,
    /// The lane that this connection is for.
    pub lane: Lane,
    /// The shard whose processes the speaking host runs.
    pub shard: u32,
    /// The feature levels that the speaker supports.
    pub levels: Supported,
    /// How the speaker founded the cluster. `None` if it joined later.
    pub founding: Option<Founding>,
    /// Where the speaker listens for other nodes.
    pub address: String,
}

/// The feature levels that a node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Supported {
    /// The highest level that its build supports.
    pub built: u32,
    /// The highest level that its operator allows the cluster to use.
    pub agreed: u32,
}

wire_struct!(Supported { built, agreed });

/// Why a connection was refused. It is closed, and nothing was delivered. The dialer tries again later.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    /// The other side runs a release that is more than one step away from this one.
    #[error(
        "the other side is release {found}, this one {}: a node talks to its own release and to those beside it. Upgrade all nodes by \
         one release at a time, or stop all of them and start the newer release, which opens their data",
        Release::OWN
    )]
    OtherRelease {
        /// The release of the other side.
        found: Release,
    },
    /// The other side belongs to another cluster.
    #[error("node {} belongs to cluster {found:?}, this one to {wanted:?}: correct the peer's address or the cluster name", .node.0)]
    OtherCluster {
        /// The node that the other side claims to be.
        node: NodeId,
        /// The name of its cluster.
        found: String,
        /// The name of this node's cluster.
        wanted: String,
    },
    /// This node does not know the other side.
    #[error("node {} is not known to this one: if it is new, wait until it has been heard of; if it was removed, stop it", .0.0)]
    UnknownPeer(NodeId),
    /// Another node listens at the address than the one that was dialed.
    #[error("node {} was dialed, but node {} listens there: correct the address", .wanted.0, .found.0)]
    OtherNode {
        /// The node that listens.
        found: NodeId,
        /// The node that was dialed.
        wanted: NodeId,
    },
    /// The other side does not support the feature level that the cluster uses.
    #[error(
        "node {} supports features up to level {found}, and this cluster uses those of level {wanted}: start a newer release there",
        .node.0
    )]
    OldLevel {
        /// The other side.
        node: NodeId,
        /// The level that it supports.
        found: u32,
        /// The level that the cluster uses.
        wanted: u32,
    },
    /// Two processes claim to be this node.
    #[error("two processes run as node {}: stop one of them", .0.0)]
    DuplicateNode(NodeId),
    /// The other side founded the cluster with a different list of nodes than this one.
    #[error(
        "node {} founded the cluster with {found}, this one with {wanted}: these are two clusters under one name. Let the nodes of one of \
         them begin anew, with empty folders and the same list of members on all nodes",
        .node.0
    )]
    OtherFounders {
        /// The node that the other side claims to be.
        node: NodeId,
        /// Its list of founders.
        found: String,
        /// This node's list of founders.
        wanted: String,
    },
    /// A node claims to be new, but this one has met it before.
    #[error(
        "node {} has run before, from another data folder: with --found it would break what it had promised. Start it with an empty \
         folder and without --found, and it asks the others",
        .0.0
    )]
    NotNew(NodeId),
    /// This node waits for a majority of the founders, and one of them was started as if the cluster existed.
    #[error(
        "node {} was started without --found, and too few nodes have founded the cluster: empty its data folder, and start it with --found",
        .0.0
    )]
    NoFounder(NodeId),
    /// The TLS handshake failed. The text says why, and what to do.
    #[error("TLS with the other node failed: {0}")]
    Tls(String),
    /// A plain connection reached a node that accepts none.
    #[error("connections between nodes require TLS: give all nodes the same section [peer_tls], or join with a ticket")]
    TlsRequired,
    /// The other side showed no certificate.
    #[error("a node must show a certificate: give it one in [peer_tls], or join with a ticket")]
    NoCertificate,
    /// The certificate is trusted, but is not that of the node.
    #[error("node {} shows a certificate that is made for {found}: give it one with {wanted}", .node.0)]
    OtherIdentity {
        /// The node that the other side claims to be.
        node: NodeId,
        /// What the certificate names.
        found: String,
        /// What it should name.
        wanted: String,
    },
    /// The other side does not believe that this is the node that it claims to be, for this reason.
    #[error("the peer does not trust this node: {0}")]
    Distrusted(String),
    /// The other side refused the connection, for this reason.
    #[error("the peer refused the link: {0}")]
    Refused(String),
    /// A client dialed the port for nodes. It was told so.
    #[error("a client dialed the port for other nodes: let it use the one for clients")]
    Client,
    /// The program that listens at the address speaks HTTP.
    #[error("a port for clients answers there: correct the peer's address")]
    ForClients,
    /// The bytes that arrived are not a hello.
    #[error("no hello: {0}")]
    NoHello(#[from] DecodeError),
    /// The connection ended, or nothing arrived in time.
    #[error("the peer said nothing")]
    Silent,
}

impl From<std::io::Error> for HelloError {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::InvalidData { Self::Tls(error.to_string()) } else { Self::Silent }
    }
}

impl HelloError {
    /// Whether one side could not prove to the other who it is.
    #[must_use]
    pub fn is_about_tls(&self) -> bool {
        matches!(
            self,
            Self::Tls(_) | Self::TlsRequired | Self::NoCertificate | Self::OtherIdentity { .. } | Self::Distrusted(_)
        )
    }

    /// The frame that tells the other side why it is refused.
    pub(super) fn frame(&self) -> Vec<u8> {
        match self {
            // Only a node that claims to be new receives this code, and only releases that read the code make that claim.
            Self::NotNew(_) => frame_of(REFUSED, &(self.to_string(), NOT_NEW)),
            _ if self.is_about_tls() => frame_of(REFUSED, &(self.to_string(), DISTRUSTED)),
            _ => frame_of(REFUSED, &self.to_string()),
        }
    }

    /// Decodes the reason for which the other side refused `node`.
    pub(super) fn from_refusal(payload: Bytes, node: NodeId) -> Self {
        let mut input = Reader::new(payload);
        match (String::decode(&mut input), u32::decode(&mut input)) {
            (Ok(_), Ok(NOT_NEW)) => Self::NotNew(node),
            (Ok(text), Ok(DISTRUSTED)) => Self::Distrusted(text),
            (Ok(text), _) => Self::Refused(text),
            (Err(error), _) => Self::NoHello(error),
        }
    }
}

impl Hello {
    /// Appends the encoding to `out`.
    pub fn encode(&self, out: &mut Writer) {
        self.release.encode(out);
        self.cluster.encode(out);
        self.node.encode(out);
        self.epoch.encode(out);
        self.to.encode(out);
        self.lane.encode(out);
        self.shard.encode(out);
        self.levels.encode(out);
        self.founding.encode(out);
        self.address.encode(out);
    }

    /// Decodes a hello, if its release is compatible with this one. Ignores fields that a later release has appended.
    ///
    /// # Errors
    /// [`HelloError::OtherRelease`] and [`HelloError::NoHello`].
    pub fn read(payload: Bytes) -> Result<Self, HelloError> {
        let mut input = Reader::new(payload);
        let found = Release::decode(&mut input)?;
        if !found.is_compatible(Release::OWN) {
            return Err(HelloError::OtherRelease { found });
        }
        Ok(Self {
            release: found,
            cluster: String::decode(&mut input)?,
            node: NodeId::decode(&mut input)?,
            epoch: u64::decode(&mut input)?,
            to: NodeId::decode(&mut input)?,
            lane: Lane::decode(&mut input)?,
            shard: u32::decode(&mut input)?,
            levels: Supported::decode(&mut input)?,
            founding: Option::decode(&mut input)?,
            address: String::decode(&mut input)?,
        })
    }

    /// A frame of `kind` with this hello as its payload.
    pub(super) fn frame(&self, kind: u8) -> Vec<u8> {
        let mut out = Vec::new();
        put_frame(kind, &mut out, |out| self.encode(out));
        out
    }
}

/// A frame with `value` as its payload.
pub(super) fn frame_of(kind: u8, value: &impl Wire) -> Vec<u8> {
    let mut out = Vec::new();
    put_frame(kind, &mut out, |out| value.encode(out));
    out
}

/// Reads the first frame of the other side and returns its kind and payload. Bytes that follow it stay in `buffer`.
pub(super) async fn read_first_frame(stream: &mut Stream, buffer: &mut BytesMut) -> Result<(u8, Bytes), HelloError> {
    read_frame(stream, buffer, HELLO_BYTES_MAX, HELLO_TIMEOUT).await
}

/// Writes a frame, within [`HELLO_TIMEOUT`].
pub(super) async fn send_frame(stream: &mut Stream, frame: &[u8]) -> Result<(), HelloError> {
    let sending = async {
        stream.write_all(frame).await?;
        stream.flush().await
    };
    Ok(tokio::time::timeout(HELLO_TIMEOUT, sending).await.map_err(|_| HelloError::Silent)??)
}

/// Like [`read_first_frame`], with other limits.
pub(super) async fn read_frame(
    stream: &mut Stream,
    buffer: &mut BytesMut,
    bytes_max: usize,
    within: Duration,
) -> Result<(u8, Bytes), HelloError> {
    let read = async {
        loop {
            if let Some(frame) = take_frame(buffer, bytes_max)? {
                return Ok(frame);
            }
            if stream.read_buf(buffer).await? == 0 {
                return Err(HelloError::Silent);
            }
        }
    };
    tokio::time::timeout(within, read).await.unwrap_or(Err(HelloError::Silent))
}

/// Payloads up to this size are copied out of the read buffer, larger ones are split off from it. A message may keep its payload for long,
/// and a small payload that was split off would keep the whole buffer in memory.
const COPY_BYTES_MAX: usize = 16 << 10;

/// Takes a complete frame from the front of `buffer` and returns its kind and payload. Returns `None` while the frame is incomplete.
///
/// # Errors
/// When the bytes are not a frame, or when its payload is larger than `payload_bytes_max`.
pub fn take_frame(buffer: &mut BytesMut, payload_bytes_max: usize) -> Result<Option<(u8, Bytes)>, DecodeError> {
    if buffer.len() < HEADER_BYTES {
        return Ok(None);
    }
    let header = Header::read(buffer)?;
    if header.payload_bytes > payload_bytes_max {
        return Err(DecodeError::TooLong { length: header.payload_bytes as u64, bound: payload_bytes_max as u64 });
    }
    let end = HEADER_BYTES + header.payload_bytes;
    if buffer.len() < end {
        return Ok(None);
    }
    header.check(&buffer[HEADER_BYTES..end])?;
    let payload = if header.payload_bytes > COPY_BYTES_MAX {
        buffer.split_to(end).freeze().slice(HEADER_BYTES..)
    } else {
        let payload = Bytes::copy_from_slice(&buffer[HEADER_BYTES..end]);
        bytes::Buf::advance(buffer, end);
        payload
    };
    Ok(Some((header.kind, payload)))
}
