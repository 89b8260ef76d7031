//! The words of `flynn autoscale set`, which are also the stored form of a rule.

#![no_main]

use flynn_types::scaling::Autoscale;

libfuzzer_sys::fuzz_target!(|text: &str| {
    if let Ok(rule) = text.parse::<Autoscale>() {
        assert_eq!(rule.to_string().parse(), Ok(rule));
    }
});
