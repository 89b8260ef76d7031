//! `script/lib/rustc` and its cache, in checkouts of a small workspace.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../script");
const WORD: &str = "word/src/lib.rs";

/// The program `app` prints what `phrase` gets from `word`.
const FILES: [(&str, &str); 8] = [
    ("Cargo.toml", "[workspace]\nmembers = ['app']\nresolver = '3'"),
    ("app/Cargo.toml", "package = { name = 'app', edition = '2024' }\ndependencies.phrase.path = '../phrase'"),
    ("app/src/main.rs", r#"fn main() { print!("{}", phrase::get()); }"#),
    ("phrase/Cargo.toml", "package = { name = 'phrase', edition = '2024' }\ndependencies.word.path = '../word'"),
    ("phrase/src/lib.rs", "pub fn get() -> String { word::get() }"),
    ("word/Cargo.toml", "package = { name = 'word', edition = '2024' }"),
    (WORD, r#"pub fn get() -> String { include_str!("../../the word").into() }"#),
    ("the word", "cod"),
];

/// Checkouts that share a cache.
struct Machine(tempfile::TempDir);

impl Machine {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn check_out(&self, changes: &[(&str, &str)]) -> PathBuf {
        let root = tempfile::tempdir_in(self.0.path()).unwrap().keep();
        std::os::unix::fs::symlink(SCRIPTS, root.join("script")).unwrap();
        fs::create_dir(root.join("dashboard")).unwrap();
        for (name, content) in FILES.iter().chain(changes) {
            let path = root.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        root
    }

    /// Returns both outputs of a command line that succeeds.
    fn shell(&self, root: &Path, line: &str) -> String {
        let mut bash = Command::new("bash");
        bash.args(["-ec", &format!("exec 2>&1; . script/lib/build.sh; {line}")]).current_dir(root);
        bash.env("XDG_CACHE_HOME", self.0.path()).env("CARGO_INCREMENTAL", "0").env_remove("CARGO_TARGET_DIR");

        let output = bash.output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{line}: {text}");
        text
    }

    fn run_app(&self, root: &Path) -> String {
        self.shell(root, "dev_cargo run --quiet")
    }
}

#[test]
fn a_second_clone_compiles_nothing_unless_the_cache_is_damaged() {
    let machine = Machine::new();
    let first = machine.check_out(&[]);
    let saving_times = || machine.shell(&first, "stat --format=%y ../flynn/crates/*/digest");
    // The format of the messages is no input.
    assert_eq!(machine.shell(&first, "dev_cargo run --quiet --message-format short"), "cod");
    let before = saving_times();

    let second = machine.check_out(&[]);
    assert_eq!(machine.run_app(&second), "cod");
    assert_eq!((before.lines().count(), &before), (3, &saving_times()));

    machine.shell(&first, "truncate --size=100 ../flynn/crates/*/files/*");
    assert_eq!(machine.run_app(&machine.check_out(&[])), "cod");

    // Cargo must watch the files of this clone, and not those of the first.
    fs::write(second.join("the word"), "eel").unwrap();
    assert_eq!(machine.run_app(&second), "eel");
}

#[test]
fn a_change_in_an_indirect_dependency_reaches_the_program_of_a_new_clone() {
    let machine = Machine::new();
    assert_eq!(machine.run_app(&machine.check_out(&[])), "cod");

    assert_eq!(machine.run_app(&machine.check_out(&[("the word", "eel")])), "eel");

    for word in ["ray", "dab"] {
        let code = format!("pub fn get() -> String {{ {word:?}.into() }}");
        assert_eq!(machine.run_app(&machine.check_out(&[(WORD, &code)])), word);
    }
}

#[test]
fn a_crate_that_reads_its_path_gets_that_of_its_own_clone() {
    let machine = Machine::new();
    for _ in 0..2 {
        let root = machine.check_out(&[(WORD, r#"pub fn get() -> String { env!("CARGO_MANIFEST_DIR").into() }"#)]);
        assert_eq!(Path::new(&machine.run_app(&root)), root.join("word"));
    }
}

#[test]
fn a_lint_fails_the_build_of_every_clone_whether_or_not_the_crate_has_unit_tests() {
    let machine = Machine::new();
    let lint = (WORD, "pub fn get() -> String { return String::new(); }");
    let no_tests = ("word/Cargo.toml", "package = { name = 'word', edition = '2024' }\n[lib]\ntest = false");

    for changes in [&[lint][..], &[lint], &[lint, no_tests], &[lint, no_tests]] {
        let output =
            machine.shell(&machine.check_out(changes), "! build_without_warnings --package word --lib --tests");
        assert!(output.contains("needless_return"), "{output}");
    }
}
