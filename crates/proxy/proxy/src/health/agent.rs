//! The agent of one target: a port on its host that answers each connection with one line, such as `ready 50% maxconn:8`.
//!
//! A line changes only what it mentions. An agent that cannot be reached changes nothing: whether the target lives is the health check's
//! question, and an agent that has crashed must not take its target along.
//!
//! Source: `agent-check` in HAProxy's configuration manual, so that existing agents work.

use std::io;
use std::time::Duration;

use quorate_events::Kind;
use quorate_service_catalog::Agent;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::{Subject, pauses};
use crate::backend::{Announcement, Announcer};
use crate::events;

/// The longest line.
const LINE_BYTES_MAX: usize = 512;
/// How long an agent may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(subject: Subject, agent: Agent) {
    let (mut state, mut is_silent) = (State::default(), false);
    for pause in pauses(agent.interval) {
        match Box::pin(ask(&subject, agent.port)).await {
            Ok(line) => {
                is_silent = false;
                let (line, was_out) = (String::from_utf8_lossy(&line), state.is_out());
                state.apply(&line);
                let (service, target, answer) = (&*subject.service, &*subject.target.to_string(), line.trim());
                match (was_out, state.is_out()) {
                    (false, true) => info!(service, target, answer, "an agent takes its target out of service"),
                    (true, false) => info!(service, target, answer, "an agent puts its target back into service"),
                    _ => {}
                }
                subject.target.announce(Announcer::Agent, state.announcement());
                if was_out != state.is_out() {
                    let (kind, what) = if was_out {
                        (Kind::TargetBack, "is back")
                    } else {
                        (Kind::TargetWithdrawn, "is out of service")
                    };
                    events::of_target(kind, service, target, what, &format!("its agent answers {answer:?}"));
                    subject.target.review_service();
                }
            }
            Err(error) if !is_silent => {
                is_silent = true;
                let (address, port) = (&subject.target, agent.port);
                warn!("the agent of {address} on port {port} gives no answer ({error}); its last one stays in force");
            }
            Err(_) => {} // that was logged
        }
        sleep(pause).await;
    }
}

async fn ask(subject: &Subject, port: u16) -> io::Result<Vec<u8>> {
    let _turn = subject.turn().await;
    let asking = async {
        let (socket, mut line) = (subject.dialer.connect(&subject.target, Some(port)).await?, Vec::new());
        BufReader::with_capacity(LINE_BYTES_MAX, socket)
            .take(LINE_BYTES_MAX as u64)
            .read_until(b'\n', &mut line)
            .await?;
        if line.len() == LINE_BYTES_MAX && !line.ends_with(b"\n") {
            return Err(io::Error::other("its line is longer than 512 bytes"));
        }
        Ok(line)
    };
    timeout(ANSWER_TIMEOUT, asking).await?
}

/// What an agent has said so far. As in HAProxy, `ready` does not undo `down`, and `up` does not undo `drain`.
#[derive(Default, Clone, Copy, PartialEq, Debug)]
struct State {
    is_drained: bool,
    is_down: bool,
    limit: Option<u32>,
    weight_percent: Option<u32>,
}

impl State {
    fn is_out(self) -> bool {
        self.is_drained || self.is_down
    }

    fn apply(&mut self, line: &str) {
        let line = line.split(['#', '\r', '\n']).next().unwrap_or_default().to_ascii_lowercase();
        for word in line.split([' ', '\t', ',']) {
            match word {
                "ready" => self.is_drained = false,
                "drain" | "maint" => self.is_drained = true,
                "up" => self.is_down = false,
                "down" | "fail" | "failed" | "stopped" => self.is_down = true,
                _ => self.apply_number(word),
            }
        }
    }

    /// Other words are ignored, so that agents can say more than we know.
    fn apply_number(&mut self, word: &str) {
        if let Some(Ok(limit)) = word.strip_prefix("maxconn:").map(str::parse::<u32>) {
            self.limit = (limit > 0).then_some(limit);
        } else if let Some(Ok(percent)) = word.strip_suffix('%').map(str::parse::<u32>) {
            self.weight_percent = Some(percent);
        }
    }

    fn announcement(self) -> Announcement {
        let weight_percent = self.weight_percent.unwrap_or(100);
        Announcement { limit: self.limit, ready: !self.is_drained && !self.is_down, weight_percent }
    }
}

/// For fuzzing: what a line announces. It does not depend on case, a comment, an unknown word, or being said twice.
pub(crate) fn fuzz(line: &str) -> Announcement {
    let after = |lines: &[&str]| {
        let mut state = State::default();
        lines.iter().for_each(|line| state.apply(line));
        state
    };
    let (state, restated) = (after(&[line]), format!("later {}#down 7%", line.to_ascii_uppercase()));
    assert_eq!([after(&[line, line]), after(&[&restated])], [state; 2]);
    assert_ne!(state.limit, Some(0), "`maxconn:0` means no limit");
    state.announcement()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_changes_only_what_it_mentions() {
        let mut state = State::default();
        for (line, expected) in [
            ("50% maxconn:8\n", (true, Some(8), 50)),
            ("DRAIN\r\n", (false, Some(8), 50)),
            ("up", (false, Some(8), 50)),
            ("ready,maxconn:0", (true, None, 50)),
            ("down#up 7%", (false, None, 50)),
            ("ready\t200%", (false, None, 200)),
            ("up -5% % maxconn: maxconn:99999999999 é%", (true, None, 200)),
            ("0%", (true, None, 0)),
        ] {
            state.apply(line);
            let Announcement { ready, limit, weight_percent } = state.announcement();
            assert_eq!((ready, limit, weight_percent), expected, "after {line:?}");
        }
    }
}
