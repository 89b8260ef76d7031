//! Prints progress to the user who deploys, and records it for the build log.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::Arc;

use flynn_types::source::BuildProgress;
use parking_lot::Mutex;

/// Moves a terminal's cursor to the margin and clears the line: git has written `remote: ` there.
const CLEAR_LINE: &[u8] = b"\x1b[1G\x1b[K";

/// The log retains this many bytes from the start of the output, and as many from the end, which shows why a build
/// failed.
const MAX_RETAINED: usize = 2 << 20;
/// The controller gets the last bytes of output that comes faster than it takes reports.
const MAX_UNREPORTED: usize = 128 << 10;

/// The output of a push. Cheap to clone.
#[derive(Clone)]
pub struct Output(Arc<Mutex<Sink>>);

struct Sink {
    to: Box<dyn Write + Send>,
    /// Before each line.
    prefix: &'static [u8],
    transcript: Transcript,
    unreported: VecDeque<u8>,
    /// Has the commit and the release, once they are known.
    facts: BuildProgress,
    at_start: bool,
}

/// The output without prefixes. The middle of a long output is dropped.
#[derive(Default)]
struct Transcript {
    head: Vec<u8>,
    tail: VecDeque<u8>,
    /// The number of dropped bytes.
    omitted: usize,
}

impl Output {
    /// Writes lines as they are.
    pub fn plain(to: impl Write + Send + 'static) -> Self {
        Self::new(to, b"")
    }

    /// Writes lines for the terminal of `git push`.
    pub fn for_git(to: impl Write + Send + 'static) -> Self {
        Self::new(to, CLEAR_LINE)
    }

    fn new(to: impl Write + Send + 'static, prefix: &'static [u8]) -> Self {
        Self(Arc::new(Mutex::new(Sink {
            to: Box::new(to),
            prefix,
            transcript: Transcript::default(),
            unreported: VecDeque::new(),
            facts: BuildProgress::default(),
            at_start: true,
        })))
    }

    /// Prints `text` on its own line.
    pub fn print_line(&self, text: &str) {
        let mut sink = self.0.lock();
        let newline = if sink.at_start { "" } else { "\n" };
        sink.write(format!("{newline}{text}\n").as_bytes());
    }

    /// Returns the recorded output.
    pub(crate) fn transcript(&self) -> Vec<u8> {
        self.0.lock().transcript.all()
    }

    pub(crate) fn note_commit(&self, revision: &str, message: &str) {
        let facts = &mut self.0.lock().facts;
        (facts.revision, facts.message) = (revision.to_owned(), format!("{message:.200}"));
    }

    pub(crate) fn note_release(&self, id: &str) {
        id.clone_into(&mut self.0.lock().facts.release);
    }

    /// Returns the output since the last call, except for a character that is still incomplete.
    pub(crate) fn take_progress(&self) -> BuildProgress {
        let mut sink = self.0.lock();
        let mut bytes = Vec::from(std::mem::take(&mut sink.unreported));
        let gap = if bytes.len() == MAX_UNREPORTED { "\n… some output is left out here …\n" } else { "" };
        let incomplete = bytes.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
        sink.unreported = bytes.split_off(bytes.len() - incomplete).into();

        // PostgreSQL stores no NUL in a text.
        let output = format!("{gap}{}", String::from_utf8_lossy(&bytes).replace('\0', ""));
        BuildProgress { output, ..sink.facts.clone() }
    }

    /// Prints a job's raw output.
    pub(crate) fn copy(&self, bytes: &[u8]) {
        self.0.lock().write(bytes);
    }
}

impl Transcript {
    fn add(&mut self, bytes: &[u8]) {
        let room = MAX_RETAINED.saturating_sub(self.head.len());
        let (head, tail) = bytes.split_at(bytes.len().min(room));
        self.head.extend_from_slice(head);
        self.tail.extend(tail);
        let surplus = self.tail.len().saturating_sub(MAX_RETAINED);
        self.tail.drain(..surplus);
        self.omitted += surplus;
    }

    fn all(&self) -> Vec<u8> {
        let mut all = self.head.clone();
        if self.omitted > 0 {
            all.extend_from_slice(format!("\n… {} bytes are left out here …\n", self.omitted).as_bytes());
        }
        all.extend(&self.tail);
        all
    }
}

impl Sink {
    fn write(&mut self, bytes: &[u8]) {
        self.transcript.add(bytes);
        self.unreported.extend(bytes);
        self.unreported.drain(..self.unreported.len().saturating_sub(MAX_UNREPORTED));

        let mut out = Vec::with_capacity(bytes.len() + 64);
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            if self.at_start {
                out.extend_from_slice(self.prefix);
            }
            out.extend_from_slice(line);
            self.at_start = line.ends_with(b"\n");
        }
        // The client may have disconnected. That is detected elsewhere, and must not stop a deployment.
        let _ = self.to.write_all(&out).and_then(|()| self.to.flush());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Default)]
    struct Memory(Arc<Mutex<Vec<u8>>>);

    impl Write for Memory {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn every_line_gets_the_prefix_regardless_of_chunking() {
        let memory = Memory::default();
        let out = Output::for_git(memory.clone());
        out.copy(b"one\ntw");
        out.copy(b"o");
        out.print_line("three");
        let start = "\x1b[1G\x1b[K";
        let expected = format!("{start}one\n{start}two\n{start}three\n");
        assert_eq!(String::from_utf8(memory.0.lock().clone()).unwrap(), expected);
    }

    #[test]
    fn a_long_transcript_keeps_its_head_and_tail() {
        let out = Output::plain(std::io::sink());
        out.print_line("the first line");
        let chunk = [b'.'; 10_000];
        (0..1000).for_each(|_| out.copy(&chunk));
        assert!(out.transcript().len() < 2 * MAX_RETAINED + 100);
        out.print_line("the reason");
        let transcript = String::from_utf8(out.transcript()).unwrap();
        assert!(transcript.starts_with("the first line\n"));
        assert!(transcript.ends_with("\nthe reason\n"));
        let omitted = 10_000_000 + "the first line\n\nthe reason\n".len() - 2 * MAX_RETAINED;
        assert!(transcript.contains(&format!("\n… {omitted} bytes are left out here …\n")));
    }
}
