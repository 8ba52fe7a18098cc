//! The flags with which a command draws a space-time diagram, or saves it for the console.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use quorate_command_line::emit_paragraph;
use quorate_diagram::{Diagram, Kind, Step};

/// How wide a diagram in the terminal is, in characters.
const DIAGRAM_WIDTH: usize = 120;

/// Where to draw, and which steps.
#[derive(clap::Args, Debug, Default)]
pub struct DrawArgs {
    /// Draw a space-time diagram: a picture to FILE.svg, all steps for the console to FILE.json, or text to the terminal with `-`.
    #[arg(long, value_name = "FILE")]
    pub diagram: Option<PathBuf>,
    /// Draw these steps, such as `300..500` or `300..` [default: 200 steps, the first ones or those up to a broken claim].
    #[arg(long, value_name = "FIRST..LAST", value_parser = steps)]
    pub steps: Option<RangeInclusive<usize>>,
    /// Leave out renewals of leases, pings and their alarms.
    #[arg(long)]
    pub no_heartbeats: bool,
}

impl DrawArgs {
    /// Draws `whole` where `--diagram` says, if it is given.
    ///
    /// # Errors
    /// When the file cannot be written, or the history has none of the steps.
    pub fn draw(&self, whole: &Diagram) -> anyhow::Result<()> {
        let Some(path) = &self.diagram else { return Ok(()) };
        if self.is_to_terminal() {
            return self.print(whole);
        }
        let content = if path.extension().is_none_or(|extension| extension != "json") {
            let excerpt = self.excerpt(whole)?;
            if self.steps.is_none() && excerpt.steps.len() < whole.steps.len() {
                eprintln!("{} shows {}; --steps chooses others", path.display(), excerpt.extent());
            }
            excerpt.svg()
        } else if self.steps.is_some() {
            serde_json::to_string(&self.excerpt(whole)?)?
        } else if self.no_heartbeats {
            serde_json::to_string(&whole.select(|step| self.shows(whole, step)))?
        } else {
            serde_json::to_string(whole)?
        };
        std::fs::write(path, content).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Whether [`DrawArgs::draw`] prints.
    pub fn is_to_terminal(&self) -> bool {
        self.diagram.as_deref() == Some(Path::new("-"))
    }

    /// Draws `whole` in the terminal.
    ///
    /// # Errors
    /// When the history has none of the steps.
    pub fn print(&self, whole: &Diagram) -> anyhow::Result<()> {
        let excerpt = self.excerpt(whole)?;
        emit_paragraph(&format!("\n{}{}", excerpt.text(DIAGRAM_WIDTH), explanations(&excerpt)))?;
        Ok(())
    }

    fn excerpt(&self, whole: &Diagram) -> anyhow::Result<Diagram> {
        let numbers = match &self.steps {
            Some(numbers) => numbers.clone(),
            None => whole.default_window(|step| self.shows(whole, step)),
        };
        let (first, last) = (*numbers.start(), whole.step_count);
        ensure!(self.steps.is_none() || first <= last, "there is no step {first}: the history has steps 1 to {last}");
        Ok(whole.select(|step| numbers.contains(&step.number) && self.shows(whole, step)))
    }

    /// The step that breaks a claim is drawn even if it is a heartbeat.
    fn shows(&self, whole: &Diagram, step: &Step) -> bool {
        let breaks = whole.broken.as_ref().is_some_and(|broken| broken.step == step.number);
        breaks || !(self.no_heartbeats && step.is_heartbeat)
    }
}

/// Lines that continue the legend, for the checker's terms that occur in the diagram.
fn explanations(diagram: &Diagram) -> String {
    let mut text = String::new();
    if diagram.lines.iter().any(|line| line.name.starts_with("outside")) {
        text += "outside: a caller that is no part of the protocol; it makes the requests and gets the answers\n";
    }
    if diagram.steps.iter().any(|step| step.kind == Kind::Crash && !step.label.is_empty()) {
        text += "keeps N more: all that was on disk survives a death, and so do N records that were not yet synced\n";
    }
    text
}

fn steps(text: &str) -> Result<RangeInclusive<usize>, String> {
    let number = |text: &str, missing| if text.is_empty() { Some(missing) } else { text.parse().ok() };
    let range = text.split_once("..").and_then(|(first, last)| Some(number(first, 1)?..=number(last, usize::MAX)?));
    let range = range.filter(|range| !range.is_empty());
    range.ok_or_else(|| "write the numbers of the first and the last step, such as 300..500".to_owned())
}

#[cfg(test)]
mod tests {
    use quorate_diagram::{Broken, Line};

    use super::*;

    #[test]
    fn a_heartbeat_that_breaks_a_claim_is_drawn() {
        let renewals = vec![Step::new(0_u8, Kind::Alarm, "Renew").heartbeat(true); 3];
        let broken = Some(Broken { step: 3, claim: "one holder".to_owned() });
        let whole = Diagram { broken, ..Diagram::new("", renewals, |_| (0, Line::new("node1"))) };
        let drawn = DrawArgs { no_heartbeats: true, ..DrawArgs::default() }.excerpt(&whole).expect("it has steps");
        assert_eq!(Vec::from_iter(drawn.steps.iter().map(|step| step.number)), [3]);
    }

    #[test]
    fn only_terms_that_occur_are_explained() {
        let explained = |name: &str, kind| {
            let steps = vec![Step::new(0_u8, kind, "its disk keeps 0 more")];
            explanations(&Diagram::new("", steps, |_| (0, Line::new(name))))
        };
        assert_eq!(explained("node1", Kind::Note), "");
        assert!(explained("outside3", Kind::Note).starts_with("outside: "));
        assert!(explained("node1", Kind::Crash).starts_with("keeps N more: "));
    }

    #[test]
    fn either_end_of_the_steps_may_be_left_out() {
        assert_eq!(steps("3..5"), Ok(3..=5));
        assert_eq!(steps("..5"), Ok(1..=5));
        assert_eq!(steps("3.."), Ok(3..=usize::MAX));
        for wrong in ["5..3", "5", "a..b", "-1..4"] {
            assert!(steps(wrong).is_err(), "{wrong}");
        }
    }
}
