//! Questions: one request and one answer on a connection of their own, for a node that has no links yet. What they say is not this module's
//! business.
//!
//! | asker sends | listener answers |
//! |-------------|------------------|
//! | `QUESTION`, with its cluster and node unless it is a stranger | `ANSWER`, with the answer or the reason why there is none |

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_model::{NodeId, Wire};
use quorate_tls::{Certificate, Stream};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::timeout;

use super::hello::{ANSWER, HelloError, QUESTION, frame_of, read_frame, send_frame};
use super::security::{ExpectedNode, Security, chain_of};
use super::{Common, Exchange};

/// How many questions may wait until the node takes them.
const WAITING_LEN_MAX: usize = 16;
/// How long an answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest answer, which may list all nodes.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Stands for a node whose number is not known. No node has it.
pub(super) const UNNUMBERED: NodeId = NodeId(0);

/// The payload of a question: the asker's cluster and node, and the body.
type Asked = (Option<(String, NodeId)>, Bytes);

/// Who asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asker {
    /// Anybody, with TLS.
    Stranger,
    /// Anybody, on a plain connection to a node that allows those.
    PlainStranger,
    /// It claims to be a node of the cluster, on a plain connection.
    PlainNode,
    /// This node of the cluster, with TLS and its certificate.
    CertifiedNode(NodeId),
}

/// A question that waits for its answer.
pub struct Question {
    /// Who asks.
    pub asker: Asker,
    /// The certificates that the asker has shown. Those of a stranger are not checked.
    pub chain: Vec<Certificate>,
    /// What it asks.
    pub body: Bytes,
    /// Takes the answer, or the reason why there is none.
    pub answer: oneshot::Sender<Result<Bytes, String>>,
}

/// Why there is no answer. None of these means "no".
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// The other node gave this reason.
    #[error("{0}")]
    Refused(String),
    /// The connection failed.
    #[error(transparent)]
    Connection(#[from] HelloError),
}

/// The questions that wait.
pub(super) struct Inbox(mpsc::Sender<Question>, Mutex<mpsc::Receiver<Question>>);

impl Default for Inbox {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(WAITING_LEN_MAX);
        Self(sender, Mutex::new(receiver))
    }
}

impl<M> Exchange<M> {
    /// The next question to this node.
    pub async fn next_question(&self) -> Question {
        self.0.questions.1.lock().await.recv().await.expect("the inbox keeps its sender")
    }
}

/// Asks as a stranger, on a connection that the caller has opened.
///
/// # Errors
/// See [`AskError`].
pub async fn ask(stream: Stream, body: Bytes) -> Result<Bytes, AskError> {
    send(stream, &(None, body)).await
}

impl Security {
    /// Asks the node `to` at `address`, as the node `from` of `cluster`.
    ///
    /// # Errors
    /// See [`AskError`].
    pub async fn ask(
        &self,
        cluster: &str,
        from: NodeId,
        to: NodeId,
        address: &str,
        body: Bytes,
    ) -> Result<Bytes, AskError> {
        let stream = self.connect(ExpectedNode { cluster, node: to, address }).await?;
        send(stream, &(Some((cluster.to_owned(), from)), body)).await
    }

    /// Asks whichever node is at `address` as a stranger, and shows the certificate. That of the node must name its host, or be
    /// of the cluster's own CA.
    ///
    /// # Errors
    /// See [`AskError`].
    pub async fn ask_unnumbered(&self, cluster: &str, address: &str, body: Bytes) -> Result<Bytes, AskError> {
        ask(self.connect(ExpectedNode { cluster, node: UNNUMBERED, address }).await?, body).await
    }

    /// Checks that a stranger with these certificates would pass for a node at `address`.
    ///
    /// # Errors
    /// When it would not.
    pub fn check_unnumbered(&self, chain: &[Certificate], cluster: &str, address: &str) -> Result<(), HelloError> {
        let tls = self.tls().filter(|_| !chain.is_empty()).ok_or(HelloError::NoCertificate)?;
        if tls.has_own_ca {
            // The holder of such a certificate has the CA's secret, and could issue any other.
            return tls.acceptor.verify(chain).map_err(|error| HelloError::Tls(error.to_string()));
        }
        self.check_dialer(Some(chain), ExpectedNode { cluster, node: UNNUMBERED, address })
    }
}

async fn send(mut stream: Stream, asked: &Asked) -> Result<Bytes, AskError> {
    send_frame(&mut stream, &frame_of(QUESTION, asked)).await?;
    match read_frame(&mut stream, &mut BytesMut::new(), ANSWER_BYTES_MAX, ANSWER_TIMEOUT).await? {
        (ANSWER, payload) => {
            Result::<Bytes, String>::from_bytes(payload).map_err(HelloError::from)?.map_err(AskError::Refused)
        }
        _ => Err(AskError::Refused("it did not understand the question: compare the releases".into())),
    }
}

/// Has the node answer the question in `payload`.
pub(super) async fn on_question<M>(common: &Common<M>, mut stream: Stream, payload: Bytes) -> Result<(), HelloError> {
    let (claimed, body) = Asked::from_bytes(payload)?;
    let asker = identify(common, &stream, claimed);
    let answer = match &asker {
        Ok(asker) => {
            let (answer, answered) = oneshot::channel();
            let _ = common.questions.0.try_send(Question { asker: *asker, chain: stream.peer_chain(), body, answer }); // a full inbox drops `answer`
            let answer = timeout(ANSWER_TIMEOUT, answered).await.ok().and_then(Result::ok);
            answer.unwrap_or_else(|| Err("the node is busy: ask again".to_owned()))
        }
        Err(error) => Err(error.to_string()),
    };
    send_frame(&mut stream, &frame_of(ANSWER, &answer)).await?;
    asker.map(drop)
}

fn identify<M>(common: &Common<M>, stream: &Stream, claimed: Option<(String, NodeId)>) -> Result<Asker, HelloError> {
    let Some((cluster, node)) = claimed else {
        return match (stream.is_tls(), common.config.security.requires_tls()) {
            (true, _) => Ok(Asker::Stranger),
            (false, false) => Ok(Asker::PlainStranger),
            (false, true) => Err(HelloError::TlsRequired),
        };
    };
    common.check_dialer(chain_of(stream).as_deref(), node)?;
    common.config.check_cluster(node, &cluster)?;
    Ok(if stream.is_tls() { Asker::CertifiedNode(node) } else { Asker::PlainNode })
}
