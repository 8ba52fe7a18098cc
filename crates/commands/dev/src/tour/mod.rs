//! The guided tour of the demo. `dev` takes each step itself, and keeps the evidence. The console and `quorate tour` only begin steps and
//! show them, so both tell the same story, and a step goes on when the node that began it dies.
//!
//! | module | has |
//! |--------|-----|
//! | `steps` | what each step says, does and claims |
//! | `stage` | what a step can do: run commands, and make claims about their answers |
//! | `holder` | the program that holds a lock and is paused |
//! | `command` | `quorate tour` |

pub mod command;
pub mod holder;
mod stage;
mod steps;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use http::StatusCode;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::control::{Change, Orders, Refusal};
use super::demo::Demo;
use stage::Stage;
use steps::{STEPS, Step};

/// The longest time for which a step leaves its fault on show.
const LINGER_MS_MAX: u64 = 60_000;

/// All steps, each with its last run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Progress {
    pub steps: Vec<StepReport>,
}

/// A step and its last run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StepReport {
    pub name: String,
    pub title: String,
    /// What the step is about.
    pub story: String,
    /// What to look at while it runs.
    pub watch: String,
    /// The page of the console that shows more: what follows `#/` in its address.
    pub page: String,
    pub state: State,
    pub evidence: Vec<Evidence>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    Waiting,
    Running,
    /// All its claims have held.
    Passed,
    Failed,
}

/// Something that a step has done or claimed, and what came back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Evidence {
    pub says: String,
    /// Whether the claim has held; `None` if this is no claim.
    pub holds: Option<bool>,
    /// May be empty, as may `answer`.
    pub command: String,
    pub answer: String,
}

/// How to take a step.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Pace {
    /// How long the fault stays after its claims have held, so that a person can look at it.
    pub linger_ms: u64,
}

/// See the module.
pub struct Tour {
    demo: Rc<Demo>,
    orders: Orders,
    progress: RefCell<Progress>,
    running: RefCell<JoinSet<()>>,
}

impl Tour {
    pub fn new(demo: Rc<Demo>, orders: Orders) -> Self {
        let steps = STEPS.iter().map(Step::report).collect();
        Self { demo, orders, progress: RefCell::new(Progress { steps }), running: RefCell::default() }
    }

    pub fn progress(&self) -> Progress {
        self.progress.borrow().clone()
    }

    /// Begins a step. The faults of the step spare the node `asked`, which serves the user.
    pub fn begin(self: &Rc<Self>, name: &str, pace: Pace, asked: u32) -> Result<(), Refusal> {
        let Some(at) = STEPS.iter().position(|step| step.name == name) else {
            let names = Vec::from_iter(STEPS.iter().map(|step| step.name)).join(", ");
            return Err(Refusal(StatusCode::NOT_FOUND, format!("the tour has no step {name}: it has {names}")));
        };
        if pace.linger_ms > LINGER_MS_MAX {
            return Err(Refusal::bad_request("a fault lingers for at most 60 s".to_owned()));
        }
        let conflict = |why: String| Err(Refusal(StatusCode::CONFLICT, why));
        let Some(shop) = self.demo.shop() else {
            return conflict("the shop is not open: see what `quorate dev --demo` has printed".to_owned());
        };
        let steps = &mut self.progress.borrow_mut().steps;
        if let Some(other) = steps.iter().find(|step| step.state == State::Running) {
            return conflict(format!("the step {} is running: wait until it has ended", other.name));
        }
        steps[at] = StepReport { state: State::Running, ..STEPS[at].report() };
        let stage = Stage::new(Rc::clone(self), at, asked, shop, Duration::from_millis(pace.linger_ms));
        let mut running = JoinSet::new();
        running.spawn_local(Rc::clone(self).take(at, stage));
        self.running.replace(running);
        Ok(())
    }

    /// Ends the step that is running, and its processes.
    pub fn stop(&self) {
        self.running.take();
    }

    async fn take(self: Rc<Self>, at: usize, stage: Stage) {
        let outcome = stage.perform(&STEPS[at]).await;
        let _ = self.orders.give(Change::Heal(None), stage.home).await; // it fails only while `dev` stops
        self.progress.borrow_mut().steps[at].state = if outcome.is_ok() { State::Passed } else { State::Failed };
    }
}
