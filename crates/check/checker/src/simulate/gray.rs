//! Gray failures: plans in which a minority of the nodes half fails for a long time, while the others are healthy and reach each other.

use std::ops::Range;
use std::time::Duration;

use super::{Draw, Fault, Flaw, Plan};

/// The faults begin when all nodes have learned how punctual the others are.
const BEGINS: Range<Duration> = Duration::from_secs(3)..Duration::from_secs(4);

/// The time between the faults of two nodes, unless they begin together.
const APART: Duration = Duration::from_secs(2);

/// What is wrong with one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ailment {
    /// Some of its links are cut, each in one direction or in both. At least one to a healthy node works.
    SomeLinks,
    /// All its links have this flaw, in one direction or in both.
    AllLinks(Flaw),
    /// Its disk has no room.
    FullDisk,
    /// Its syncs do not end.
    HangingDisk,
    /// It stands still.
    Pause,
    /// It is told to stop, ends soon afterwards, and starts again.
    Stop,
}

impl Ailment {
    /// One of each kind.
    pub const ALL: [Self; 9] = [
        Self::SomeLinks,
        Self::AllLinks(Flaw::Cut),
        Self::AllLinks(Flaw::LosesLarge),
        Self::AllLinks(Flaw::Lossy { per_mille: 250 }),
        Self::AllLinks(Flaw::Thin { bytes_per_second: 125_000 }),
        Self::FullDisk,
        Self::HangingDisk,
        Self::Pause,
        Self::Stop,
    ];
}

/// Whether an ailment stays.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Course {
    /// It stays until everything is healed.
    Lasting,
    /// It comes and goes, with breaks of less than two and a half seconds.
    Flapping,
}

impl Plan {
    /// A run in which each of the `ailing` nodes, counted from 0, has its ailment until `heals_at`.
    pub fn gray(node_count: usize, ailing: &[(usize, Ailment, Course)], heals_at: Duration, draw: &mut Draw) -> Self {
        let healthy: Vec<_> = (0..node_count).filter(|node| ailing.iter().all(|(other, ..)| other != node)).collect();
        let (mut faults, mut begins) = (Vec::new(), draw.between(&BEGINS));
        for &(node, ailment, course) in ailing {
            let links = drawn_links(node, node_count, ailment, *draw.pick(&healthy), draw);
            let (lasts, pause) = match course {
                Course::Lasting => (heals_at, Duration::ZERO),
                Course::Flapping => {
                    let mut time =
                        |millis_max| draw.between(&(Duration::from_millis(600)..Duration::from_millis(millis_max)));
                    (time(3_000), time(2_500))
                }
            };
            for at in (0..).map(|round| begins + (lasts + pause) * round).take_while(|at| *at < heals_at) {
                faults.extend(faults_of(node, ailment, &links, lasts).into_iter().map(|fault| (at, fault)));
            }
            begins += APART * draw.below(2) as u32;
        }
        faults.sort_by_key(|(at, _)| *at);
        Self { heals_at, faults, ..Self::calm(node_count) }
    }
}

/// The directed links that an ailment of `node` concerns.
fn drawn_links(node: usize, node_count: usize, ailment: Ailment, spared: usize, draw: &mut Draw) -> Vec<[usize; 2]> {
    let directions = |draw: &mut Draw| *draw.pick(&[(true, true), (true, false), (false, true)]);
    let mut others: Vec<_> = (0..node_count).filter(|other| *other != node).collect();
    let alike = directions(draw);
    if ailment == Ailment::SomeLinks {
        others.retain(|other| *other != spared);
        let surely = *draw.pick(&others);
        others.retain(|other| *other == surely || draw.per_mille(500));
    }
    let mut links = Vec::new();
    for other in others {
        let (out, back) = if ailment == Ailment::SomeLinks { directions(draw) } else { alike };
        links.extend([out.then_some([node, other]), back.then_some([other, node])].into_iter().flatten());
    }
    links
}

fn faults_of(node: usize, ailment: Ailment, links: &[[usize; 2]], lasts: Duration) -> Vec<Fault> {
    let flawed = |flaw| links.iter().map(|&[from, to]| Fault::Link { from, to, flaw, lasts }).collect();
    match ailment {
        Ailment::SomeLinks => flawed(Flaw::Cut),
        Ailment::AllLinks(flaw) => flawed(flaw),
        Ailment::FullDisk => vec![Fault::FullDisk { node, lasts }],
        Ailment::HangingDisk => vec![Fault::HangingDisk { node, lasts }],
        Ailment::Pause => vec![Fault::Pause { node, lasts }],
        Ailment::Stop => vec![Fault::Stop { node, down: lasts }],
    }
}
