//! HTTP/1 responses from backends: no panic, and the result does not depend on how the bytes are split.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: (u8, &[u8])| {
    let (size, bytes) = input;
    flynn_router::fuzz::responses(bytes, usize::from(size));
});
