//! A large cluster whose placement is simulated. The state of the `_system` log, the swami's rules, the rebalancer and the meters of writes
//! are those that ship. Paxos, leases and the data of chains are not there: other casts check them, and 3,000 members would take hours.
//!
//! | process | sends | and then |
//! |---------|-------|----------|
//! | a node | `Beat` each second, with the copies that it has finished and the weights that it has measured | copies and measures as it is told |
//! | the leader | `Duties` in answer | decides about chains and shifts. After a crash it knows only its log, like a new leader |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_control::swami::placement::{PlacementCommand, Rebalancer, WEIGHING_INTERVAL, WriteMeter};
use quorate_control::swami::{Answer, Command, Decision, Observed, State, System, decide};
use quorate_model::{Context, Event, Instant, Machine as _, NodeId, Pid, Process, wire_enum};

pub const LEADER: Pid = Pid::swami(0, 0);
const TICK: Duration = Duration::from_secs(1);
/// After this silence a node counts as down.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Keyspaces, each with a number.
type Pairs<T> = Vec<(u32, T)>;

#[derive(Clone, Debug)]
pub enum Message {
    /// A copy is named by the revision of its chain.
    Beat { copied: Pairs<u64>, weights: Pairs<u32> },
    /// The chains that the node joins, and those that it leads with their recorded weights.
    Duties { joins: Pairs<u64>, leads: Pairs<u32> },
}

wire_enum! { Message, "message", 1 => Beat { copied, weights }, 2 => Duties { joins, leads }, }

#[derive(Clone, Debug)]
pub enum Record {
    Command(Command),
    Snapshot(Box<State>),
}

wire_enum! { Record, "record", 1 => Command(command), 2 => Snapshot(state), }

#[derive(Clone)]
pub enum Role {
    Node(Node),
    Leader(Box<Leader>),
}

#[derive(Clone)]
pub struct Node {
    /// The writes that a keyspace gets in each second, on average.
    writes_per_s: fn(u32) -> u64,
    joins: Pairs<u64>,
    /// For each chain that it leads: the recorded weight, the revision of the keyspace, its meter, and when that was last read.
    leads: BTreeMap<u32, (u32, u64, WriteMeter, Instant)>,
}

#[derive(Clone)]
pub struct Leader {
    system: System,
    rebalancer: Rebalancer,
    heard_at: BTreeMap<NodeId, Instant>,
    copied: BTreeMap<u32, u64>,
    duties: BTreeMap<NodeId, (Pairs<u64>, Pairs<u32>)>,
    /// The revision from which `duties` were made.
    duties_revision: u64,
    /// When it last began a shift, or else when it started.
    pub shifted_at: Instant,
}

impl Role {
    pub fn node(writes_per_s: fn(u32) -> u64) -> Self {
        Self::Node(Node { writes_per_s, joins: Vec::new(), leads: BTreeMap::new() })
    }

    pub fn leader(system: System) -> Self {
        let now = Instant::default();
        let rebalancer = Rebalancer::new(system.state(), now);
        let (heard_at, copied, duties) = Default::default();
        Self::Leader(Box::new(Leader {
            system,
            rebalancer,
            heard_at,
            copied,
            duties,
            duties_revision: 0,
            shifted_at: now,
        }))
    }
}

impl Process for Role {
    type Message = Message;
    type Timer = ();
    type Record = Record;

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        if !matches!(event, Event::Message { .. }) {
            cx.set((), TICK..TICK * 11 / 10);
        }
        let commands = match (&mut *self, event) {
            (Self::Node(node), Event::Alarm(())) => return node.on_tick(cx),
            (Self::Node(node), Event::Message { message: Message::Duties { joins, leads }, .. }) => {
                return node.on_duties(joins, &leads, cx.now);
            }
            (Self::Leader(leader), Event::Start) => return leader.on_start(cx.now),
            (Self::Leader(leader), Event::Alarm(())) => leader.on_tick(cx.now),
            (Self::Leader(leader), Event::Message { from, message: Message::Beat { copied, weights } }) => {
                leader.on_beat(from, copied, cx);
                Vec::from_iter((!weights.is_empty()).then_some(Command::Placement(PlacementCommand::Weigh(weights))))
            }
            _ => return, // a node has nothing to do at its start
        };
        for command in commands {
            cx.append(self, Record::Command(command));
        }
    }

    fn replay(&mut self, record: Record) {
        let Self::Leader(leader) = self else { panic!("only the leader has a log") };
        match record {
            Record::Command(command) => drop::<Answer>(leader.system.apply(0, &command)),
            Record::Snapshot(state) => leader.system.restore(*state),
        }
    }

    fn compact(&self) -> impl Iterator<Item = Record> {
        let Self::Leader(leader) = self else { return None.into_iter() };
        Some(Record::Snapshot(Box::new(leader.state().clone()))).into_iter()
    }
}

impl Node {
    fn on_tick(&mut self, cx: &mut Context<'_, Role>) {
        let mut weights = Vec::new();
        for (number, (recorded, revision, meter, read_at)) in &mut self.leads {
            if cx.now - *read_at >= WEIGHING_INTERVAL {
                // From the least to the most is less than half, which would be a change of load and no noise.
                let percent = *cx.choose(&[85, 90, 100, 110, 115]);
                *revision += (self.writes_per_s)(*number) * (cx.now - *read_at).as_secs() * percent / 100;
                *read_at = cx.now;
                weights.extend(meter.changed(*recorded, *revision, cx.now).map(|weight| (*number, weight)));
            }
        }
        cx.send(LEADER, Message::Beat { copied: self.joins.clone(), weights });
    }

    fn on_duties(&mut self, joins: Pairs<u64>, leads: &Pairs<u32>, now: Instant) {
        self.joins = joins;
        self.leads.retain(|number, _| leads.iter().any(|(led, _)| led == number));
        for (number, weight) in leads {
            self.leads.entry(*number).or_insert((0, 0, WriteMeter::new(0, now), now)).0 = *weight;
        }
    }
}

impl Leader {
    pub fn state(&self) -> &State {
        self.system.state()
    }

    fn on_start(&mut self, now: Instant) {
        self.heard_at = self.state().nodes.keys().map(|node| (*node, now)).collect();
        (self.rebalancer, self.shifted_at) = (Rebalancer::new(self.state(), now), now);
    }

    fn on_beat(&mut self, from: Pid, copied: Pairs<u64>, cx: &mut Context<'_, Role>) {
        self.heard_at.insert(from.node, cx.now);
        self.copied.extend(copied);
        let (joins, leads) = self.duties.get(&from.node).cloned().unwrap_or_default();
        cx.send(from, Message::Duties { joins, leads });
    }

    fn on_tick(&mut self, now: Instant) -> Vec<Command> {
        let up: BTreeSet<_> =
            self.heard_at.iter().filter(|(_, at)| now - **at < SILENCE_MAX).map(|(node, _)| *node).collect();
        self.assign_duties();
        let state = self.system.state();
        let mut observed =
            Observed { may_serve: up.clone(), there: up.clone(), heard: up.clone(), ..Observed::default() };
        let mut commands = Vec::new();
        for (number, chain) in &state.chains {
            let members = chain.configuration.members();
            let is_whole = members.len() == chain.wanted_len as usize && members.iter().all(|node| up.contains(node));
            if is_whole && chain.configuration.joiner().is_none() && !state.moves.contains_key(number) {
                continue; // only to save time
            }
            (observed.caught_up, observed.retired) = (self.copied.get(number) == Some(&chain.revision), None);
            let mut decision = decide(state, *number, &observed);
            if let Some(Decision::Retire(node)) = decision {
                observed.retired = Some(node);
                decision = decide(state, *number, &observed);
            }
            if let Some(Decision::Change(change)) = decision {
                commands.push(Command::Change { chain: *number, change, expected: chain.revision });
            }
        }
        if let Some(command) = self.rebalancer.decide(state, &up, now) {
            self.shifted_at = now;
            commands.push(command);
        }
        commands
    }

    fn assign_duties(&mut self) {
        let state = self.system.state();
        if std::mem::replace(&mut self.duties_revision, state.revision) == state.revision {
            return;
        }
        self.duties.clear();
        for (number, chain) in &state.chains {
            self.duties.entry(chain.configuration.head()).or_default().1.push((*number, state.weight_of(*number)));
            if let Some(joiner) = chain.configuration.joiner() {
                self.duties.entry(joiner).or_default().0.push((*number, chain.revision));
            }
        }
    }
}

quorate_checker::simulated!(Role);
