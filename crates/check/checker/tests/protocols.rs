//! The table of protocols, which `quorate check` and `quorate simulate` offer: every row is complete, and holds.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use expect_test::expect;
use quorate_checker::protocols::{PROTOCOLS, Setting, Settings};

/// The module `name` of a folder, and all folders in it that are modules with a `mod.rs`.
fn modules(folder: &Path, name: &str, found: &mut BTreeSet<String>) {
    found.insert(name.to_owned());
    let Ok(entries) = folder.join(name).read_dir() else { return }; // one file
    for entry in entries {
        let entry = entry.expect("the folder can be read");
        if entry.path().join("mod.rs").exists() {
            modules(folder, &format!("{name}/{}", entry.file_name().to_string_lossy()), found);
        }
    }
}

#[test]
fn every_module_of_the_protocols_is_offered() {
    let mut all = BTreeSet::new();
    for folder in ["../../core/protocols/src", "../../store/control/src"] {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
        let library = std::fs::read_to_string(source.join("lib.rs")).expect("the source is there");
        for name in library.lines().filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';')) {
            modules(&source, name, &mut all);
        }
    }
    assert!(all.len() > 8, "the modules are found: {all:?}");
    let offered: BTreeSet<String> = PROTOCOLS.iter().flat_map(|it| it.modules).map(|name| (*name).to_owned()).collect();
    assert_eq!(offered, all);
}

#[test]
fn every_protocol_holds_with_its_default_settings() {
    let mut verdicts = String::new();
    for protocol in PROTOCOLS {
        let small = &protocol.exploration;
        let instance = (small.build)(&Settings::new(small.settings, Setting::default));
        let run = instance.explore(2, Duration::from_secs(300), &mut |_| {});
        println!("{}: {run}", protocol.name);
        writeln!(verdicts, "{}: {}", protocol.name, run.verdict).expect("a string takes everything");
        assert!(!instance.example().is_empty(), "{} has a run to look at", protocol.name);
    }
    expect![[r#"
        chain: holds: 351622 states, 1412571 transitions, depth 45
        paxos: holds: 20124 states, 46926 transitions, depth 47
        paxos-register: holds: 960287 states, 5244226 transitions, depth 32
        abd: holds: 87712 states, 361041 transitions, depth 44
        alf: holds: 294844 states, 478312 transitions, depth 20
        two-phase-commit: holds: 7371 states, 25656 transitions, depth 21
        gossip: holds: 20094 states, 39968 transitions, depth 26
        push-pull: holds: 8582 states, 13732 transitions, depth 33
        moves: holds: 14261 states, 54677 transitions, depth 23
        swami: holds: 113879 states, 596043 transitions, depth 25
        cluster: holds: 2234707 states, 9468940 transitions, depth 81
        jlb: holds: 15263 states, 31830 transitions, depth 33
    "#]]
    .assert_eq(&verdicts);
}

#[test]
fn every_protocol_holds_in_some_histories() {
    for protocol in PROTOCOLS {
        for simulation in protocol.simulations {
            let report = simulation.run(0..10, 2, Duration::MAX, &|| {});
            assert!(report.failure.is_none(), "{}, {}: {report}", protocol.name, simulation.machine);
        }
        let history = protocol.simulations[0].diagram(protocol.name, 0);
        assert!(!history.steps.is_empty(), "{} has a history to look at", protocol.name);
        assert_eq!(history.steps.iter().find(|step| step.label.contains('{')), None, "labels are no debug text");
    }
}
