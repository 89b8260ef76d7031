//! HTTP/2 frames from clients: no panic, and flood detection does not depend on how the bytes are split.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: (u8, &[u8])| {
    let (size, bytes) = input;
    flynn_router::fuzz::http2_frames(bytes, usize::from(size));
});
