//! What the person who deploys reads.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::Arc;

use parking_lot::Mutex;

/// Moves a terminal's cursor to the margin and clears the line: git has written `remote: ` there.
const OVER_LABEL: &[u8] = b"\x1b[1G\x1b[K";

/// Bytes that are kept of what a build says: this many from its beginning, and as many from its end, where the reason is.
const KEPT: usize = 2 << 20;

/// Where texts go, line by line. Cheap to clone.
#[derive(Clone)]
pub struct Output(Arc<Mutex<Sink>>);

struct Sink {
    to: Box<dyn Write + Send>,
    /// Before each line.
    prefix: &'static [u8],
    kept: Transcript,
    at_start: bool,
}

/// What was written, without the prefixes: all of it, or beginning and end.
#[derive(Default)]
struct Transcript {
    begin: Vec<u8>,
    end: VecDeque<u8>,
    /// Bytes between the two that are gone.
    left_out: usize,
}

impl Output {
    /// Writes lines as they are.
    pub fn plain(to: impl Write + Send + 'static) -> Self {
        Self::new(to, b"")
    }

    /// Writes lines for somebody who runs `git push`.
    pub fn for_git(to: impl Write + Send + 'static) -> Self {
        Self::new(to, OVER_LABEL)
    }

    fn new(to: impl Write + Send + 'static, prefix: &'static [u8]) -> Self {
        Self(Arc::new(Mutex::new(Sink { to: Box::new(to), prefix, kept: Transcript::default(), at_start: true })))
    }

    /// A line of its own.
    pub fn say(&self, text: &str) {
        let mut sink = self.0.lock();
        let begin = if sink.at_start { "" } else { "\n" };
        sink.write(format!("{begin}{text}\n").as_bytes());
    }

    /// What was written so far; of very much, only beginning and end.
    pub(crate) fn kept(&self) -> Vec<u8> {
        self.0.lock().kept.all()
    }

    /// Bytes of a job, as they come.
    pub(crate) fn copy(&self, bytes: &[u8]) {
        self.0.lock().write(bytes);
    }
}

impl Transcript {
    fn add(&mut self, bytes: &[u8]) {
        let room = KEPT.saturating_sub(self.begin.len());
        let (begin, end) = bytes.split_at(bytes.len().min(room));
        self.begin.extend_from_slice(begin);
        self.end.extend(end);
        let surplus = self.end.len().saturating_sub(KEPT);
        self.end.drain(..surplus);
        self.left_out += surplus;
    }

    fn all(&self) -> Vec<u8> {
        let mut all = self.begin.clone();
        if self.left_out > 0 {
            all.extend_from_slice(format!("\n… {} bytes are left out here …\n", self.left_out).as_bytes());
        }
        all.extend(&self.end);
        all
    }
}

impl Sink {
    fn write(&mut self, bytes: &[u8]) {
        self.kept.add(bytes);
        let mut out = Vec::with_capacity(bytes.len() + 64);
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            if self.at_start {
                out.extend_from_slice(self.prefix);
            }
            out.extend_from_slice(line);
            self.at_start = line.ends_with(b"\n");
        }
        // Who reads may have left: that is noticed elsewhere, and a deployment that has begun goes on.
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
    fn each_line_begins_at_the_margin_however_it_comes() {
        let memory = Memory::default();
        let out = Output::for_git(memory.clone());
        out.copy(b"one\ntw");
        out.copy(b"o");
        out.say("three");
        let start = "\x1b[1G\x1b[K";
        let wanted = format!("{start}one\n{start}two\n{start}three\n");
        assert_eq!(String::from_utf8(memory.0.lock().clone()).unwrap(), wanted);
    }

    #[test]
    fn of_a_build_that_says_very_much_beginning_and_end_are_kept() {
        let out = Output::plain(std::io::sink());
        out.say("the first line");
        let piece = [b'.'; 10_000];
        (0..1000).for_each(|_| out.copy(&piece));
        assert!(out.kept().len() < 2 * KEPT + 100);
        out.say("the reason");
        let kept = String::from_utf8(out.kept()).unwrap();
        assert!(kept.starts_with("the first line\n"));
        assert!(kept.ends_with("\nthe reason\n"));
        let left_out = 10_000_000 + "the first line\n\nthe reason\n".len() - 2 * KEPT;
        assert!(kept.contains(&format!("\n… {left_out} bytes are left out here …\n")));
    }
}
