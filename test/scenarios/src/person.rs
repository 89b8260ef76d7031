//! Somebody who uses a cluster with the `flynn` client.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context as _, ensure};

use crate::Platform;

/// The longest that a command line of a shell takes, in seconds: what hangs is told with its line.
const LONGEST: &str = "300";

/// At the first host of a cluster, with a home of their own.
#[derive(Debug)]
pub struct Person<'a> {
    platform: &'a Platform,
    home: PathBuf,
}

/// What a command line gave.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Printed {
    pub status: i32,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

impl Printed {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }
}

impl<'a> Person<'a> {
    /// Does what the last line of a bootstrap says.
    pub fn at(platform: &'a Platform) -> anyhow::Result<Self> {
        let home = platform.cluster.dir().join("person");
        std::fs::create_dir_all(&home).context("make a home")?;
        let person = Self { platform, home };
        let line = platform.cluster.host(0).output(["flynn-host", "cli-add-command"])?;
        let words = line.trim().strip_prefix("flynn ").with_context(|| format!("{line:?} is no command of flynn"))?;
        let added = person.flynn(words.split(' '))?;
        ensure!(added.status == 0, "{line}: {added:?}");
        // curl, which git uses, takes all names below `localhost` for the loopback interface.
        let resolve = format!("{}:443:{}", Platform::domain("git"), platform.cluster.host(0).ip());
        let told =
            person.shell(&person.home, &format!("git config --global http.curloptResolve {resolve}"))?.status()?;
        ensure!(told.success(), "git config: {told}");
        Ok(person)
    }

    /// A command line of the client.
    pub fn command<'w>(&self, words: impl IntoIterator<Item = &'w str>) -> anyhow::Result<Command> {
        let mut command = self.platform.cluster.host(0).command_in("flynn")?;
        command.args(words).env("HOME", &self.home);
        Ok(command)
    }

    /// Starts a command line that goes on.
    pub fn start<'w>(&self, words: impl IntoIterator<Item = &'w str>) -> anyhow::Result<Started<'a>> {
        // The client has another id in its host than here, where nsenter waits for it.
        let mut command = self.platform.cluster.host(0).command_in("sh")?;
        command.args(["-c", "echo $$; exec flynn \"$@\"", "sh"]).args(words).env("HOME", &self.home);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("run nsenter")?;
        let mut lines = BufReader::new(child.stdout.take().context("an output")?).lines();
        let id = lines.next().context("a first line")??;
        Ok(Started { platform: self.platform, child, id, lines })
    }

    /// A shell's command line in a folder, with both outputs in one. It has [`LONGEST`] to end.
    pub fn shell(&self, folder: &Path, line: &str) -> anyhow::Result<Command> {
        let mut command = self.platform.cluster.host(0).command_in("timeout")?;
        let line = format!("exec 2>&1; cd {}; {line}", folder.display());
        command.args([LONGEST, "sh", "-ec", &line]).env("HOME", &self.home).env("GIT_CONFIG_NOSYSTEM", "1");
        Ok(command)
    }

    /// A shell's command line in a pseudo-terminal.
    pub fn in_terminal(&self, line: &str) -> anyhow::Result<Command> {
        let mut command = self.platform.cluster.host(0).command_in("script")?;
        command.args(["-qec", line, "/dev/null"]).env("HOME", &self.home).env("TERM", "xterm").env("SHELL", "/bin/sh");
        Ok(command)
    }

    pub fn flynn<'w>(&self, words: impl IntoIterator<Item = &'w str>) -> anyhow::Result<Printed> {
        self.flynn_with(words, b"")
    }

    /// With an input.
    pub fn flynn_with<'w>(&self, words: impl IntoIterator<Item = &'w str>, input: &[u8]) -> anyhow::Result<Printed> {
        let mut command = self.command(words)?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().context("run nsenter")?;
        let mut stdin = child.stdin.take().context("an input")?;
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let _ = stdin.write_all(input); // not every command reads
            });
            ended(child)
        })
    }
}

/// A command line that goes on.
#[derive(Debug)]
pub struct Started<'a> {
    platform: &'a Platform,
    child: Child,
    id: String,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Started<'_> {
    /// The next line that it prints.
    pub fn line(&mut self) -> anyhow::Result<String> {
        Ok(self.lines.next().context("it has ended")??)
    }

    /// Sends it a signal, such as `INT`.
    pub fn signal(&self, name: &str) -> anyhow::Result<()> {
        self.platform.cluster.host(0).output(["kill", &format!("-{name}"), &self.id]).map(drop)
    }

    /// Waits for its end; returns its exit status.
    pub fn end(mut self) -> anyhow::Result<Option<i32>> {
        Ok(self.child.wait()?.code())
    }
}

fn ended(child: Child) -> anyhow::Result<Printed> {
    let output = child.wait_with_output().context("wait for flynn")?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    Ok(Printed { status: output.status.code().unwrap_or(-1), stdout: output.stdout, stderr })
}
