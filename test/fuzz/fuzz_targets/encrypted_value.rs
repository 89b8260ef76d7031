//! Values of the controller's database: no panic, and any text comes back, also one that looks encrypted.
#![no_main]

use flynn_keyring::Keyring;

libfuzzer_sys::fuzz_target!(|text: &str| {
    let with_key = Keyring { current: "1".repeat(64).parse().ok(), others: Vec::new() };
    for keyring in [with_key, Keyring::default()] {
        let _ = keyring.decrypt(text);
        assert_eq!(keyring.decrypt(&keyring.encrypt(text)).as_deref(), Ok(text));
        if let Ok(plain) = serde_json::from_str::<serde_json::Value>(text) {
            let mut stored = plain.clone();
            keyring.encrypt_json("data", &mut stored);
            assert_eq!(keyring.decrypt_json("data", &mut stored).map(|()| stored), Ok(plain));
        }
    }
});
