//! The network of a simulation: links between nodes that lose, copy, damage, delay and reorder what they carry, and
//! partitions between nodes, in one direction or both.

use std::time::Duration;

use super::Draw;

/// How bad the links are. One for a whole run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Links {
    /// Messages lost, of a thousand.
    pub loss_per_mille: u32,
    /// Messages that arrive twice, of a thousand.
    pub copies_per_mille: u32,
    /// Messages of which a copy with a flipped bit arrives too, of a thousand.
    pub damage_per_mille: u32,
    /// The least delay.
    pub delay_min: Duration,
    /// The mean additional delay. It differs for each message, so messages overtake each other.
    pub delay_mean: Duration,
}

impl Links {
    /// Links that only delay.
    #[must_use]
    pub fn good() -> Self {
        Self {
            loss_per_mille: 0,
            copies_per_mille: 0,
            damage_per_mille: 0,
            delay_min: Duration::from_micros(50),
            delay_mean: Duration::from_micros(100),
        }
    }
}

/// The largest message that passes a link with a wrong MTU.
const PACKET_BYTES_MAX: usize = 1_400;

/// TCP repeats a lost packet after this, and after twice as long each further time.
const REPEATED_AFTER: Duration = Duration::from_millis(200);
const LOSS_COUNT_MAX: u32 = 4;

/// A thin link drops a message that would have to wait longer.
const QUEUED_FOR_MAX: Duration = Duration::from_secs(2);

/// What is wrong with one direction of one link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flaw {
    /// Nothing passes.
    Cut,
    /// Only messages that fit one small packet pass.
    LosesLarge,
    /// Packets are lost, and TCP repeats them.
    Lossy {
        /// How many of a thousand.
        per_mille: u32,
    },
    /// Messages queue up.
    Thin {
        /// The rate at which they leave the queue.
        bytes_per_second: u32,
    },
}

/// What becomes of one message: the delays of the copies that arrive, and whether a damaged one does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Fate {
    pub first: Option<Duration>,
    pub copy: Option<Duration>,
    pub damaged: Option<Duration>,
    /// Whether a partition separates the nodes.
    pub walled: bool,
}

#[derive(Debug)]
pub(super) struct Network {
    node_count: usize,
    /// For each ordered pair of nodes, how many partitions block the link.
    walls: Vec<u32>,
    /// For each ordered pair of nodes, the flaw of the link, and until when the link is busy.
    flaws: Vec<Option<(Flaw, Duration)>>,
}

impl Network {
    pub fn new(node_count: usize) -> Self {
        Self { node_count, walls: vec![0; node_count * node_count], flaws: vec![None; node_count * node_count] }
    }

    /// Starts or ends a partition between the nodes on `side` and the others.
    pub fn wall(&mut self, side: &[bool], out: bool, back: bool, up: bool) {
        for from in 0..self.node_count {
            for to in 0..self.node_count {
                if (side[from] && !side[to] && out) || (!side[from] && side[to] && back) {
                    let walls = &mut self.walls[from * self.node_count + to];
                    *walls = if up { *walls + 1 } else { walls.saturating_sub(1) };
                }
            }
        }
    }

    /// Gives the link from one node to another a flaw, or mends it.
    pub fn set_flaw(&mut self, from: usize, to: usize, flaw: Option<Flaw>) {
        self.flaws[from * self.node_count + to] = flaw.map(|flaw| (flaw, Duration::ZERO));
    }

    pub fn heal(&mut self) {
        self.walls.fill(0);
        self.flaws.fill(None);
    }

    /// The delay that the flaw of a link adds to a message of this size, which is sent at `now`. `None` if the message is lost.
    pub fn hold_up(
        &mut self,
        from: usize,
        to: usize,
        bytes: usize,
        now: Duration,
        draw: &mut Draw,
    ) -> Option<Duration> {
        match &mut self.flaws[from * self.node_count + to] {
            None => Some(Duration::ZERO),
            Some((Flaw::Cut, _)) => None,
            Some((Flaw::LosesLarge, _)) => (bytes <= PACKET_BYTES_MAX).then_some(Duration::ZERO),
            Some((Flaw::Lossy { per_mille }, _)) => {
                let loss_count = (0..LOSS_COUNT_MAX).take_while(|_| draw.per_mille(*per_mille)).count();
                Some(REPEATED_AFTER * ((1 << loss_count) - 1))
            }
            Some((Flaw::Thin { bytes_per_second }, busy_until)) => {
                let arrives = now.max(*busy_until) + Duration::from_secs(bytes as u64) / *bytes_per_second;
                *busy_until = Some(arrives).filter(|arrives| *arrives - now <= QUEUED_FOR_MAX)?;
                Some(arrives - now)
            }
        }
    }

    pub fn is_walled(&self, from: usize, to: usize) -> bool {
        self.walls[from * self.node_count + to] > 0
    }

    pub fn fate(&self, from: usize, to: usize, links: &Links, draw: &mut Draw) -> Fate {
        if from == to {
            // Two processes of one node: a queue in memory.
            return Fate { first: Some(Duration::from_nanos(500 + draw.below(2_000))), ..Fate::default() };
        }
        if self.is_walled(from, to) {
            return Fate { walled: true, ..Fate::default() };
        }
        let delay = |draw: &mut Draw| links.delay_min + draw.around(links.delay_mean);
        Fate {
            first: (!draw.per_mille(links.loss_per_mille)).then(|| delay(draw)),
            copy: draw.per_mille(links.copies_per_mille).then(|| delay(draw)),
            damaged: draw.per_mille(links.damage_per_mille).then(|| delay(draw)),
            walled: false,
        }
    }
}
