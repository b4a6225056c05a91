#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    candor_fuzz::server_sent_events(bytes);
});
