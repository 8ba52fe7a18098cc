//! A definition as a picture, and what an execution has done in it.
//!
//! | file | what |
//! |------|------|
//! | `layout` | places the boxes of any directed graph |
//! | `diagram` | the boxes and arrows of a definition |
//! | `commands` | the states that code has asked for |
//! | `visit`, `replay` | a stay in a state; reads a history as such visits |
//! | `progress` | counts the visits and the transitions, of all iterations or of one |
//! | `svg` | draws a diagram with its marks |

mod commands;
mod diagram;
mod layout;
mod progress;
mod replay;
mod svg;
mod visit;

pub use commands::with_commands;
pub use diagram::{Arrow, Diagram, Shape};
pub use progress::{Iteration, Progress, Transition};
pub use replay::Replay;
pub use svg::graph;
pub use visit::{Purpose, Visit};

/// What has happened to a state in an execution. Of several marks, the first in this order stands for all.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Mark {
    /// The execution is there now.
    Active,
    /// Undoing it waits for a person.
    Parked,
    /// It was undone.
    Compensated,
    /// It failed, also if the error was caught.
    Failed,
    /// It was cut short by a stop, a timeout, or the failure of another state.
    Aborted,
    /// It was left without an error.
    Succeeded,
}

impl Mark {
    /// Its word in a picture and in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Parked => "parked",
            Self::Compensated => "compensated",
            Self::Failed => "failed",
            Self::Aborted => "aborted",
            Self::Succeeded => "succeeded",
        }
    }
}
