//! Places the boxes of a directed graph in rows, so that edges lead downwards, pass no box, and seldom cross.
//!
//! 1. An edge that closes a cycle is turned around.
//! 2. Each box gets the row after the last of its predecessors. Boxes have the even rows, and labels the odd rows.
//! 3. An edge gets a slot of its own in each row that it passes. Edges to the same box share these slots.
//! 4. Sweeps up and down sort each row by where its neighbours are, and then move each slot towards them.
//!
//! Source: Sugiyama, Tagawa and Toda, "Methods for Visual Understanding of Hierarchical System Structures", 1981.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Ordering;

/// Beyond this many slots, long edges get none, and so may pass behind boxes. Slots could otherwise be quadratic.
const SLOTS_MAX: usize = 50_000;
const SORTING_SWEEPS: usize = 5;
const PLACING_SWEEPS: usize = 24;
const STRAIGHTENING_SWEEPS: usize = 4;
const COLUMN_GAP: f64 = 22.0;
const ROW_GAP: f64 = 24.0;

#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    pub width: f64,
    pub height: f64,
}

/// An edge between two different boxes.
pub(super) struct Edge {
    pub from: usize,
    pub to: usize,
    pub label: Size,
}

/// The place of a box, of a label, or of an edge within a row.
#[derive(Default)]
pub(super) struct Slot {
    pub size: Size,
    pub center: f64,
    pub top: f64,
    pub row_bottom: f64,
    row: usize,
    neighbours: Vec<usize>,
}

pub(super) struct Layout {
    pub size: Size,
    /// The boxes come first, in their order.
    pub slots: Vec<Slot>,
    /// For each edge, its slots from top to bottom. The second has its label.
    pub routes: Vec<Vec<usize>>,
}

impl Layout {
    /// All boxes must be reachable from the first.
    pub fn new(boxes: &[Size], edges: &[Edge]) -> Self {
        let mut slots: Vec<_> = boxes.iter().map(|size| Slot { size: *size, ..Slot::default() }).collect();
        let rank = ranks(boxes.len(), edges);
        let downwards =
            |edge: &Edge| if rank[edge.from] < rank[edge.to] { (edge.from, edge.to) } else { (edge.to, edge.from) };
        let mut ordered: Vec<_> = edges.iter().map(downwards).collect();
        ordered.sort_by_key(|(upper, _)| rank[*upper]);
        for (upper, lower) in ordered {
            slots[lower].row = slots[lower].row.max(slots[upper].row + 2);
        }
        let (mut shared, mut routes, mut slots_left) = (BTreeMap::new(), Vec::new(), SLOTS_MAX);
        for edge in edges {
            let (upper, lower) = downwards(edge);
            let mut route = vec![upper, slots.len()];
            slots.push(Slot { size: edge.label, row: slots[upper].row + 1, ..Slot::default() });
            let passed = slots[upper].row + 2..slots[lower].row;
            if let Some(left) = slots_left.checked_sub(passed.len()) {
                slots_left = left;
                route.extend(passed.map(|row| {
                    *shared.entry((edge.to, lower, row)).or_insert_with(|| {
                        slots.push(Slot { row, ..Slot::default() });
                        slots.len() - 1
                    })
                }));
            }
            route.push(lower);
            for pair in route.windows(2) {
                slots[pair[0]].neighbours.push(pair[1]);
                slots[pair[1]].neighbours.push(pair[0]);
            }
            routes.push(route);
        }
        let mut layout = Self { size: Size::default(), slots, routes };
        layout.arrange(boxes.len());
        layout
    }

    fn arrange(&mut self, box_count: usize) {
        let mut rows = vec![Vec::new(); self.slots.iter().map(|slot| slot.row + 1).max().unwrap_or(0)];
        for (index, slot) in self.slots.iter_mut().enumerate() {
            slot.neighbours.sort_unstable();
            slot.neighbours.dedup();
            rows[slot.row].push(index);
        }
        for sweep in 0..SORTING_SWEEPS + PLACING_SWEEPS {
            let (sorts, is_down) = (sweep < SORTING_SWEEPS, sweep % 2 == 0);
            for step in 0..rows.len() {
                let row = if is_down { step } else { rows.len() - 1 - step };
                let counts = |other: &Slot| !sorts || (other.row < row) == is_down;
                let mut wishes: Vec<_> =
                    rows[row].iter().map(|index| (*index, self.wish(*index, box_count, counts))).collect();
                if sorts {
                    wishes.sort_by(|left, right| left.1.total_cmp(&right.1));
                    rows[row] = wishes.iter().map(|(index, _)| *index).collect();
                }
                self.place(&wishes);
            }
        }
        // Means leave small bends everywhere. So in the end each slot moves in line with its nearest neighbour.
        for sweep in 0..STRAIGHTENING_SWEEPS {
            for step in 0..rows.len() {
                let (row, side) = if sweep % 2 == 0 {
                    (&rows[step], Ordering::Less)
                } else {
                    (&rows[rows.len() - 1 - step], Ordering::Greater)
                };
                let wishes: Vec<_> = row.iter().map(|index| (*index, self.in_line(*index, side))).collect();
                self.place(&wishes);
            }
        }
        let left = self.slots.iter().map(|slot| slot.center - slot.size.width / 2.0).fold(f64::MAX, f64::min);
        for row in rows {
            let top = if self.size.height == 0.0 { 0.0 } else { self.size.height + ROW_GAP };
            self.size.height = top + row.iter().map(|index| self.slots[*index].size.height).fold(0.0, f64::max);
            for index in row {
                let slot = &mut self.slots[index];
                (slot.center, slot.top, slot.row_bottom) = (slot.center - left, top, self.size.height);
                self.size.width = self.size.width.max(slot.center + slot.size.width / 2.0);
            }
        }
    }

    /// Where a slot would like to be: at the mean of its neighbours. Those that keep a long edge straight weigh more.
    fn wish(&self, index: usize, box_count: usize, counts: impl Fn(&Slot) -> bool) -> f64 {
        let (mut sum, mut total) = (0.0, 0.0);
        for other in self.slots[index].neighbours.iter().filter(|other| counts(&self.slots[**other])) {
            let weight = if index >= box_count && *other >= box_count { 4.0 } else { 1.0 };
            (sum, total) = (sum + weight * self.slots[*other].center, total + weight);
        }
        if total == 0.0 { self.slots[index].center } else { sum / total }
    }

    /// Where the nearest neighbour above or below is, unless that is far.
    fn in_line(&self, index: usize, side: Ordering) -> f64 {
        let slot = &self.slots[index];
        let others =
            slot.neighbours.iter().map(|other| &self.slots[*other]).filter(|other| other.row.cmp(&slot.row) == side);
        let distance = |center: &f64| (center - slot.center).abs();
        let nearest = others.map(|other| other.center).min_by(|left, right| distance(left).total_cmp(&distance(right)));
        nearest.filter(|center| distance(center) < 3.0 * COLUMN_GAP).unwrap_or(slot.center)
    }

    /// Puts the slots of a row as near to their wishes as their order allows: slots that would overlap move as one group.
    fn place(&mut self, wishes: &[(usize, f64)]) {
        let (mut offsets, mut width, mut groups) = (Vec::new(), 0.0, Vec::<(f64, usize)>::new());
        for (index, wish) in wishes {
            let offset = width + self.slots[*index].size.width / 2.0;
            width += self.slots[*index].size.width + COLUMN_GAP;
            offsets.push((*index, offset));
            let (mut sum, mut count) = (wish - offset, 1);
            while let Some(before) = groups.pop_if(|before| before.0 / before.1 as f64 > sum / count as f64) {
                (sum, count) = (sum + before.0, count + before.1);
            }
            groups.push((sum, count));
        }
        let shifts = groups.into_iter().flat_map(|(sum, count)| core::iter::repeat_n(sum / count as f64, count));
        for ((index, offset), shift) in offsets.into_iter().zip(shifts) {
            self.slots[index].center = offset + shift;
        }
    }
}

/// The reverse of the order in which a depth-first search leaves the boxes. Only edges that close a cycle lead to a lower rank.
fn ranks(box_count: usize, edges: &[Edge]) -> Vec<usize> {
    let mut targets = vec![Vec::new(); box_count];
    edges.iter().rev().for_each(|edge| targets[edge.from].push(edge.to));
    let (mut ranks, mut is_seen, mut path, mut rank) = (vec![0; box_count], vec![false; box_count], vec![0], box_count);
    while let Some(&current) = path.last() {
        is_seen[current] = true;
        match targets[current].pop() {
            Some(target) if is_seen[target] => {}
            Some(target) => path.push(target),
            None => {
                (ranks[current], rank) = (rank, rank - 1);
                path.pop();
            }
        }
    }
    ranks
}
