//! Formats build output: titles at the margin, everything else indented.

use std::fmt::Display;
use std::io::{self, Write as _};

const INDENTATION: &[u8] = b"       ";

pub(crate) fn title(text: impl Display) {
    print(format_args!("-----> {text}"));
}

/// Prints an indented line.
pub(crate) fn line(text: impl Display) {
    print(format_args!("       {text}"));
}

/// Prints a problem that does not fail the build.
pub(crate) fn warning(text: impl Display) {
    print(format_args!(" !     {text}"));
}

fn print(text: impl Display) {
    write_all(format!("{text}\n").as_bytes());
}

/// Streams a command's output and indents it, except for titles, which start with `--` or `==`.
#[derive(Debug, Default)]
pub(crate) struct Printer(Indenter);

impl Printer {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        write_all(&self.0.push(bytes));
    }

    pub(crate) fn finish(mut self) {
        write_all(&self.0.finish());
    }
}

fn write_all(bytes: &[u8]) {
    let mut out = io::stdout().lock();
    // The reader may have disconnected; the receiver cancels the build in that case.
    let _ = out.write_all(bytes).and_then(|()| out.flush());
}

/// Indents a stream without buffering lines, so that progress appears immediately.
#[derive(Debug)]
struct Indenter {
    /// The first byte of a line, when it may begin a title.
    held: Option<u8>,
    at_start: bool,
}

impl Default for Indenter {
    fn default() -> Self {
        Self { held: None, at_start: true }
    }
}

impl Indenter {
    fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(bytes.len() + 64);
        for &byte in bytes {
            if let Some(held) = self.held.take() {
                if byte != held {
                    out.extend_from_slice(INDENTATION);
                }
                out.push(held);
                self.at_start = false;
            } else if self.at_start && matches!(byte, b'-' | b'=') {
                self.held = Some(byte);
                continue;
            } else if self.at_start && byte != b'\n' {
                out.extend_from_slice(INDENTATION);
                self.at_start = false;
            }
            out.push(byte);
            // Indent after `\r` too, so that a progress bar overwrites itself.
            self.at_start = matches!(byte, b'\n' | b'\r');
        }
        out
    }

    /// Flushes the stream and terminates its last line.
    fn finish(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        if let Some(held) = self.held.take() {
            out.extend_from_slice(INDENTATION);
            out.push(held);
            self.at_start = false;
        }
        if !self.at_start {
            out.push(b'\n');
        }
        self.at_start = true;
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_indented_and_titles_are_not() {
        for (chunks, expected) in [
            (&["a\nb\n"][..], "       a\n       b\n"),
            (&["-----> x\n- y\n\n", "=", "====> z\n"], "-----> x\n       - y\n\n=====> z\n"),
            (&["one", " two"], "       one two\n"),
            (&["1%\r2%\r\n"], "       1%\r       2%\r\n"),
            (&["\\n \t-"], "       \\n \t-\n"),
            (&["-"], "       -\n"),
            (&["-\nx"], "       -\n       x\n"),
        ] {
            let mut indenter = Indenter::default();
            let mut out: Vec<u8> = chunks.iter().flat_map(|chunk| indenter.push(chunk.as_bytes())).collect();
            out.extend(indenter.finish());
            assert_eq!(String::from_utf8(out).unwrap(), expected);
        }
    }
}
