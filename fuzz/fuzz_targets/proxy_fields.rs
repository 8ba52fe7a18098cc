//! `RUSTC_BOOTSTRAP=1 cargo fuzz run proxy_fields -s none --features proxy`, after `fuzz/sow`
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    quorate_proxy::fuzz::fields(bytes);
});
