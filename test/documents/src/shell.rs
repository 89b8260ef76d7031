//! Parses the subset of shell syntax that the documentation uses.

use std::iter::Peekable;
use std::str::Chars;

/// Returns the simple commands, each with its first line, counted from 1. Nested commands come before the enclosing
/// one.
pub(crate) fn commands(text: &str) -> Vec<(usize, Vec<String>)> {
    let mut reader = Reader { rest: text.chars().peekable(), line: 1, found: Vec::new() };
    while reader.rest.peek().is_some() {
        reader.list();
    }
    reader.found
}

/// Returns the arguments of `program` if the command runs it, directly or after another program's `--`.
pub(crate) fn words_of(program: &str, command: &[String]) -> Option<Vec<String>> {
    let start = command.iter().position(|word| !is_prefix(word))?;
    let command = &command[start..];
    if command[0] == program {
        return Some(command[1..].to_vec());
    }
    let after_dashes = command.iter().position(|word| word == "--")? + 1;
    words_of(program, &command[after_dashes..])
}

/// Whether a word may precede a command: a keyword, an assignment or a cron field.
fn is_prefix(word: &str) -> bool {
    let is_variable =
        word.split_once('=').is_some_and(|(name, _)| name.chars().all(|c| c.is_alphanumeric() || c == '_'));
    let is_time = word.chars().all(|c| c.is_ascii_digit() || "*/,-".contains(c)) && word != "--";
    is_variable || is_time || ["{", "!", "if", "then", "do", "env", "exec", "sudo", "until", "while"].contains(&word)
}

struct Reader<'a> {
    rest: Peekable<Chars<'a>>,
    line: usize,
    found: Vec<(usize, Vec<String>)>,
}

/// The role of the next word.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WordRole {
    Command,
    File,
    /// The delimiter of a here-document.
    HeredocDelimiter,
}

impl Reader<'_> {
    /// Reads commands up to an unmatched closing parenthesis.
    fn list(&mut self) {
        let mut command = Vec::new();
        let mut start = self.line;
        let mut next = WordRole::Command;
        let mut heredoc_end: Option<String> = None;
        loop {
            match self.rest.peek().copied() {
                None | Some(')') => {
                    self.rest.next();
                    self.end(start, &mut command);
                    return;
                }
                Some('\n') => {
                    self.rest.next();
                    self.line += 1;
                    self.end(start, &mut command);
                    if let Some(end) = heredoc_end.take() {
                        self.skip_heredoc(&end);
                    }
                }
                Some(';' | '|' | '&') => {
                    self.rest.next();
                    self.end(start, &mut command);
                }
                Some('(') => {
                    self.rest.next();
                    // The name of a function.
                    command.clear();
                    self.list();
                }
                Some('#') => while self.rest.next_if(|c| *c != '\n').is_some() {},
                Some('<' | '>') => next = self.redirection(&mut command),
                Some(c) if c.is_whitespace() => drop(self.rest.next()),
                Some(_) => {
                    if command.is_empty() {
                        start = self.line;
                    }
                    let word = self.word();
                    match std::mem::replace(&mut next, WordRole::Command) {
                        WordRole::Command => command.extend(word),
                        WordRole::File => {}
                        WordRole::HeredocDelimiter => heredoc_end = word,
                    }
                }
            }
        }
    }

    fn end(&mut self, start: usize, command: &mut Vec<String>) {
        if !command.is_empty() {
            self.found.push((start, std::mem::take(command)));
        }
    }

    fn skip_heredoc(&mut self, end: &str) {
        while self.rest.peek().is_some() {
            let line: String = std::iter::from_fn(|| self.rest.next_if(|c| *c != '\n')).collect();
            self.rest.next();
            self.line += 1;
            if line == end {
                return;
            }
        }
    }

    fn redirection(&mut self, command: &mut Vec<String>) -> WordRole {
        let sign: String = std::iter::from_fn(|| self.rest.next_if(|c| "<>&".contains(*c))).collect();
        // The descriptor number was read as a word.
        command.pop_if(|word| *word == "2");
        if self.rest.next_if_eq(&'(').is_some() {
            self.list();
            command.push("<(…)".to_owned());
            return WordRole::Command;
        }
        if sign == "<<" { WordRole::HeredocDelimiter } else { WordRole::File }
    }

    /// Returns `None` for a line continuation.
    fn word(&mut self) -> Option<String> {
        let mut word = String::new();
        let mut has_word = false;
        while let Some(c) = self.rest.next_if(|c| !c.is_whitespace() && !";|&()<>".contains(*c)) {
            match c {
                '\\' => match self.rest.next() {
                    Some('\n') => {
                        self.line += 1;
                        continue;
                    }
                    escaped => word.extend(escaped),
                },
                '\'' => word.extend(std::iter::from_fn(|| self.rest.next().filter(|c| *c != '\''))),
                '"' => self.quoted(&mut word),
                '$' => self.variable(&mut word),
                c => word.push(c),
            }
            has_word = true;
        }
        has_word.then_some(word)
    }

    fn quoted(&mut self, word: &mut String) {
        while let Some(c) = self.rest.next().filter(|c| *c != '"') {
            match c {
                '\\' => word.extend(self.rest.next()),
                '$' => self.variable(word),
                c => word.push(c),
            }
        }
    }

    fn variable(&mut self, word: &mut String) {
        if self.rest.next_if_eq(&'(').is_some() {
            self.list();
            word.push_str("$(…)");
        } else {
            word.push('$');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_taken_apart_as_a_shell_does() {
        for (text, expected) in [
            ("a 'b c' \"d e\"f \\g", &["a|b c|d ef|g"][..]),
            ("a; b && c | d &", &["a", "b", "c", "d"]),
            ("a >file 2>&1 <in b", &["a|b"]),
            ("a <<'END' x\nnot b\nEND\nc", &["a|x", "c"]),
            ("f() { g \"$@\"; }", &["{|g|$@", "}"]),
            ("a \"$(b 'c d')\" # e", &["b|c d", "a|$(…)"]),
            ("source <(a b)", &["a|b", "source|<(…)"]),
            ("(cd x; a)", &["cd|x", "a"]),
        ] {
            let found: Vec<_> = commands(text).into_iter().map(|(_, words)| words.join("|")).collect();
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn a_program_is_found_where_another_runs_it() {
        let of = |line: &str| words_of("p", &line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        for line in ["p a", "X=1 p a", "0 3 * * * p a", "exec h -- env H=1 p a"] {
            assert_eq!(of(line), Some(vec!["a".to_owned()]), "{line}");
        }
        assert_eq!((of("start p"), of("install -- x")), (None, None));
    }
}
