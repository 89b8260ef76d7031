//! Extracts commands from the documentation, so that tests can run them.
//!
//! [`documented_commands`] finds a program's command lines: in the shell blocks of the README and `docs/`, and between backticks there
//! and in source files, which print them as hints. [`blocks`] returns a page's shell blocks, [`console_examples`] returns its
//! console examples with their output, and [`IdMap`] compares that output with the actual one.

#![forbid(unsafe_code)]

mod console;
mod id_map;
mod shell;

use std::path::{Path, PathBuf};

pub use console::{ConsoleExample, console_examples, with_output};
pub use id_map::IdMap;

/// Paths and contents of the pages that show every `flynn` command with its output: the manual, and the commands it
/// omits.
pub const CLIENT_PAGES: [(&str, &str); 2] = [
    ("docs/reference/commands.md", include_str!("../../../docs/reference/commands.md")),
    ("test/documents/client.md", include_str!("../client.md")),
];

/// A command line in the documentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DocumentedCommand {
    /// File and line.
    pub location: String,
    /// The arguments after the program's name.
    pub words: Vec<String>,
    /// The command may be incomplete: it is part of a sentence, or ends in an ellipsis.
    pub is_partial: bool,
}

impl DocumentedCommand {
    /// Cuts the arguments off at an ellipsis.
    fn new(location: String, mut words: Vec<String>, is_partial: bool) -> Self {
        let end = words.iter().position(|word| word == "…" || word == "...");
        words.truncate(end.unwrap_or(words.len()));
        Self { location, words, is_partial: is_partial || end.is_some() }
    }
}

/// A shell block of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The line of the opening fence, counted from 1.
    pub line: usize,
    pub text: String,
}

/// Returns all documented command lines of a program.
///
/// # Panics
/// When the repository cannot be read.
pub fn documented_commands(program: &str) -> Vec<DocumentedCommand> {
    let root = &flynn_test_support::checkout::path("");
    let mut files = vec![root.join("README.md")];
    for dir in ["docs", "bin", "crates"] {
        collect(&root.join(dir), &mut files);
    }
    files.sort();
    let mut commands = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap_or_else(|err| panic!("read {}: {err}", file.display()));
        let name = file.strip_prefix(root).unwrap_or(&file).display().to_string();
        commands.extend(of_text(program, &name, &text));
    }
    commands
}

/// Returns the arguments of each call of `program` in a shell line.
pub fn calls(program: &str, line: &str) -> Vec<Vec<String>> {
    shell::commands(line).iter().filter_map(|(_, command)| shell::words_of(program, command)).collect()
}

/// The shell blocks of a page.
pub fn blocks(text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut open: Option<Block> = None;
    for (at, line) in text.lines().enumerate() {
        let fence = line.trim_start().strip_prefix("```");
        match (&mut open, fence) {
            (None, Some("sh" | "")) => open = Some(Block { line: at + 1, text: String::new() }),
            // Track blocks of other languages too, so that their closing fence does not open a block.
            (None, Some(_)) => open = Some(Block { line: 0, text: String::new() }),
            (None, None) => {}
            (Some(_), Some(_)) => blocks.extend(open.take().filter(|block| block.line > 0)),
            (Some(block), None) => {
                block.text += line;
                block.text.push('\n');
            }
        }
    }
    blocks
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) {
    let entries = std::fs::read_dir(dir).unwrap_or_else(|err| panic!("read {}: {err}", dir.display()));
    for entry in entries {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            collect(&path, files);
        } else if path.extension().is_some_and(|ending| ending == "md" || ending == "rs") {
            files.push(path);
        }
    }
}

fn of_text(program: &str, name: &str, text: &str) -> Vec<DocumentedCommand> {
    let (mut commands, mut in_blocks) = (Vec::new(), Vec::new());
    for block in blocks(text).iter().filter(|_| name.ends_with(".md")) {
        in_blocks.extend(block.line..=block.line + block.text.lines().count());
        for (line, command) in shell::commands(&block.text) {
            // Skip calls that only forward a shell function's arguments.
            if let Some(words) = shell::words_of(program, &command).filter(|words| !words.contains(&"$@".to_owned())) {
                commands.push(DocumentedCommand::new(format!("{name}:{}", block.line + line), words, false));
            }
        }
    }
    for example in console_examples(text).iter().filter(|_| name.ends_with(".md")) {
        let calls = calls(program, &example.command).into_iter();
        commands.extend(calls.map(|words| DocumentedCommand::new(format!("{name}:{}", example.line), words, false)));
    }
    for (at, line) in text.lines().enumerate().filter(|(at, _)| !in_blocks.contains(at)) {
        for span in line.split('`').skip(1).step_by(2).filter(|span| span.starts_with(&format!("{program} "))) {
            for (_, command) in shell::commands(&span.replace("\\\"", "\"")) {
                let Some(words) = shell::words_of(program, &command) else { continue };
                commands.push(DocumentedCommand::new(format!("{name}:{}", at + 1), words, true));
            }
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_in_blocks_and_sentences() {
        let page = "Type `flynn ps -a`, or `flynn cluster add …`; `flynn` alone helps.\n\
                    ```json\n{\"flynn\": 1}\n```\n\
                    ```sh\nflynn apps   # it's all\nX=1 flynn -a \"$(flynn -c x info | head)\" \\\n  env\n```\n\
                    ```console\n$ echo | flynn run cat\nflynn\n```\n";
        let found = |location: &str, words: &str, is_partial| DocumentedCommand {
            location: format!("p.md:{location}"),
            words: words.split_whitespace().map(str::to_owned).collect(),
            is_partial,
        };
        let expected = [
            found("6", "apps", false),
            found("7", "-c x info", false),
            found("7", "-a $(…) env", false),
            found("11", "run cat", false),
            found("1", "ps -a", true),
            found("1", "cluster add", true),
        ];
        assert_eq!(of_text("flynn", "p.md", page), expected);
    }
}
