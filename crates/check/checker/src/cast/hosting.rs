//! What the hosts of a simulated cluster do beyond carrying messages: they run the mesh, and tell their processes how their node is.

use quorate_model::Pid;
use quorate_protocols::mesh;
use quorate_protocols::operation::{Condition, LocalMessage};

use super::{AnyMessage, Cast, Castable};

/// What a host tells the members of logs on its node.
#[derive(Clone, Debug)]
pub enum News {
    /// See [`LocalMessage::Condition`].
    Condition(Condition),
    /// See [`LocalMessage::Rerouted`].
    Rerouted,
    /// See [`LocalMessage::Excuse`].
    Excuse(std::time::Duration),
    /// See [`LocalMessage::NoSpace`].
    NoSpace,
    /// See [`LocalMessage::SpaceAgain`].
    SpaceAgain,
}

impl<C, Q, A> From<News> for LocalMessage<C, Q, A> {
    fn from(news: News) -> Self {
        match news {
            News::Condition(condition) => Self::Condition(Box::new(condition)),
            News::Rerouted => Self::Rerouted,
            News::Excuse(time) => Self::Excuse(time),
            News::NoSpace => Self::NoSpace,
            News::SpaceAgain => Self::SpaceAgain,
        }
    }
}

/// The hosts of a cast.
pub(crate) struct Hosting {
    /// The message that tells a process the news, if they concern it.
    pub tells: Box<dyn Fn(Pid, News) -> Option<AnyMessage> + Send + Sync>,
    /// How many bytes of values a message would carry in production.
    pub value_bytes: Box<dyn Fn(&AnyMessage) -> usize + Send + Sync>,
    pub links: Linking,
}

/// How the nodes of a cast reach each other.
#[derive(Clone, Copy, Debug)]
pub enum Linking {
    /// Only directly, as below the feature level of the mesh.
    Direct,
    /// By a mesh, which a test may alter.
    Mesh(fn(mesh::Mesh) -> mesh::Mesh),
}

impl<P: Castable> Cast<P> {
    /// Gives the simulator's nodes hosts. `tells` makes the message for a process that the news concern. A message counts on the wire as
    /// if it had `value_bytes` more, since the values of a cast are tiny.
    #[must_use]
    pub fn hosted(
        mut self,
        links: Linking,
        tells: fn(Pid, News) -> Option<P::Message>,
        value_bytes: fn(&P::Message) -> usize,
    ) -> Self {
        self.outline.hosting = Some(Hosting {
            tells: Box::new(move |pid, news| tells(pid, news).map(AnyMessage::new)),
            value_bytes: Box::new(move |message| value_bytes(message.get())),
            links,
        });
        self
    }
}
