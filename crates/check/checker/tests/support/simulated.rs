//! What all simulations have in common.

use std::ops::Range;

use quorate_checker::Seeds;
use quorate_checker::simulate::Report;

/// A mutant must be found within this many seeds.
pub const MUTANT_SEEDS_MAX: u64 = 20_000;

/// The first seeds: `count` of them with the feature `proofs`, and a tenth of that in everyday tests.
pub const fn first(count: u64) -> Range<u64> {
    0..if cfg!(feature = "proofs") { count } else { count / 10 }
}

/// Runs these seeds on all processors.
pub fn seeds(range: Range<u64>) -> Seeds {
    Seeds::new(range).threads(std::thread::available_parallelism().map_or(1, usize::from))
}

/// Asserts that no run broke a claim, and that every `sometimes` claim came true in some run.
pub fn holds(report: &Report) {
    println!("{report}");
    assert!(report.holds(), "{report}");
}

/// Asserts that some run exposed the mutant, and returns the claim that the run broke.
pub fn found(name: &str, report: Report) -> String {
    let failure = report.failure.unwrap_or_else(|| panic!("{name}: not found in {} runs", report.runs));
    println!("{name}: seed {}, {:.1?}: {}", failure.seed, report.elapsed, failure.property);
    failure.property
}
