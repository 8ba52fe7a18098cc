//! `RUSTC_BOOTSTRAP=1 cargo fuzz run aws_answers -s none`
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quorate_aws::fuzz::answers(bytes));
