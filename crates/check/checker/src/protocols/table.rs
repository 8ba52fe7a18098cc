//! The table of protocols. See [`Protocol`] for its columns.

use super::instance::{COPIES, CRASHES, LOSSES, Setting};
use super::simulation::labelled;
use super::{Protocol, Simulation, SmallInstance, instances};
use crate::models::{
    abd, alf, chain, chain_moves, cluster, gossip, jlb, paxos_log, paxos_register, paxos_store, push_pull, store,
    swami, two_phase_commit,
};

/// All protocols, in the order in which they build on each other.
pub static PROTOCOLS: &[Protocol] = &[
    Protocol {
        name: "chain",
        about: "Chain replication: clients append to lists and read them, at any member",
        modules: &["chain", "operation"],
        exploration: SmallInstance {
            settings: &[nodes("How many members.", 5, 2), APPENDS, READS, crashes(1), losses(0), copies(0)],
            build: instances::chain,
            examples: &[
                ("", "two members, one crash: a second"),
                ("--nodes 3 --crashes 1", "23 million states: a few minutes"),
                ("--nodes 2 --losses 1 --copies 1", ""),
            ],
        },
        simulations: &[
            Simulation::of("lists", |draw| labelled(chain::cast(&chain::drawn(draw)))),
            Simulation::of("store", |draw| labelled(store::drawn(draw))),
        ],
    },
    Protocol {
        name: "paxos",
        about: "A log that Paxos decides: the leader orders what clients append, and a majority votes on it",
        modules: &["paxos", "paxos/log", "operation"],
        exploration: SmallInstance {
            settings: &[nodes("How many members.", 5, 2), APPENDS, READS, crashes(1), losses(0), copies(0)],
            build: instances::paxos,
            examples: &[("", ""), ("--nodes 3 --crashes 0", "")],
        },
        simulations: &[
            Simulation::of("lists", |draw| labelled(paxos_log::cast(&paxos_log::drawn(draw))))
                .within(paxos_log::bounds),
            Simulation::of("store", |draw| labelled(paxos_store::drawn(draw))).within(paxos_log::bounds),
            Simulation::of("lists with little room and storage of their own", |draw| {
                labelled(paxos_log::with_storage(&paxos_log::drawn_stored(draw)))
            })
            .within(paxos_log::bounds),
            Simulation::of("lists on disks that are lost", |draw| {
                labelled(paxos_log::cast(&paxos_log::drawn_losing(draw)))
            })
            .with(paxos_log::losing_severity, paxos_log::bounds),
        ],
    },
    Protocol {
        name: "paxos-register",
        about: "Paxos for one value: a register that is written once, whoever writes",
        modules: &["paxos", "paxos/register"],
        exploration: SmallInstance {
            settings: &[
                nodes("How many acceptors.", 5, 3),
                Setting::number("writers", 1..=3, 2, "How many clients write, each of them another value."),
                crashes(0),
                losses(0),
                copies(0),
            ],
            build: instances::paxos_register,
            examples: &[("", ""), ("--nodes 2 --crashes 1", "")],
        },
        simulations: &[Simulation::of("register", |draw| labelled(paxos_register::cast(&paxos_register::drawn(draw))))
            .within(paxos_log::bounds)],
    },
    Protocol {
        name: "abd",
        about: "Atomic registers on quorums, which keyspaces of the kind `quorum` use",
        modules: &["abd"],
        exploration: SmallInstance {
            settings: &[
                nodes("How many storages.", 5, 3),
                Setting::number("writes", 0..=5, 1, "How many writes one client asks for, one after the other."),
                Setting::number("reads", 0..=5, 2, "How many reads another client asks for, one after the other."),
                Setting::number(
                    CRASHES,
                    0..=FAULTS_MAX,
                    1,
                    "How many crashes of one storage, at any moment; restarts are free.",
                ),
                losses(0),
                copies(0),
            ],
            build: instances::abd,
            examples: &[("", ""), ("--writes 2 --crashes 0", "")],
        },
        simulations: &[
            Simulation::of("registers", |draw| labelled(abd::cast(&abd::drawn(draw)))),
            Simulation::of("registers on disks that are lost", |draw| labelled(abd::cast(&abd::drawn_losing(draw))))
                .with(abd::losing_severity, abd::losing_bounds),
            Simulation::of("registers that move to another node", |draw| labelled(abd::cast(&abd::drawn_moving(draw)))),
        ],
    },
    Protocol {
        name: "alf",
        about: "Locks with a lease and a fence: one client at a time has the lock, by its own clock",
        modules: &["alf"],
        exploration: SmallInstance {
            settings: &[
                Setting::number("clients", 1..=3, 2, "How many clients want the lock."),
                Setting::number("ticks", 1..=20, 4, "For how many ticks time goes on; a lease lasts for three."),
            ],
            build: instances::alf,
            examples: &[("", ""), ("--ticks 5", "")],
        },
        simulations: &[Simulation::of("lock", |draw| labelled(alf::simulated(&alf::drawn(draw))))],
    },
    Protocol {
        name: "two-phase-commit",
        about: "Two-phase commit: all databases commit a transaction, or none does",
        modules: &["two_phase_commit"],
        exploration: SmallInstance {
            settings: &[
                Setting::number("databases", 1..=5, 2, "How many databases take part."),
                Setting::switch("register", "Keep the outcome in a write-once register, not in the coordinator's log."),
                Setting::switch("mortal", "Let the coordinator never return from a crash."),
                crashes(1),
                losses(1),
                copies(0),
            ],
            build: instances::two_phase_commit,
            examples: &[
                ("", "the textbook form"),
                ("--register --mortal", "does not block; without --register it does"),
            ],
        },
        simulations: &[Simulation::of("branches", |draw| {
            labelled(two_phase_commit::cast(&two_phase_commit::drawn(draw)))
        })],
    },
    Protocol {
        name: "gossip",
        about: "Membership by gossip: members probe each other and spread who is there (keyspaces that gossip: `push-pull`)",
        modules: &["gossip"],
        exploration: SmallInstance {
            settings: &[
                Setting::number("nodes", 2..=5, 3, "How many members."),
                Setting::switch(
                    "strangers",
                    "Let members know only the first two at first, and meet the others by them.",
                ),
                Setting::switch("silent", "Let the last member fall silent for good, at any moment."),
                crashes(0),
                losses(2),
                copies(0),
            ],
            build: instances::gossip,
            examples: &[
                ("", "three members, two losses: a second"),
                ("--strangers --losses 0", "members that meet by their seeds"),
                ("--crashes 1 --losses 1", "3.6 million states: a minute or two"),
                ("--silent --losses 1", "one falls silent for good"),
            ],
        },
        simulations: &[Simulation::of("members", |draw| labelled(gossip::simulated(&gossip::drawn(draw))))
            .with(gossip::severity, gossip::bounds)],
    },
    Protocol {
        name: "push-pull",
        about: "The store that gossips, which keyspaces of the kind `gossip` use: replicas come to hold the same",
        modules: &["gossip/push_pull"],
        exploration: SmallInstance {
            settings: &[
                nodes("How many replicas; a client of each writes the same key.", 4, 2),
                crashes(1),
                losses(0),
                copies(0),
            ],
            build: instances::push_pull,
            examples: &[("", ""), ("--crashes 0 --losses 1 --copies 1", "")],
        },
        simulations: &[
            Simulation::of("replicas", |draw| labelled(push_pull::simulated(&push_pull::drawn(draw))))
                .within(push_pull::bounds),
            Simulation::of("replicas on disks that are lost", |draw| {
                labelled(push_pull::simulated(&push_pull::drawn_losable(draw)))
            })
            .with(push_pull::severity, push_pull::bounds),
        ],
    },
    Protocol {
        name: "moves",
        about: "Moves of keyspaces: nodes join a chain and leave it while clients write and read",
        modules: &["chain"],
        exploration: SmallInstance {
            settings: &[
                nodes("How many members the chain begins with.", 4, 2),
                Setting::switch("join", "Let a node join the chain; without this flag its head leaves it."),
                crashes(0),
                losses(0),
                copies(0),
            ],
            build: instances::moves,
            examples: &[("", ""), ("--nodes 1 --join", "")],
        },
        simulations: &[
            Simulation::of("lists", |draw| labelled(chain_moves::cast(&chain_moves::drawn(draw))))
                .within(chain_moves::bounds),
            Simulation::of("whole keyspaces", |draw| labelled(cluster::cast(&cluster::drawn_moving(draw))))
                .with(cluster::severity, cluster::bounds),
        ],
    },
    Protocol {
        name: "swami",
        about: "Swami, which decides who the members of a chain are, and grants them leases",
        modules: &["swami"],
        exploration: SmallInstance {
            settings: &[
                Setting::number("lease", 1..=5, 2, "For how many ticks a lease lasts."),
                Setting::number("ticks", 1..=10, 2, "For how many ticks time goes on."),
            ],
            build: instances::swami,
            examples: &[("", ""), ("--ticks 3", "")],
        },
        simulations: &[
            Simulation::of("chain", |draw| labelled(swami::cast(&swami::drawn(draw))))
                .with(swami::severity, swami::bounds),
            Simulation::of("chain, while the members of the `_system` log change", |draw| {
                labelled(swami::cast(&swami::drawn_electing(draw)))
            })
            .with(swami::severity, swami::bounds),
        ],
    },
    Protocol {
        name: "cluster",
        about: "Whole clusters: on three to five nodes everything that a node runs, as it ships",
        modules: &["cluster", "mesh", "part", "auth", "settings"],
        exploration: SmallInstance {
            settings: &[
                Setting::number("nodes", 1..=3, 2, "How many nodes."),
                Setting::number(
                    "alarms",
                    0..=FAULTS_MAX,
                    8,
                    "How many alarms ring; without a bound they would ring for ever.",
                ),
                crashes(0),
                losses(0),
                copies(0),
            ],
            build: instances::cluster,
            examples: &[("", ""), ("--nodes 1 --crashes 1", "")],
        },
        simulations: &[
            Simulation::of("lists", |draw| labelled(cluster::with_some_meshes(draw)))
                .with(cluster::severity, cluster::bounds),
            Simulation::of("lists and users", |draw| labelled(cluster::with_users(draw)))
                .with(cluster::severity, cluster::bounds),
        ],
    },
    Protocol {
        name: "jlb",
        about: "The packet balancer: two ingresses, two flow trackers and two hosts keep a flow at one host",
        modules: &["jlb"],
        exploration: SmallInstance {
            settings: &[
                Setting::number("packets", 1..=2, 1, "How many ingresses get a packet that opens the flow."),
                Setting::switch("full", "Let the hosts be at their limit."),
                Setting::switch("evict", "Take a live tracker for dead."),
                crashes(1),
                losses(0),
                copies(0),
            ],
            build: instances::jlb,
            examples: &[("", ""), ("--packets 2", "a few seconds"), ("--crashes 0 --full --evict", "")],
        },
        simulations: &[Simulation::of("connections", |draw| labelled(jlb::crowd(&jlb::drawn(draw), draw)))
            .with(jlb::severity, jlb::bounds)],
    },
];

/// The most faults of one kind in an exploration.
const FAULTS_MAX: u32 = u16::MAX as u32;

const fn nodes(help: &'static str, most: u32, default: u32) -> Setting {
    Setting::number("nodes", 1..=most, default, help)
}

const APPENDS: Setting = Setting::number(
    "appends",
    0..=u32::MAX,
    1,
    "How many appends the client of the first member asks for, one after the other.",
);

const READS: Setting = Setting::number(
    "reads",
    0..=u32::MAX,
    1,
    "How many reads the client of the second member asks for, one after the other.",
);

const fn crashes(default: u32) -> Setting {
    Setting::number(
        CRASHES,
        0..=FAULTS_MAX,
        default,
        "How many crashes, of any process at any moment; restarts are free.",
    )
}

const fn losses(default: u32) -> Setting {
    Setting::number(LOSSES, 0..=FAULTS_MAX, default, "How many messages are lost.")
}

const fn copies(default: u32) -> Setting {
    Setting::number(COPIES, 0..=FAULTS_MAX, default, "How many messages arrive twice.")
}
