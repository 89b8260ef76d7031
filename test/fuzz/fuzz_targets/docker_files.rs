//! A `Dockerfile` and a `.dockerignore`, whose patterns `COPY` shares: no panic, and no slow match.
#![no_main]

use std::collections::BTreeMap;

use flynn_dockerfile::{Dockerfile, IgnoreRules};

libfuzzer_sys::fuzz_target!(|text: &str| {
    if let Ok(dockerfile) = Dockerfile::parse(text) {
        let _ = dockerfile.plan(&BTreeMap::new());
    }

    // The last line is the path, because the patterns would hardly match a fixed one.
    let (patterns, path) = text.trim_end().rsplit_once('\n').unwrap_or((text, ""));
    if let Ok(rules) = IgnoreRules::parse(patterns) {
        rules.excludes(path);
    }
});
