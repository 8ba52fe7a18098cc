//! JLB without a cluster: machines with all roles agree on their fleet and on the holder of each address, through cuts and one-way loss.

mod clients;
mod machine;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use expect_test::expect;
use quorate_checker::cast::View;
use quorate_checker::models::jlb::{flow, packet, severity};
use quorate_checker::simulate::{Bounds, Draw};
use quorate_checker::{Alarms, Cast, Faults, Seeds, explorable, simulate, simulated};
use quorate_model::{Context, Event, NodeId, Pid, Process, Service, wire_enum};
use quorate_protocols::jlb::{Mutant, Options, Packet, PeerMessage, ServiceAddress, Stage, Timer, pid};

use self::clients::Clients;
use self::machine::{Machine, Parts};
use crate::support::explored::{faults, holds, refuted};
use crate::support::simulated::{self, first, found};

const CLIENTS: Pid = Pid::client(99, 0);
const ADDRESSES: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::new(10, 0, 0, 100)), IpAddr::V4(Ipv4Addr::new(10, 0, 0, 101))];

const ONE_HOST: &str = "no two hosts of a view have the same flow";
const INFORMED: &str = "an informed tracker knows the host of each flow of its view";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Message {
    Peer(PeerMessage),
    /// Client to machine, and back.
    Request(Packet),
    Reply(Packet),
    /// Frames on the switch.
    Asks(ServiceAddress),
    Has(ServiceAddress),
    /// In the place of the links.
    Heard(NodeId),
    Silent(NodeId),
}

wire_enum! { Message, "message of a listed fleet",
    1 => Peer(message), 2 => Request(packet), 3 => Reply(packet), 4 => Asks(address), 5 => Has(address),
    6 => Heard(node), 7 => Silent(node),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Role {
    Machine(Box<Machine>),
    Clients(Clients),
}

explorable!(Role);
simulated!(Role);

impl Process for Role {
    type Message = Message;
    type Timer = (Service, Timer);
    type Record = ();

    fn on(&mut self, event: Event<Self>, cx: &mut Context<'_, Self>) {
        match self {
            Self::Machine(machine) => machine.on(event, cx),
            Self::Clients(clients) => clients.on(event, cx),
        }
    }

    fn replay(&mut self, (): ()) {}

    fn compact(&self) -> impl Iterator<Item = ()> {
        std::iter::empty()
    }
}

fn pid_of(node: NodeId) -> Pid {
    pid(Service::Ingress, node)
}

fn machines<'a>(view: &View<'a, Role>) -> impl Iterator<Item = &'a Machine> {
    view.processes().filter_map(|(_, role)| if let Role::Machine(machine) = role { Some(&**machine) } else { None })
}

fn holders(view: &View<'_, Role>, address: IpAddr) -> Vec<NodeId> {
    machines(view).filter(|machine| machine.takeover.holds(address)).map(|machine| machine.node).collect()
}

fn share_one_view(view: &View<'_, Role>) -> bool {
    let names = BTreeSet::from_iter(machines(view).map(|machine| machine.roster.view().name));
    let has_all = |own: &Machine| {
        let listed = |other: &Machine| own.roster.view().machines.get(&other.node).map(|entry| entry.epoch);
        machines(view).all(|other| listed(other) == Some(other.epoch))
    };
    names.len() == 1 && machines(view).all(has_all)
}

/// The machines 1 to `count`. In each pair of `deaf`, no message of the second reaches the first, although both share the switch.
fn cast(count: u32, parts: Parts, deaf: &[(u32, u32)], options: Options) -> Cast<Role> {
    let mut cast = Cast::new();
    for node in 1..=count {
        let unheard = deaf.iter().filter(|(own, _)| *own == node).map(|(_, other)| NodeId(*other)).collect();
        let machine = Machine::new(NodeId(node), count, parts, unheard, options);
        cast = cast.process(pid_of(NodeId(node)), Role::Machine(Box::new(machine)));
    }
    cast.reopens(|_, _, crashed, chance| match crashed {
        Role::Machine(machine) => Role::Machine(Box::new(machine.after_crash(chance))),
        clients @ Role::Clients(_) => clients.clone(),
    })
    .always(ONE_HOST, |view| {
        let mut flows = BTreeSet::new();
        machines(view).all(|machine| machine.open().all(|flow| flows.insert((machine.roster.view().name, flow))))
    })
    .always(INFORMED, |view| {
        machines(view).all(|own| {
            let mut fellows = machines(view).filter(|other| other.roster.view().name == own.roster.view().name);
            fellows.all(|host| {
                let knows = |flow| own.tracker.placements().get(&flow).is_some_and(|known| known.host == host.node);
                host.open().all(|flow| knows(flow) || !own.tracker.is_informed(&flow))
            })
        })
    })
}

/// What the links of a machine say, or what a client sends to it. Each happens at any time after the one before.
#[derive(Clone, Copy)]
enum Cue {
    Round,
    Silent(u32),
    Heard(u32),
    Syn,
}

/// Machines without links, each with its cues.
fn cued(scripts: &[&[Cue]], options: Options) -> Cast<Role> {
    let options = Options { tries_max: 1, returns_max: 0, ..options };
    let mut cast = cast(scripts.len() as u32, Parts::Roles, &[], options).absent(CLIENTS);
    for (node, script) in (1..).zip(scripts) {
        let message = |cue: &Cue| match *cue {
            Cue::Round => Message::Heard(NodeId(node)),
            Cue::Silent(other) => Message::Silent(NodeId(other)),
            Cue::Heard(other) => Message::Heard(NodeId(other)),
            Cue::Syn => Message::Request(packet(flow(0), Stage::Opens)),
        };
        cast = cast.tells(Pid::outside(node, 1), pid_of(NodeId(node)), script.iter().map(message));
    }
    cast.sometimes("all share a view, in which a host has the flow", |view| {
        share_one_view(view) && machines(view).any(|machine| machine.open().next().is_some())
    })
}

/// Two machines begin apart, each opens the same flow, and they meet.
fn healing(options: Options) -> Cast<Role> {
    use Cue::{Heard, Silent, Syn};
    cued(&[&[Silent(2), Syn, Heard(2)], &[Silent(1), Syn, Heard(1)]], options)
}

/// Two machines begin together, and only one of them takes the other for dead for a while.
fn one_sided(doubter: u32) -> Cast<Role> {
    use Cue::{Heard, Round, Silent, Syn};
    let other = 3 - doubter;
    let mut scripts = [&[Round, Silent(other), Syn, Heard(other)][..], &[Round, Syn]];
    scripts.rotate_left(doubter as usize - 1);
    cued(&scripts, Options::default())
}

fn without_alarms() -> Faults {
    faults().slow_disk(false).alarms(Alarms::Never)
}

#[test]
fn a_flow_is_at_one_host_of_a_view_when_two_parts_meet() {
    holds(&healing(Options::default()), without_alarms(), expect!["holds: 6115 states, 25575 transitions, depth 22"]);
    holds(
        &healing(Options::default()),
        without_alarms().losses(1),
        expect!["holds: 19166 states, 101825 transitions, depth 22"],
    );
    holds(
        &healing(Options::default()),
        without_alarms().copies(1),
        expect!["holds: 99688 states, 517202 transitions, depth 24"],
    );
}

#[test]
fn a_flow_is_at_one_host_of_a_view_when_only_one_machine_misses_the_other() {
    holds(&one_sided(1), without_alarms(), expect!["holds: 135490 states, 612687 transitions, depth 29"]);
    holds(&one_sided(2), without_alarms(), expect!["holds: 282281 states, 1295492 transitions, depth 29"]);
}

#[test]
fn a_flow_is_at_one_host_of_a_view_when_a_process_restarts() {
    use Cue::{Round, Syn};
    let together = cued(&[&[Round, Syn], &[Round]], Options::default());
    holds(&together, without_alarms().crashes(1), expect!["holds: 86762 states, 315335 transitions, depth 28"]);
}

#[test]
fn each_rule_of_the_roster_is_needed() {
    let broken = |mutant| healing(Options::default().breaking(mutant));
    refuted(
        &broken(Mutant::MergesFlows),
        without_alarms(),
        expect!["refuted in 9 steps: no two hosts of a view have the same flow"],
    );
    refuted(
        &broken(Mutant::RecallsAcrossViews),
        without_alarms(),
        expect!["refuted in 10 steps: an informed tracker knows the host of each flow of its view"],
    );
}

/// Two ingresses that bid for one address.
fn bidding(deaf: &[(u32, u32)], options: Options) -> Cast<Role> {
    cast(2, Parts::Takeover, deaf, options)
        .possible("the address can still get exactly one holder", |view| holders(view, ADDRESSES[0]).len() == 1)
}

fn exclusive(cast: Cast<Role>) -> Cast<Role> {
    cast.always("the address has one holder at most", |view| holders(view, ADDRESSES[0]).len() <= 1)
}

#[test]
fn ingresses_that_share_a_switch_never_both_hold_an_address_whichever_bids_are_lost() {
    let explored = |deaf| exclusive(bidding(deaf, Options::default()));
    holds(&explored(&[]), faults().slow_disk(false), expect!["holds: 19087 states, 25895 transitions, depth 381"]);
    holds(
        &explored(&[(1, 2)]),
        faults().slow_disk(false),
        expect!["holds: 17841 states, 24168 transitions, depth 315"],
    );
    holds(
        &explored(&[(2, 1)]),
        faults().slow_disk(false),
        expect!["holds: 73479 states, 100892 transitions, depth 376"],
    );
    holds(
        &explored(&[(1, 2), (2, 1)]),
        faults().slow_disk(false).crashes(1),
        expect!["holds: 92898 states, 194318 transitions, depth 297"],
    );
}

/// Three frames are the two questions of a second holder, and its first announcement.
#[test]
fn of_two_holders_one_remains_when_the_switch_heals() {
    holds(
        &bidding(&[(1, 2), (2, 1)], Options::default()),
        faults().slow_disk(false).losses(3),
        expect!["holds: 126043 states, 217084 transitions, depth 500"],
    );
}

#[test]
fn each_rule_of_the_takeover_is_needed() {
    let broken = |mutant| bidding(&[(1, 2), (2, 1)], Options::default().breaking(mutant));
    refuted(
        &exclusive(broken(Mutant::TakesUnasked)),
        faults().slow_disk(false),
        expect!["refuted in 18 steps: the address has one holder at most"],
    );
    refuted(
        &broken(Mutant::NeverYields),
        faults().slow_disk(false).losses(3),
        expect!["refuted in 18 steps: the address can still get exactly one holder"],
    );
}

/// Two to five machines with links and clients. Half of the runs have a link that loses all in one direction, for ever.
fn crowd(draw: &mut Draw, options: Options) -> Cast<Role> {
    let count = 2 + draw.below(4) as u32;
    let own = 1 + draw.below(count.into()) as u32;
    let other = (own + draw.below(u64::from(count) - 1) as u32) % count + 1;
    let deaf = Vec::from_iter(draw.per_mille(500).then_some((own, other)));
    // Two machines have no third one to relay.
    let stays_split = count == 2 && !deaf.is_empty();
    let clients = Clients::new((1..=count).map(NodeId).map(pid_of).collect(), 1 + draw.below(20) as u32);
    cast(count, Parts::All, &deaf, options)
        .process(CLIENTS, Role::Clients(clients))
        .finally("machines that hear each other share one view", move |view| stays_split || share_one_view(view))
        .finally("each address has one holder", |view| ADDRESSES.iter().all(|it| holders(view, *it).len() == 1))
        .finally("the addresses of one view have different holders", move |view| {
            stays_split || holders(view, ADDRESSES[0]) != holders(view, ADDRESSES[1])
        })
        .finally(
            "a connection breaks only if its host dies, or if its handshake has started over at another host",
            |view| {
                let Some(Role::Clients(clients)) = view.process(CLIENTS) else { return false };
                let lives = BTreeMap::from_iter(machines(view).map(|machine| (machine.node, machine.life)));
                clients.unfinished().all(|(flow, socket)| {
                    let has_died = socket.is_some_and(|(host, life)| lives[&host] > life);
                    let placed = machines(view).flat_map(|machine| &machine.placed).filter(|(own, _)| *own == flow);
                    has_died || BTreeSet::from_iter(placed).len() > 1
                })
            },
        )
        .sometimes("a host has got a flow back that it gave up", |view| machines(view).any(|it| it.has_reclaimed))
}

fn seeds(range: std::ops::Range<u64>) -> Seeds {
    let bounds = Bounds { settles_for: Duration::from_secs(40), check_every: 64, ..Bounds::default() };
    simulated::seeds(range).severity(severity()).bounds(bounds)
}

#[test]
fn under_every_fault_the_machines_meet_again_and_a_connection_breaks_only_with_its_host() {
    simulated::holds(&simulate(|draw: &mut Draw| crowd(draw, Options::default()), &seeds(first(3_000))));
    let broken = |draw: &mut Draw| crowd(draw, Options::default().breaking(Mutant::MergesFlows));
    found("MergesFlows", simulate(broken, &seeds(0..2_000)));
}
