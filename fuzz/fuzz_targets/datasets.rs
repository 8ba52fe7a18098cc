//! `RUSTC_BOOTSTRAP=1 cargo fuzz run datasets -s none`
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quorate_states_language::dataset::fuzz(bytes));
