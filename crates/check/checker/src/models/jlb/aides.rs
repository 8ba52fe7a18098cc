//! What runs on a machine beside its role: the deputy's process with its disk, and the links.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::NodeId;
use quorate_protocols::jlb::{Deputy, Fleet, Links, Memory, Options};

/// The aides of one machine.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Aides {
    pub deputy: Deputy,
    /// An exploration has none: there, any tracker may be named dead at any time.
    pub links: Option<Links>,
    /// What a restart finds.
    pub disk: (Arc<Fleet>, Memory),
    /// What is being written.
    pub writing: Option<(Arc<Fleet>, Memory)>,
    /// When the machine does not reach the control log.
    pub outage: Range<Duration>,
    /// No message of this machine ever arrives here.
    pub deaf_to: Option<NodeId>,
    /// What keeps an exploration small: whether its writes end, its seals arrive, and its tracker gives up waiting for seals.
    pub writes: bool,
    pub seals: bool,
    pub is_impatient: bool,
}

impl Aides {
    /// Of a process that has run for a while in `fleet`, or that has yet to join.
    pub fn new(epoch: u64, fleet: Option<&Arc<Fleet>>, options: Options) -> Self {
        let fleet = fleet.cloned().unwrap_or_default();
        let memory = Memory { epoch, floor: fleet.revision().stored, amendment: None };
        Self {
            deputy: Deputy::new(epoch, memory.clone(), options),
            links: None,
            disk: (fleet, memory),
            writing: None,
            outage: Duration::ZERO..Duration::ZERO,
            deaf_to: None,
            writes: true,
            seals: true,
            is_impatient: true,
        }
    }

    pub fn after_crash(&self, epoch: u64, options: Options) -> Self {
        Self {
            deputy: Deputy::new(epoch, self.disk.1.clone(), options),
            links: self.links.as_ref().map(|_| Links::new(options)),
            writing: None,
            ..self.clone()
        }
    }
}
