//! Route files: no panic while parsing and validating them.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| flynn_router::fuzz::route_file(bytes));
