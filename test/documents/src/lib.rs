//! What the documentation tells people to type, for tests that try it.
//!
//! [`told`] finds the command lines of a program: in the shell blocks of README and `docs/`, and between backquotes there
//! and in the sources of programs, which print them as advice. [`blocks`] gives a page's shell blocks as they are, [`shown`]
//! the commands that it shows with what they print, and [`Names`] compares that with what they print here.

#![forbid(unsafe_code)]

mod names;
mod shell;
mod shown;

use std::path::{Path, PathBuf};

pub use names::Names;
pub use shown::{Shown, corrected, shown};

/// Pages that show every command of the `flynn` client with what it prints: those for people, and what they need not know.
/// Names and texts.
pub const CLIENT: [(&str, &str); 2] = [
    ("docs/commands.md", include_str!("../../../docs/commands.md")),
    ("test/documents/client.md", include_str!("../client.md")),
];

/// A command line that people read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DocumentedCommand {
    /// File and line.
    pub place: String,
    /// What stands behind the program's name.
    pub words: Vec<String>,
    /// The end of the command may be left out: it is part of a sentence, or says so.
    pub mentioned: bool,
}

impl DocumentedCommand {
    /// Dots stand for what is left out.
    fn new(place: String, mut words: Vec<String>, mentioned: bool) -> Self {
        let end = words.iter().position(|word| word == "…" || word == "...");
        words.truncate(end.unwrap_or(words.len()));
        Self { place, words, mentioned: mentioned || end.is_some() }
    }
}

/// A part of a page that is to be typed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The line before the first one, from 1.
    pub line: usize,
    pub text: String,
}

/// All command lines of a program.
///
/// # Panics
/// When the repository cannot be read.
pub fn told(program: &str) -> Vec<DocumentedCommand> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this package is two folders deep");
    let mut files = vec![root.join("README.md")];
    for folder in ["docs", "bin", "crates"] {
        collect(&root.join(folder), &mut files);
    }
    files.sort();
    let mut told = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap_or_else(|err| panic!("read {}: {err}", file.display()));
        let name = file.strip_prefix(root).unwrap_or(&file).display().to_string();
        told.extend(of_text(program, &name, &text));
    }
    told
}

/// How a shell's line calls a program: the words behind its name, for each time.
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
            // Another language: its end must not begin a block.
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

fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    let entries = std::fs::read_dir(folder).unwrap_or_else(|err| panic!("read {}: {err}", folder.display()));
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
    let (mut told, mut in_blocks) = (Vec::new(), Vec::new());
    for block in blocks(text).iter().filter(|_| name.ends_with(".md")) {
        in_blocks.extend(block.line..=block.line + block.text.lines().count());
        for (line, command) in shell::commands(&block.text) {
            // Arguments of a function are whatever it is called with.
            if let Some(words) = shell::words_of(program, &command).filter(|words| !words.contains(&"$@".to_owned())) {
                told.push(DocumentedCommand::new(format!("{name}:{}", block.line + line), words, false));
            }
        }
    }
    for shown in shown(text).iter().filter(|_| name.ends_with(".md")) {
        let calls = calls(program, &shown.command).into_iter();
        told.extend(calls.map(|words| DocumentedCommand::new(format!("{name}:{}", shown.line), words, false)));
    }
    for (at, line) in text.lines().enumerate().filter(|(at, _)| !in_blocks.contains(at)) {
        for span in line.split('`').skip(1).step_by(2).filter(|span| span.starts_with(&format!("{program} "))) {
            for (_, command) in shell::commands(&span.replace("\\\"", "\"")) {
                let Some(words) = shell::words_of(program, &command) else { continue };
                told.push(DocumentedCommand::new(format!("{name}:{}", at + 1), words, true));
            }
        }
    }
    told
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
        let found = |place: &str, words: &str, mentioned| DocumentedCommand {
            place: format!("p.md:{place}"),
            words: words.split_whitespace().map(str::to_owned).collect(),
            mentioned,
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
