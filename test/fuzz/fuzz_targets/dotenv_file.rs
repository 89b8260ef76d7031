//! `.env` files in any encoding: no panic, and no name that a job's environment cannot hold.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let Ok(text) = flynn_text::decode(bytes) else { return };
    for (name, _) in flynn_text::dotenv::parse(&text).unwrap_or_default() {
        assert!(!name.is_empty() && !name.contains(['=', '\n']));
    }
});
