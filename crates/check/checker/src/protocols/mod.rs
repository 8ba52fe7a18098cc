//! The protocols that anyone can check again. `quorate check`, `quorate simulate` and `quorate trace` offer every row of
//! [`PROTOCOLS`], and the tests run every row with its default settings.
//!
//! | part of a row | what it says |
//! |---------------|--------------|
//! | [`Instance`] | what is explored: a few processes, the requests to them, and which faults happen |
//! | [`Simulation`] | what is simulated: casts that a seed draws, and how severe the faults are |
//!
//! What must be true of a protocol is written in its cast (see [`crate::models`]). To offer another protocol, write its cast
//! and add a row.

mod instance;
mod instances;
mod simulation;
mod table;

use std::fmt;

pub use instance::{Instance, Setting, Settings, Values};
pub use simulation::Simulation;
pub use table::PROTOCOLS;

/// One protocol.
pub struct Protocol {
    /// What the command line calls it.
    pub name: &'static str,
    /// What it does, in one sentence.
    pub about: &'static str,
    /// The modules of `quorate-protocols` and `quorate-control` whose code it runs.
    pub modules: &'static [&'static str],
    /// What is explored.
    pub exploration: SmallInstance,
    /// What is simulated. `quorate trace` shows a history of the first of them.
    pub simulations: &'static [Simulation],
}

/// An instance that is small enough to be explored.
#[derive(Debug)]
pub struct SmallInstance {
    /// What can be set about it.
    pub settings: &'static [Setting],
    /// Builds it.
    pub build: fn(&Settings) -> Box<dyn Instance>,
    /// Settings to try, and what exploring the instance takes then.
    pub examples: &'static [(&'static str, &'static str)],
}

impl Protocol {
    /// The protocol with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        PROTOCOLS.iter().find(|protocol| protocol.name == name)
    }
}

impl fmt::Debug for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
