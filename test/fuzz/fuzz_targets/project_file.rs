//! Any bytes as each kind of file that a project has: no panic.
#![no_main]

use std::collections::{BTreeMap, BTreeSet};

use flynn_project_types::{Entry, SourceTree};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    for name in ["compose.yaml", "flynn.toml", "template.toml", ".env"] {
        let mut tree = SourceTree { is_complete: true, ..SourceTree::default() };
        tree.entries.insert("compose.yaml".into(), Entry::file("services: {web: {image: a, env_file: .env}}"));
        tree.entries.insert(name.into(), Entry::file(bytes));

        flynn_project_file::read(&flynn_project_file::Input {
            tree: &tree,
            files: &[],
            folder: "",
            project: "shop",
            domain: "example.com",
            has_tls: true,
            variables: &BTreeMap::new(),
            approved: &BTreeSet::new(),
            seed: [0; 32],
        });
    }
});
