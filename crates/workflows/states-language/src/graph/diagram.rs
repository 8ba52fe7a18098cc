//! The boxes and arrows of a definition, with their places. The SVG and the web console both draw from this.
//!
//! Each branch is laid out by itself, from the inside out, so a `Parallel` or `Map` state is just a larger box in its own branch.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};

use super::Mark;
use super::layout::{Edge, Layout, Size, Slot};
use super::progress::Transition;
use crate::definition::{Definition, Kind, Mode, Resource, State};

const LABEL_CHARACTERS_MAX: usize = 44;
const PADDING: f64 = 16.0;
const HEADER_HEIGHT: f64 = 44.0;
const TERMINAL_HEIGHT: f64 = 26.0;
pub(super) const LABEL_HEIGHT: f64 = 16.0;

type Point = (f64, f64);

/// A definition that is laid out. Lengths are pixels, for names in a font of 14 pixels and all other text in one of 11.
#[derive(Default)]
pub struct Diagram<'d> {
    /// Its width.
    pub width: f64,
    /// Its height.
    pub height: f64,
    /// Each box comes before the boxes within it.
    pub boxes: Vec<Shape<'d>>,
    /// The transitions.
    pub arrows: Vec<Arrow<'d>>,
}

/// A box.
#[derive(Default)]
pub struct Shape<'d> {
    /// The type of its state; or `Start`, `End`, or `Branch` for the frame around a branch.
    pub kind: &'static str,
    /// The name of its state, if it is one.
    pub name: Option<&'d str>,
    /// Its second line.
    pub notes: String,
    /// Its left edge.
    pub x: f64,
    /// Its upper edge.
    pub y: f64,
    /// Its width.
    pub width: f64,
    /// Its height.
    pub height: f64,
}

/// The line of a transition.
pub struct Arrow<'d> {
    /// What it connects.
    pub transition: Transition<'d>,
    /// Its condition or its errors; may be empty.
    pub label: String,
    /// The middle of the label's upper edge.
    pub label_at: Point,
    /// Its beginning, and three points for each cubic curve.
    points: Vec<Point>,
}

impl<'d> Diagram<'d> {
    /// Lays a definition out. The notes of each state end with the word of its mark, if `marks` has one.
    pub fn new(definition: &'d Definition, marks: &BTreeMap<String, Mark>) -> Self {
        let whole = Planner { definition, marks }.branch(&definition.start_at, Ends::Shown);
        let mut padded = Self::empty(whole.width + 2.0 * PADDING, whole.height + 2.0 * PADDING);
        padded.add(whole, PADDING, PADDING);
        padded
    }

    fn empty(width: f64, height: f64) -> Self {
        Self { width, height, ..Self::default() }
    }

    fn of(shape: Shape<'d>) -> Self {
        Self { width: shape.width, height: shape.height, boxes: vec![shape], arrows: Vec::new() }
    }

    /// Adds a part, with its upper left corner at this place.
    fn add(&mut self, part: Self, x: f64, y: f64) {
        self.boxes.extend(part.boxes.into_iter().map(|shape| Shape { x: shape.x + x, y: shape.y + y, ..shape }));
        for mut arrow in part.arrows {
            for point in arrow.points.iter_mut().chain([&mut arrow.label_at]) {
                *point = (point.0 + x, point.1 + y);
            }
            self.arrows.push(arrow);
        }
    }
}

impl Arrow<'_> {
    /// Its line as a path of SVG, which ends at its head.
    pub fn path(&self) -> String {
        let mut path = String::new();
        for (index, (x, y)) in self.points.iter().enumerate() {
            let command = match index {
                0 => 'M',
                1 => 'C',
                _ => ' ',
            };
            path += &format!("{command}{x:.0} {y:.0}");
        }
        path
    }

    /// The room that its label has.
    pub fn label_width(&self) -> f64 {
        label_size(&self.label).width
    }
}

/// Whether a branch gets the boxes "Start" and "End".
#[derive(Clone, Copy, PartialEq)]
enum Ends {
    Shown,
    Hidden,
}

/// A way out of a state.
struct Exit<'d> {
    target: &'d str,
    label: String,
    is_error: bool,
}

/// A transition between two boxes of a branch.
struct Link {
    from: usize,
    to: usize,
    label: String,
    is_error: bool,
}

struct Planner<'d, 'm> {
    definition: &'d Definition,
    marks: &'m BTreeMap<String, Mark>,
}

impl<'d> Planner<'d, '_> {
    fn branch(&self, start_at: &'d str, ends: Ends) -> Diagram<'d> {
        let mut parts = Vec::from_iter((ends == Ends::Shown).then(|| terminal("Start", None)));
        let (first, mut names) = (parts.len(), vec![start_at]);
        let mut indexes = BTreeMap::from([(start_at, first)]);
        let (mut links, mut last) = (Vec::new(), Vec::new());
        while let Some(&name) = names.get(parts.len() - first) {
            // A state that was parsed alone names states that do not exist.
            let Some(state) = self.definition.states.get(name) else {
                parts.push(terminal("End", Some(name)));
                continue;
            };
            let (loops, others): (Vec<_>, Vec<_>) = exits(state).into_iter().partition(|one| one.target == name);
            for Exit { target, label, is_error } in others {
                let to = *indexes.entry(target).or_insert_with(|| {
                    names.push(target);
                    first + names.len() - 1
                });
                links.push(Link { from: parts.len(), to, label, is_error });
            }
            if state.next.is_none()
                && !matches!(state.kind, Kind::Choice { .. } | Kind::Fail { .. } | Kind::Code { .. })
            {
                last.push(parts.len());
            }
            parts.push(with_loops(self.state(name, state), &loops));
        }
        if ends == Ends::Shown {
            let plain = |from, to| Link { from, to, label: String::new(), is_error: false };
            links.push(plain(0, 1));
            links.extend(last.iter().map(|from| plain(*from, parts.len())));
            parts.extend((!last.is_empty()).then(|| terminal("End", None)));
        }
        arranged(parts, links)
    }

    fn state(&self, name: &'d str, state: &'d State) -> Diagram<'d> {
        let mut notes = notes(state);
        notes.extend(self.marks.get(name).map(|mark| mark.name().into()));
        let notes = notes.join(" · ");
        let branches: Vec<_> = state.branches().iter().map(|start| self.branch(start, Ends::Hidden)).collect();
        let inner_width = branches.iter().map(|branch| branch.width + 3.0 * PADDING).sum::<f64>() + PADDING;
        let inner_height = branches.iter().map(|branch| branch.height + 2.0 * PADDING).fold(0.0, f64::max);
        let width = (text_width(name, 14.0).max(text_width(&notes, 11.0)) + 2.0 * PADDING).max(inner_width).max(96.0);
        let height = HEADER_HEIGHT + if branches.is_empty() { 0.0 } else { inner_height + PADDING };
        let mut diagram =
            Diagram::of(Shape { kind: state.type_name, name: Some(name), notes, width, height, ..Shape::default() });
        let mut x = (width - inner_width) / 2.0 + PADDING;
        for branch in branches {
            let (width, height) = (branch.width + 2.0 * PADDING, inner_height);
            diagram.boxes.push(Shape { kind: "Branch", x, y: HEADER_HEIGHT, width, height, ..Shape::default() });
            diagram.add(branch, x + PADDING, HEADER_HEIGHT + PADDING);
            x += width + PADDING;
        }
        diagram
    }
}

/// Places the parts of a branch, and connects them.
fn arranged(parts: Vec<Diagram<'_>>, links: Vec<Link>) -> Diagram<'_> {
    let sizes: Vec<_> = parts.iter().map(|part| Size { width: part.width, height: part.height }).collect();
    let edges: Vec<_> =
        links.iter().map(|link| Edge { from: link.from, to: link.to, label: label_size(&link.label) }).collect();
    let layout = Layout::new(&sizes, &edges);
    let mut diagram = Diagram::empty(layout.size.width, layout.size.height);
    for (Link { from, to, label, is_error }, route) in links.into_iter().zip(&layout.routes) {
        let slots: Vec<_> = route.iter().map(|index| &layout.slots[*index]).collect();
        let mut points = curve(&slots);
        if route[0] != from {
            points.reverse();
        }
        let transition = Transition { from: parts[from].boxes[0].name, to: parts[to].boxes[0].name, is_error };
        diagram.arrows.push(Arrow { transition, label, label_at: (slots[1].center, slots[1].top), points });
    }
    for (part, slot) in parts.into_iter().zip(&layout.slots) {
        diagram.add(part, slot.center - slot.size.width / 2.0, slot.top);
    }
    diagram
}

fn exits(state: &State) -> Vec<Exit<'_>> {
    let mut all = Vec::from_iter(state.next.iter().chain(&state.followers).map(|next| (next, String::new(), false)));
    if let Kind::Choice { rules, default } = &state.kind {
        all.extend(
            rules.iter().map(|rule| (&rule.next, rule.condition.to_string().replace("$states.input.", ""), false)),
        );
        all.extend(default.iter().map(|next| (next, "default".into(), false)));
    }
    all.extend(state.catchers.iter().map(|catcher| (&catcher.next, catcher.errors.join(", "), true)));
    all.into_iter().map(|(target, label, is_error)| Exit { target, label: shortened(&label), is_error }).collect()
}

/// The second line of a state's box.
fn notes(state: &State) -> Vec<String> {
    let name = |resource: &Resource| match resource {
        Resource::Activity(arn) | Resource::Lambda(arn) => shortened(arn.splitn(7, ':').last().unwrap_or(arn)),
        Resource::Service { service, operation, pattern } => {
            shortened(&format!("{}:{operation}{}", service.trim_start_matches("aws-sdk:"), pattern.suffix()))
        }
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

fn terminal<'d>(kind: &'static str, name: Option<&'d str>) -> Diagram<'d> {
    let width = text_width(name.unwrap_or(kind), 12.0) + 2.0 * PADDING;
    Diagram::of(Shape { kind, name, width, height: TERMINAL_HEIGHT, ..Shape::default() })
}

/// Adds the transitions from a state to itself as one loop on its right. The same room on its left keeps the state in the middle.
fn with_loops<'d>(state: Diagram<'d>, loops: &[Exit<'d>]) -> Diagram<'d> {
    let Some(first) = loops.first() else { return state };
    let label = shortened(&loops.iter().map(|one| one.label.as_str()).collect::<Vec<_>>().join("; "));
    let room = 28.0 + label_size(&label).width;
    let right = room + state.width;
    let mut diagram = Diagram::empty(right + room, state.height);
    diagram.add(state, room, 0.0);
    diagram.arrows.push(Arrow {
        transition: Transition { from: Some(first.target), to: Some(first.target), is_error: first.is_error },
        label,
        label_at: (right + (room + 28.0) / 2.0, 14.0),
        points: vec![(right, 14.0), (right + 32.0, 2.0), (right + 32.0, 42.0), (right, 30.0)],
    });
    diagram
}

/// A line that is straight within each row, and bends between the rows.
fn curve(slots: &[&Slot]) -> Vec<Point> {
    // Edges meet a box apart from each other, each on the side that it comes from.
    let port = |at: &Slot, towards: &Slot| {
        let reach = (at.size.width / 2.0 - 24.0).clamp(0.0, 30.0);
        at.center + ((towards.center - at.center) / 3.0).clamp(-reach, reach)
    };
    let straight = |x: f64, top: f64, bottom: f64| [(x, (top + bottom) / 2.0), (x, (top + bottom) / 2.0), (x, bottom)];
    let (mut x, mut y) = (port(slots[0], slots[1]), slots[0].row_bottom + 7.0);
    let begin = slots[0].top + slots[0].size.height;
    let mut points = vec![(x, begin)];
    points.extend(straight(x, begin, y));
    for (index, slot) in slots.iter().enumerate().skip(1) {
        let is_last = index + 1 == slots.len();
        let next_x = if is_last { port(slot, slots[index - 1]) } else { slot.center };
        // Both ends are straight, so that the head of an arrow is upright.
        let (top, bottom) = if is_last { (slot.top - 7.0, slot.top) } else { (slot.top, slot.row_bottom) };
        let middle = (y + top) / 2.0;
        points.extend([(x, middle), (next_x, middle), (next_x, top)]);
        points.extend(straight(next_x, top, bottom));
        (x, y) = (next_x, bottom);
    }
    points
}

fn label_size(label: &str) -> Size {
    if label.is_empty() { Size::default() } else { Size { width: text_width(label, 11.0) + 4.0, height: LABEL_HEIGHT } }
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
