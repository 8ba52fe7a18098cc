//! `RUSTC_BOOTSTRAP=1 cargo fuzz run proxy_imports -s none`, after `fuzz/sow`
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    quorate_proxy_import::fuzz::all_formats(bytes);
});
