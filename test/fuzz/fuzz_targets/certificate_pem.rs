//! Certificates and keys as users paste them: no panic.
#![no_main]

use flynn_router::DefaultCertificate;

libfuzzer_sys::fuzz_target!(|input: (&str, &str)| {
    let (chain, key) = input;
    let _ = DefaultCertificate::from_pem(chain, key);
    // Most inputs reach deeper code when one text serves as both.
    let both = format!("{chain}\n{key}");
    let _ = DefaultCertificate::from_pem(&both, &both);
});
