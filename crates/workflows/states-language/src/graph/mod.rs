//! Draws a definition as SVG, and marks where an execution is.
//!
//! Each branch is laid out by itself, from the inside out, so a `Parallel` or `Map` state is just a larger box in its own branch.
//! The picture has no script and refers to nothing outside. All text of users passes through one function that escapes it.

mod layout;

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};

use crate::definition::{Definition, Kind, Mode, Resource, State};
use layout::{Edge, Layout, Size, Slot};

const LABEL_CHARACTERS_MAX: usize = 44;
const PADDING: f64 = 16.0;
const HEADER_HEIGHT: f64 = 44.0;
const LINE: &str = "#57606a";
const ERROR_LINE: &str = "#b42318";

/// What has happened to a state in an execution.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mark {
    /// The execution is there now.
    Active,
    /// It was left without an error.
    Succeeded,
    /// It failed, or was aborted.
    Failed,
    /// It was undone.
    Compensated,
}

impl Mark {
    /// A word, so that colour is not the only sign, and the colours of the area and the border.
    fn style(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Active => ("active", "#dbeafe", "#1d4ed8"),
            Self::Succeeded => ("succeeded", "#dcfce7", "#15803d"),
            Self::Failed => ("failed", "#fee2e2", ERROR_LINE),
            Self::Compensated => ("compensated", "#fef3c7", "#b45309"),
        }
    }
}

/// Returns an SVG document. `marks` are by the names of states.
pub fn graph(definition: &Definition, marks: &BTreeMap<String, Mark>) -> String {
    let Picture { size, svg } = Painter { definition, marks }.branch(&definition.start_at, Ends::Shown);
    let (width, height) = (size.width + 2.0 * PADDING, size.height + 2.0 * PADDING);
    let marker = |id: &str, colour: &str| {
        format!(
            r#"<marker id="{id}" viewBox="0 0 8 8" refX="8" refY="4" markerWidth="6" markerHeight="6" orient="auto-start-reverse"><path d="M0 0L8 4L0 8z" fill="{colour}"/></marker>"#
        )
    };
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width:.0}" height="{height:.0}" viewBox="0 0 {width:.0} {height:.0}" font-family="sans-serif" text-anchor="middle">
<defs>{}{}</defs>
<rect width="100%" height="100%" fill="white"/>
{}</svg>
"#,
        marker("next", LINE),
        marker("catch", ERROR_LINE),
        moved(&svg, PADDING, PADDING)
    )
}

struct Picture {
    size: Size,
    svg: String,
}

/// Whether a branch gets the boxes "Start" and "End".
#[derive(Clone, Copy, PartialEq)]
enum Ends {
    Shown,
    Hidden,
}

struct Transition<'a> {
    target: &'a str,
    label: String,
    is_error: bool,
}

struct Painter<'a> {
    definition: &'a Definition,
    marks: &'a BTreeMap<String, Mark>,
}

impl Painter<'_> {
    fn branch(&self, start_at: &str, ends: Ends) -> Picture {
        let mut boxes = Vec::from_iter((ends == Ends::Shown).then(|| terminal("Start")));
        let (first, mut names) = (boxes.len(), vec![start_at]);
        let mut indexes = BTreeMap::from([(start_at, first)]);
        let (mut arrows, mut last) = (Vec::new(), Vec::new());
        while let Some(&name) = names.get(boxes.len() - first) {
            // A state that was parsed alone names states that do not exist.
            let Some(state) = self.definition.states.get(name) else {
                boxes.push(terminal(name));
                continue;
            };
            let (loops, others): (Vec<_>, Vec<_>) = transitions(state).into_iter().partition(|one| one.target == name);
            for Transition { target, label, is_error } in others {
                let to = *indexes.entry(target).or_insert_with(|| {
                    names.push(target);
                    first + names.len() - 1
                });
                arrows.push((boxes.len(), to, label, is_error));
            }
            if state.next.is_none() && !matches!(state.kind, Kind::Choice { .. } | Kind::Fail { .. }) {
                last.push(boxes.len());
            }
            boxes.push(with_loops(self.state(name, state), &loops));
        }
        if ends == Ends::Shown {
            arrows.push((0, 1, String::new(), false));
            arrows.extend(last.iter().map(|from| (*from, boxes.len(), String::new(), false)));
            boxes.extend((!last.is_empty()).then(|| terminal("End")));
        }
        let edges: Vec<_> =
            arrows.iter().map(|(from, to, label, _)| Edge { from: *from, to: *to, label: label_size(label) }).collect();
        let layout = Layout::new(&boxes.iter().map(|picture| picture.size).collect::<Vec<_>>(), &edges);
        let (mut svg, mut labels) = (String::new(), String::new());
        for ((from, _, label, is_error), route) in arrows.iter().zip(&layout.routes) {
            let slots: Vec<_> = route.iter().map(|index| &layout.slots[*index]).collect();
            svg += &arrow(&curve(&slots), if route[0] == *from { "end" } else { "start" }, *is_error);
            labels += &edge_label(label, slots[1].center, slots[1].top, *is_error);
        }
        svg += &labels;
        for (picture, slot) in boxes.iter().zip(&layout.slots) {
            svg += &moved(&picture.svg, slot.center - slot.size.width / 2.0, slot.top);
        }
        Picture { size: layout.size, svg }
    }

    fn state(&self, name: &str, state: &State) -> Picture {
        let style = self.marks.get(name).map(|mark| mark.style());
        let mut notes = notes(state);
        notes.extend(style.map(|(word, ..)| word.into()));
        let notes = notes.join(" · ");
        let branches: Vec<_> = state.branches().iter().map(|start| self.branch(start, Ends::Hidden)).collect();
        let inner_width = branches.iter().map(|branch| branch.size.width + 3.0 * PADDING).sum::<f64>() + PADDING;
        let inner_height = branches.iter().map(|branch| branch.size.height + 2.0 * PADDING).fold(0.0, f64::max);
        let width = (text_width(name, 14.0).max(text_width(&notes, 11.0)) + 2.0 * PADDING).max(inner_width).max(96.0);
        let height = HEADER_HEIGHT + if branches.is_empty() { 0.0 } else { inner_height + PADDING };
        let (_, fill, stroke) = style.unwrap_or(("", "#f6f8fa", LINE));
        let radius = if matches!(state.kind, Kind::Choice { .. } | Kind::Succeed | Kind::Fail { .. }) { 22 } else { 6 };
        let mut svg = format!(
            r#"<rect width="{width:.0}" height="{height:.0}" rx="{radius}" fill="{fill}" stroke="{stroke}" stroke-width="1.5"/>"#
        );
        svg += &text(name, width / 2.0, 19.0, 14, "#1f2328");
        svg += &text(&notes, width / 2.0, 35.0, 11, LINE);
        let mut left = (width - inner_width) / 2.0 + PADDING;
        for branch in branches {
            let width = branch.size.width + 2.0 * PADDING;
            svg += &format!(
                r#"<rect x="{left:.0}" y="{HEADER_HEIGHT}" width="{width:.0}" height="{inner_height:.0}" rx="4" fill="white" stroke="{LINE}" stroke-dasharray="3 3"/>"#
            );
            svg += &moved(&branch.svg, left + PADDING, HEADER_HEIGHT + PADDING);
            left += width + PADDING;
        }
        Picture { size: Size { width, height }, svg }
    }
}

fn transitions(state: &State) -> Vec<Transition<'_>> {
    let mut all = Vec::from_iter(state.next.iter().map(|next| (next, String::new(), false)));
    if let Kind::Choice { rules, default } = &state.kind {
        all.extend(
            rules.iter().map(|rule| (&rule.next, rule.condition.to_string().replace("$states.input.", ""), false)),
        );
        all.extend(default.iter().map(|next| (next, "default".into(), false)));
    }
    all.extend(state.catchers.iter().map(|catcher| (&catcher.next, catcher.errors.join(", "), true)));
    all.into_iter().map(|(target, label, is_error)| Transition { target, label: shortened(&label), is_error }).collect()
}

/// The second line of a state's box.
fn notes(state: &State) -> Vec<String> {
    let name = |resource: &Resource| match resource {
        Resource::Activity(arn) | Resource::Lambda(arn) => shortened(arn.splitn(7, ':').last().unwrap_or(arn)),
        Resource::Service { service, operation, .. } => shortened(&format!("{service}:{operation}")),
    };
    let mut notes = vec![match &state.kind {
        Kind::Task(task) => format!("Task {}", name(&task.resource)),
        Kind::Map(map) if map.mode != Mode::Inline => "Distributed Map".into(),
        _ => state.type_name.into(),
    }];
    if let Kind::Task(task) = &state.kind {
        notes.extend(task.compensate.iter().map(|compensate| format!("undo: {}", name(&compensate.resource))));
        notes.extend(task.is_pivot.then(|| "pivot".into()));
    }
    notes.extend((!state.retriers.is_empty()).then(|| "retry".into()));
    notes.extend(state.lock.is_some().then(|| "lock".into()));
    notes
}

fn terminal(word: &str) -> Picture {
    let width = text_width(word, 12.0) + 2.0 * PADDING;
    let svg = format!(r#"<rect width="{width:.0}" height="26" rx="13" fill="{LINE}"/>"#)
        + &text(word, width / 2.0, 17.0, 12, "white");
    Picture { size: Size { width, height: 26.0 }, svg }
}

/// Adds the transitions from a state to itself as one loop on its right. The same room on its left keeps the state in the middle.
fn with_loops(state: Picture, loops: &[Transition]) -> Picture {
    let Some(first) = loops.first() else { return state };
    let label = shortened(&loops.iter().map(|one| one.label.as_str()).collect::<Vec<_>>().join("; "));
    let room = 28.0 + label_size(&label).width;
    let right = room + state.size.width;
    let svg = arrow(&format!("M{right:.0} 14c32 -12 32 28 0 16"), "end", first.is_error)
        + &edge_label(&label, right + (room + 28.0) / 2.0, 14.0, first.is_error)
        + &moved(&state.svg, room, 0.0);
    Picture { size: Size { width: right + room, height: state.size.height }, svg }
}

/// A line that is straight within each row, and bends between the rows.
fn curve(slots: &[&Slot]) -> String {
    // Edges meet a box apart from each other, each on the side that it comes from.
    let port = |at: &Slot, towards: &Slot| {
        let reach = (at.size.width / 2.0 - 24.0).clamp(0.0, 30.0);
        at.center + ((towards.center - at.center) / 3.0).clamp(-reach, reach)
    };
    let (mut x, mut y) = (port(slots[0], slots[1]), slots[0].row_bottom + 7.0);
    let mut path = format!("M{x:.0} {:.0}V{y:.0}", slots[0].top + slots[0].size.height);
    for (index, slot) in slots.iter().enumerate().skip(1) {
        let is_last = index + 1 == slots.len();
        let next_x = if is_last { port(slot, slots[index - 1]) } else { slot.center };
        // Both ends are straight, so that the head of an arrow is upright.
        let (top, bottom) = if is_last { (slot.top - 7.0, slot.top) } else { (slot.top, slot.row_bottom) };
        let middle = (y + top) / 2.0;
        path += &format!("C{x:.0} {middle:.0} {next_x:.0} {middle:.0} {next_x:.0} {top:.0}V{bottom:.0}");
        (x, y) = (next_x, bottom);
    }
    path
}

/// `head` is `start` or `end`.
fn arrow(path: &str, head: &str, is_error: bool) -> String {
    let (colour, marker, dashes) = if is_error { (ERROR_LINE, "catch", "5 3") } else { (LINE, "next", "none") };
    format!(
        "<path d=\"{path}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.3\" stroke-dasharray=\"{dashes}\" marker-{head}=\"url(#{marker})\"/>\n"
    )
}

fn label_size(label: &str) -> Size {
    if label.is_empty() { Size::default() } else { Size { width: text_width(label, 11.0) + 4.0, height: 16.0 } }
}

fn edge_label(label: &str, center: f64, top: f64, is_error: bool) -> String {
    if label.is_empty() {
        return String::new();
    }
    let Size { width, height } = label_size(label);
    format!(r#"<rect x="{:.0}" y="{top:.0}" width="{width:.0}" height="{height}" fill="white"/>"#, center - width / 2.0)
        + &text(label, center, top + 12.0, 11, if is_error { ERROR_LINE } else { LINE })
}

fn moved(svg: &str, x: f64, y: f64) -> String {
    format!("<g transform=\"translate({x:.0} {y:.0})\">{svg}</g>\n")
}

fn text(words: &str, x: f64, y: f64, font_size: u8, colour: &str) -> String {
    let mut svg = format!(r#"<text x="{x:.0}" y="{y:.0}" font-size="{font_size}" fill="{colour}">"#);
    for character in words.chars() {
        match character {
            '<' => svg += "&lt;",
            '>' => svg += "&gt;",
            '&' => svg += "&amp;",
            // XML has no way to write these.
            '\0'..' ' | '\u{fffe}' | '\u{ffff}' => svg.push(char::REPLACEMENT_CHARACTER),
            _ => svg.push(character),
        }
    }
    svg + "</text>"
}

/// An estimate, since the viewer chooses the font.
fn text_width(words: &str, font_size: f64) -> f64 {
    let width = |character: char| match character {
        'm' | 'w' | 'M' | 'W' | '\u{1100}'.. => 1.0,
        'A'..='Z' => 0.72,
        _ => 0.58,
    };
    words.chars().map(width).sum::<f64>() * font_size
}

fn shortened(words: &str) -> String {
    let words = words.split_whitespace().collect::<Vec<_>>().join(" ");
    match words.char_indices().nth(LABEL_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &words[..end]),
        None => words,
    }
}
