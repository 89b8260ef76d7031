//! Packs a tar stream into a squashfs image that depends on nothing but the stream.

use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};

use crate::command::{Checker, CommandError, Tool};

/// Options that make the result independent of time, machine and CPU count. mksquashfs ignores the tar's root entry and
/// would make the root world-writable.
#[rustfmt::skip]
const OPTIONS: [&str; 8] = [
    "-comp", "zstd", "-root-mode", "755",
    "-exit-on-error", "-no-progress", "-quiet", "-reproducible",
];

/// Limits the compression threads, to leave CPUs for other work.
const PROCESSORS: &str = "2";

/// How file timestamps are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Times {
    /// Keeps the tar's timestamps. The value is the newest one, in seconds since 1970; the root directory gets it
    /// instead of the current time.
    KeptUntil(u32),
    /// Sets all timestamps to zero.
    Dropped,
}

/// How hard the layers of an image are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// For developers, who wait for the images after every change.
    #[default]
    Quick,
    /// For releases. It takes twenty times as long, and saves a sixth of each download.
    Small,
}

/// A running `mksquashfs`, which reads a tar stream. (`sqfstar` is the same program, but refuses levels of
/// compression.)
pub struct Packer {
    child: std::process::Child,
    checker: Checker,
}

impl Packer {
    /// Starts writing `out`, which must not exist.
    pub(crate) fn start(out: &Path, compression: Compression) -> Result<Self, CommandError> {
        let level = match compression {
            Compression::Quick => "3",
            Compression::Small => "15",
        };
        Self::start_with(out, Times::Dropped, &["-Xcompression-level", level])
    }

    /// Starts writing `out`, which must not exist, with additional `mksquashfs` options.
    ///
    /// # Errors
    /// Fails if `mksquashfs` cannot be started.
    pub fn start_with(out: &Path, times: Times, options: &[&str]) -> Result<Self, CommandError> {
        // mksquashfs rejects its time options if this variable is set.
        const UNTIL: &str = "SOURCE_DATE_EPOCH";
        let (dropped, until): (&[&str], _) = match times {
            Times::Dropped => (&["-mkfs-time", "0", "-all-time", "0"], None),
            Times::KeptUntil(last) => (&[], Some(last.to_string())),
        };
        let (child, checker) = Tool::new("mksquashfs", "squashfs-tools")
            .args([Path::new("-"), out, Path::new("-tar")])
            .args(OPTIONS)
            .args(dropped)
            .args(options)
            .args(["-processors", PROCESSORS])
            .with(|c: &mut Command| {
                match until {
                    Some(last) => c.env(UNTIL, last),
                    None => c.env_remove(UNTIL),
                };
                c.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
            })
            .spawn()?;
        Ok(Self { child, checker })
    }

    /// Writes the stream and waits for the result.
    ///
    /// # Errors
    /// Fails if `mksquashfs` fails. The inner error is that of `write`.
    ///
    /// # Panics
    /// Never, because stdin is always piped.
    pub fn pack(mut self, write: impl FnOnce(&mut Input) -> io::Result<()>) -> Result<io::Result<()>, CommandError> {
        let mut stdin = Input(self.child.stdin.take().expect("stdin is piped"));
        // Drain stderr concurrently, so that a full pipe does not block mksquashfs.
        let stderr = self.child.stderr.take();
        let messages = std::thread::spawn(move || {
            let mut text = Vec::new();
            if let Some(mut stderr) = stderr {
                let _ = stderr.read_to_end(&mut text);
            }
            text
        });
        let written = write(&mut stdin).and_then(|()| stdin.flush());
        drop(stdin);
        if written.is_err() {
            // The stream is incomplete, so the output is useless.
            let _ = self.child.kill();
        }
        let output = self.child.wait_with_output().map(|mut output| {
            output.stderr = messages.join().unwrap_or_default();
            output
        });
        match (self.checker.check(output), written) {
            (_, Err(err)) => Ok(Err(err)),
            (output, Ok(())) => output.map(|_| Ok(())),
        }
    }
}

/// The packer's stdin. Ignores broken pipes, because the packer stops reading before the tar's final padding. Its exit
/// status reports real failures.
#[derive(Debug)]
pub struct Input(ChildStdin);

impl Write for Input {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.write(bytes) {
            Err(err) if err.kind() == io::ErrorKind::BrokenPipe => Ok(bytes.len()),
            written => written,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Describes the tool and its settings, which are part of what determines the bytes.
pub(crate) fn tool_description(compression: Compression) -> Result<String, CommandError> {
    let text = Tool::new("sqfstar", "squashfs-tools").args(["-version"]).text()?;
    let version = text.lines().next().unwrap_or_default();
    Ok(match compression {
        Compression::Quick => version.to_owned(),
        Compression::Small => format!("{version}, small"),
    })
}
