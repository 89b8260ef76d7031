//! Tokens as people paste them: no panic, and white space around one changes nothing.
#![no_main]

use flynn_membership::JoinToken;

libfuzzer_sys::fuzz_target!(|text: &str| {
    assert_eq!(text.parse::<JoinToken>(), format!(" {text}\r\n").parse());
});
