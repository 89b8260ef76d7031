//! HTTP/1 requests: no panic, and rejection does not depend on how the bytes are split.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: (u8, &[u8])| {
    let (size, bytes) = input;
    flynn_router::fuzz::request_heads(bytes, usize::from(size));
});
