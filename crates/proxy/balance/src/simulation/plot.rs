//! Draws rows as a grid of dot plots: a column for each scenario, a band for each measure, a line for each contender, and a dot for each
//! number of balancers. The axes are logarithmic, since the contenders differ by factors.
//!
//! The SVG is written as text, because the `svg` crate needs `std`. All its words are constants, so nothing needs escaping.

use alloc::vec::Vec;
use core::fmt::{self, Formatter};

use super::{Contender, Row, Scenario};

/// In pixels.
const LEFT: usize = 124;
const TOP: usize = 56;
const PANEL_WIDTH: usize = 140;
const GAP: usize = 30;
const LINE_HEIGHT: usize = 14;
const PANEL_HEIGHT: usize = LINE_HEIGHT * Contender::ALL.len();
const BAND_HEIGHT: usize = PANEL_HEIGHT + 44;
/// Okabe and Ito's colours, which colour-blind readers can tell apart, each with a radius that lets it show behind the next ones.
const DOTS: [(&str, f64); 5] =
    [("#56b4e9", 5.5), ("#e69f00", 4.0), ("#000000", 2.5), ("#009e73", 2.0), ("#cc79a7", 1.5)];

struct Measure {
    name: &'static str,
    of: fn(&Row) -> f64,
    /// Values beyond the first and the last are drawn at the edge.
    ticks: [(f64, &'static str); 4],
}

const TAIL_TICKS: [(f64, &str); 4] = [(30.0, "30"), (150.0, "150"), (600.0, "600"), (2400.0, "2,400")];
const MEASURES: [Measure; 5] = [
    Measure {
        name: "p50, ms", of: |row| row.p50_ms, ticks: [(3.0, "3"), (10.0, "10"), (30.0, "30"), (100.0, "≥100")]
    },
    Measure { name: "p99, ms", of: |row| row.p99_ms, ticks: TAIL_TICKS },
    Measure { name: "p99.9, ms", of: |row| row.p999_ms, ticks: TAIL_TICKS },
    Measure { name: "spread", of: |row| row.spread, ticks: [(1.0, "1"), (2.0, "2"), (5.0, "5"), (20.0, "20")] },
    Measure {
        name: "errors, %",
        of: |row| 100.0 * row.errors as f64 / row.requests as f64,
        ticks: [(0.001, "≤0.001"), (0.1, "0.1"), (3.0, "3"), (50.0, "50")],
    },
];

/// Rows that are displayed as an SVG document.
#[derive(Debug)]
pub struct Plot<'a>(pub &'a [Row]);

impl fmt::Display for Plot<'_> {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        let has = |scenario: &Scenario| self.0.iter().any(|row| row.setup.scenario == *scenario);
        let scenarios: Vec<_> = Scenario::ALL.into_iter().filter(has).collect();
        let mut counts: Vec<_> = self.0.iter().map(|row| row.setup.balancers).collect();
        counts.sort_unstable();
        counts.dedup();

        let width = LEFT + (scenarios.len() * (PANEL_WIDTH + GAP)).max(counts.len() * 60 + GAP);
        let height = TOP + MEASURES.len() * BAND_HEIGHT - 12;
        write!(out, r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" "#)?;
        writeln!(out, r#"viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="11">"#)?;
        writeln!(out, r#"<rect width="100%" height="100%" fill="white"/>"#)?;
        label(out, LEFT - 12, 20, r#"text-anchor="end""#, "balancers")?;
        for (series, count) in counts.iter().enumerate() {
            dot(out, (LEFT + series * 60) as f64, 16, series)?;
            label(out, LEFT + series * 60 + 10, 20, "", count)?;
        }
        for (band, measure) in MEASURES.iter().enumerate() {
            let top = TOP + band * BAND_HEIGHT;
            label(out, LEFT - 12, top - 6, r#"text-anchor="end" font-weight="bold""#, measure.name)?;
            for (line, contender) in Contender::ALL.iter().enumerate() {
                label(out, LEFT - 12, middle_of(top, line) + 4, r#"text-anchor="end""#, contender.name())?;
            }
            for (column, &scenario) in scenarios.iter().enumerate() {
                self.panel(out, (LEFT + column * (PANEL_WIDTH + GAP), top), measure, scenario, &counts)?;
            }
        }
        writeln!(out, "</svg>")
    }
}

impl Plot<'_> {
    fn panel(
        &self,
        out: &mut Formatter,
        (left, top): (usize, usize),
        measure: &Measure,
        scenario: Scenario,
        counts: &[u32],
    ) -> fmt::Result {
        let [(low, _), .., (high, _)] = measure.ticks;
        let x = |value: f64| {
            left as f64 + PANEL_WIDTH as f64 * libm::log(value.clamp(low, high) / low) / libm::log(high / low)
        };
        label(out, left + PANEL_WIDTH / 2, top - 6, r#"text-anchor="middle" font-weight="bold""#, scenario.name())?;
        for (tick, name) in measure.ticks {
            writeln!(out, r##"<path d="M{:.1} {top}v{PANEL_HEIGHT}" stroke="#ccc"/>"##, x(tick))?;
            label(out, x(tick) as usize, top + PANEL_HEIGHT + 12, r#"text-anchor="middle" font-size="9""#, name)?;
        }
        for (line, &contender) in Contender::ALL.iter().enumerate() {
            let y = middle_of(top, line);
            writeln!(out, r##"<path d="M{left} {y}h{PANEL_WIDTH}" stroke="#e8e8e8"/>"##)?;
            for (series, &count) in counts.iter().enumerate() {
                let is_here = |Row { setup, .. }: &&Row| {
                    (setup.scenario, setup.contender, setup.balancers) == (scenario, contender, count)
                };
                if let Some(row) = self.0.iter().find(is_here) {
                    dot(out, x((measure.of)(row)), y, series)?;
                }
            }
        }
        Ok(())
    }
}

fn middle_of(top: usize, line: usize) -> usize {
    top + line * LINE_HEIGHT + LINE_HEIGHT / 2
}

fn dot(out: &mut Formatter, x: f64, y: usize, series: usize) -> fmt::Result {
    let (colour, radius) = DOTS[series % DOTS.len()];
    writeln!(out, r#"<circle cx="{x:.0}" cy="{y}" r="{radius}" fill="{colour}"/>"#)
}

fn label(out: &mut Formatter, x: usize, y: usize, style: &str, text: impl fmt::Display) -> fmt::Result {
    writeln!(out, r#"<text x="{x}" y="{y}" {style}>{text}</text>"#)
}
