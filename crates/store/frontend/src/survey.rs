//! Asks other nodes about themselves: their figures, their logs, their traces. It needs no leader and no majority.
//!
//! The frontend only carries a question's name and bytes. The gateway says which questions there are, and answers them.
//!
//! Rejected: asking at the port for clients, because the asked node would need the caller's credentials, and a node without a majority
//! cannot check them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_model::NodeId;
use tokio::time::timeout;

use crate::peers::Peers;

/// Answers the question with this name for another node, or says why it cannot.
pub type Respondent = Arc<dyn Fn(String, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

/// See the module.
pub struct Survey {
    pub(crate) peers: Arc<Peers>,
}

/// Why a node gave no answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unanswered {
    /// There is no connection to the node, or it broke.
    Unreachable,
    /// The answer did not come within this time.
    Late(Duration),
    /// The node said why.
    Refused(String),
}

impl Survey {
    /// Asks another node.
    ///
    /// # Errors
    /// When the node has not answered in time.
    pub fn ask(
        &self,
        node: NodeId,
        name: &'static str,
        question: Bytes,
        within: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Unanswered>> {
        Box::pin(async move {
            match timeout(within, self.peers.survey(node, name, question)).await {
                Ok(Some(answer)) => answer.map_err(Unanswered::Refused),
                Ok(None) => Err(Unanswered::Unreachable),
                Err(_) => Err(Unanswered::Late(within)),
            }
        })
    }
}

impl fmt::Display for Unanswered {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable => formatter.write_str("it cannot be reached"),
            Self::Late(within) => write!(formatter, "it did not answer within {within:?}"),
            Self::Refused(why) => formatter.write_str(why),
        }
    }
}
