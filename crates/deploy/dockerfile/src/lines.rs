//! Joins continued lines and collects heredocs.

use crate::SyntaxError;

/// An instruction's text, joined into one line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Line {
    /// The number of its first line, from 1.
    pub(crate) number: usize,
    pub(crate) text: String,
    /// Its heredocs, in order.
    pub(crate) documents: Vec<Heredoc>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Heredoc {
    pub(crate) name: String,
    /// Variables are expanded unless the name is quoted.
    pub(crate) expands: bool,
    /// `<<-` strips leading tabs.
    strips: bool,
    pub(crate) text: String,
}

pub(crate) fn read(text: &str) -> Result<Vec<Line>, SyntaxError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let escape = escape(text);
    let mut lines = text.lines().enumerate();
    let mut read = Vec::new();
    while let Some((number, line)) = lines.next() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let mut whole = Line { number: number + 1, text: line.to_owned(), documents: Vec::new() };
        while let Some(head) = whole.text.strip_suffix(escape) {
            let head = head.to_owned();
            // Comments and empty lines may stand between the lines of an instruction.
            let next = lines.find(|(_, line)| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
            whole.text = head + next.map_or("", |(_, line)| line.trim_end());
            if next.is_none() {
                break;
            }
        }
        for mut document in heredocs(&whole.text) {
            loop {
                let Some((_, line)) = lines.next() else {
                    let reason = format!("<<{} is not ended by a line {0:?}", document.name);
                    return Err(SyntaxError { line: whole.number, reason });
                };
                let line = if document.strips { line.trim_start_matches('\t') } else { line };
                if line == document.name {
                    break;
                }
                document.text += line;
                document.text.push('\n');
            }
            whole.documents.push(document);
        }
        read.push(whole);
    }
    Ok(read)
}

/// Returns the line continuation character. Windows users change it with `# escape=`, because their paths contain `\`.
fn escape(text: &str) -> char {
    let directives = text.lines().map_while(|line| line.trim().strip_prefix('#')?.split_once('='));
    let mut escapes = directives.filter(|(name, _)| name.trim().eq_ignore_ascii_case("escape"));
    escapes.next().and_then(|(_, value)| value.trim().chars().next()).unwrap_or('\\')
}

/// Returns the heredocs that an instruction opens, still without text.
fn heredocs(text: &str) -> Vec<Heredoc> {
    let word = text.split_whitespace().next().unwrap_or_default().to_ascii_uppercase();
    if !matches!(word.as_str(), "RUN" | "COPY" | "ADD") {
        return Vec::new();
    }
    let words = text
        .split_whitespace()
        .filter_map(|word| word.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix("<<"));
    let documents = words.filter_map(|word| {
        let (strips, name) = word.strip_prefix('-').map_or((false, word), |name| (true, name));
        let plain = name.trim_matches(['"', '\'']);
        let is_valid = !plain.is_empty() && plain.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        is_valid.then(|| Heredoc { name: plain.to_owned(), expands: plain == name, strips, text: String::new() })
    });
    documents.collect()
}
