//! A progress bar on the last line of stderr, shown only on terminals.

use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::output;

const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
/// The bar's width in characters. It is omitted if the minimum does not fit.
const BAR: std::ops::RangeInclusive<usize> = 10..=30;

/// Whether the line is on the screen.
static SHOWN: AtomicBool = AtomicBool::new(false);

/// Erases the line. Call it before printing anything else.
pub(crate) fn clear() {
    if SHOWN.swap(false, Ordering::Relaxed) {
        let _ = write!(io::stderr(), "\r\x1b[K"); // only a courtesy
    }
}

/// The progress of a transfer.
#[derive(Debug)]
pub(crate) struct Progress {
    passed: u64,
    all: Option<u64>,
    begin: Instant,
    /// When the line was last drawn; `None` if progress is hidden.
    shown: Option<Instant>,
}

impl Progress {
    /// `quiet` hides the progress.
    pub(crate) fn new(quiet: bool) -> Self {
        let begin = Instant::now();
        Self { passed: 0, all: None, begin, shown: (!quiet && output::is_watched()).then_some(begin) }
    }

    /// Adds to the expected total.
    pub(crate) fn expect(&mut self, bytes: u64) {
        *self.all.get_or_insert_default() += bytes;
    }

    pub(crate) fn pass(&mut self, bytes: usize) {
        self.passed += bytes as u64;
        let now = Instant::now();
        if self.shown.is_some_and(|shown| now - shown >= REFRESH_INTERVAL) {
            self.shown = Some(now);
            // Query the width each time, because the window may be resized.
            let line = line(self.passed, self.all, now - self.begin, flynn_attach::size().width.into());
            SHOWN.store(true, Ordering::Relaxed);
            let _ = write!(io::stderr(), "\r\x1b[K{line}"); // only a courtesy
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        clear();
    }
}

/// A reader or writer that shows its progress.
#[derive(Debug)]
pub(crate) struct Counted<T> {
    inner: T,
    progress: Progress,
}

impl<T> Counted<T> {
    /// `quiet` hides the progress.
    pub(crate) fn new(inner: T, quiet: bool) -> Self {
        Self { inner, progress: Progress::new(quiet) }
    }

    /// Sets the expected number of bytes.
    pub(crate) fn of(mut self, bytes: u64) -> Self {
        self.progress.expect(bytes);
        self
    }
}

impl<T: Read> Read for Counted<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.inner.read(buffer)?;
        self.progress.pass(length);
        Ok(length)
    }
}

impl<T: Write> Write for Counted<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.inner.write(bytes)?;
        self.progress.pass(length);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Returns the most detailed progress line that fits into `width`.
fn line(passed: u64, all: Option<u64>, time: Duration, width: usize) -> String {
    let rate = passed as f64 / time.as_secs_f64().max(0.001);
    let fits = |text: &String| text.chars().count() < width;
    let Some(all) = all.filter(|all| *all > 0) else {
        let most = format!("{}  {}/s", size(passed as f64), size(rate));
        return [most, size(passed as f64)].into_iter().find(fits).unwrap_or_default();
    };
    let done = (passed as f64 / all as f64).min(1.0);
    let percent = format!("{:3.0} %", done * 100.0);
    let left = format!("{} left", clock(all.saturating_sub(passed) as f64 / rate.max(1.0)));
    let most = format!("{percent}  {} of {}  {}/s  {left}", size(passed as f64), size(all as f64), size(rate));
    let room = width.saturating_sub(most.len() + "[]  ".len() + 1).min(*BAR.end());
    if BAR.contains(&room) {
        let full = (done * room as f64) as usize;
        return format!("[{}{}]  {most}", "=".repeat(full), " ".repeat(room - full));
    }
    [most, format!("{percent}  {left}"), percent].into_iter().find(fits).unwrap_or_default()
}

fn size(bytes: f64) -> String {
    let units = [("GB", 1e9), ("MB", 1e6), ("kB", 1e3)];
    let (unit, one) = units.into_iter().find(|(_, one)| bytes >= *one).unwrap_or(units[2]);
    format!("{:.1} {unit}", bytes / one)
}

fn clock(seconds: f64) -> String {
    let seconds = seconds.ceil() as u64;
    let (hours, minutes, seconds) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    if hours > 0 { format!("{hours}:{minutes:02}:{seconds:02}") } else { format!("{minutes}:{seconds:02}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_says_what_its_window_has_room_for() {
        let shown = |all, width| line(12_340_000, all, Duration::from_secs(4), width);
        let most = " 25 %  12.3 MB of 49.4 MB  3.1 MB/s  0:12 left";
        for (all, width, text) in [
            (None, 80, "12.3 MB  3.1 MB/s".to_owned()),
            (None, 12, "12.3 MB".to_owned()),
            (None, 5, String::new()),
            (Some(49_360_000), 200, format!("[=======                       ]  {most}")),
            (Some(49_360_000), 80, format!("[=======                      ]  {most}")),
            (Some(49_360_000), 50, most.to_owned()),
            (Some(49_360_000), 20, " 25 %  0:12 left".to_owned()),
            (Some(49_360_000), 10, " 25 %".to_owned()),
            (Some(0), 80, "12.3 MB  3.1 MB/s".to_owned()),
        ] {
            assert_eq!(shown(all, width), text, "{width}");
        }
        assert_eq!(line(0, None, Duration::ZERO, 80), "0.0 kB  0.0 kB/s");
        assert_eq!((clock(3723.0), size(2.5e9)), ("1:02:03".to_owned(), "2.5 GB".to_owned()));
    }

    #[test]
    fn bytes_pass_unchanged() {
        let mut counted = Counted::new(Vec::new(), true);
        io::copy(&mut Counted::new(&b"abc"[..], true), &mut counted).unwrap();
        assert_eq!((counted.inner.as_slice(), counted.progress.passed), (&b"abc"[..], 3));
    }
}
