//! A user of the `flynn` client.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context as _, ensure};
use flynn_harness::Host;
use flynn_test_support::checkout;

use crate::Platform;

/// Timeout of a shell command, so that a hang is reported with its command line.
const SHELL_TIMEOUT_SECS: &str = "300";

/// A user on a host of the cluster, with a separate home directory.
#[derive(Debug)]
pub struct User<'a> {
    host: Host<'a>,
    home: PathBuf,
}

/// The exit status and output of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandOutput {
    pub status: i32,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

impl CommandOutput {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }
}

impl<'a> User<'a> {
    /// Adds the cluster with the command that bootstrap prints last.
    pub fn at(platform: &'a Platform) -> anyhow::Result<Self> {
        Self::on(platform, platform.cluster.host(0))
    }

    /// Like [`Self::at`], on another host than the first.
    pub fn on(platform: &'a Platform, host: Host<'a>) -> anyhow::Result<Self> {
        let home = platform.cluster.dir().join("person");
        std::fs::create_dir_all(&home).context("make a home")?;
        let user = Self { host, home };
        let line = host.output(["flynn-host", "cli-add-command"])?;
        let words = line.trim().strip_prefix("flynn ").with_context(|| format!("{line:?} is no command of flynn"))?;
        let added = user.flynn(words.split(' '))?;
        ensure!(added.status == 0, "{line}: {added:?}");
        // curl, which git uses, resolves all subdomains of `localhost` to loopback.
        let resolve = format!("{}:443:{}", Platform::domain("git"), host.ip());
        let status = user.shell(&user.home, &format!("git config --global http.curloptResolve {resolve}"))?.status()?;
        ensure!(status.success(), "git config: {status}");
        Ok(user)
    }

    /// A command line of the client.
    pub fn command<'w>(&self, words: impl IntoIterator<Item = &'w str>) -> anyhow::Result<Command> {
        let mut command = self.host.command_in("flynn")?;
        command.args(words).env("HOME", &self.home);
        Ok(command)
    }

    /// Starts a client command in the background.
    pub fn start<'w>(&self, words: impl IntoIterator<Item = &'w str>) -> anyhow::Result<BackgroundCommand<'a>> {
        // Print the client's pid inside the host, because our child is nsenter.
        let mut command = self.host.command_in("sh")?;
        command.args(["-c", "echo $$; exec flynn \"$@\"", "sh"]).args(words).env("HOME", &self.home);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("run nsenter")?;
        let mut lines = BufReader::new(child.stdout.take().context("an output")?).lines();
        let id = lines.next().context("a first line")??;
        Ok(BackgroundCommand { host: self.host, child, id, lines })
    }

    /// Builds a shell command that runs in a directory, merges stderr into stdout, and times out after
    /// [`SHELL_TIMEOUT_SECS`].
    pub fn shell(&self, dir: &Path, line: &str) -> anyhow::Result<Command> {
        self.shell_with_timeout(dir, line, SHELL_TIMEOUT_SECS)
    }

    /// Like [`Self::shell`], for commands that move gigabytes. `timeout` is an argument of timeout(1), such as `30m`.
    pub fn shell_with_timeout(&self, dir: &Path, line: &str, timeout: &str) -> anyhow::Result<Command> {
        let mut command = self.host.command_in("timeout")?;
        let line = format!("exec 2>&1; cd {}; {line}", dir.display());
        command.args([timeout, "sh", "-ec", &line]).env("HOME", &self.home).env("GIT_CONFIG_NOSYSTEM", "1");
        Ok(command)
    }

    /// Runs one step of a script in `test/cases`, and returns its output. The script finds the host's address in `ADDRESS`.
    pub fn run_step(&self, dir: &Path, script: &str, step: &str) -> anyhow::Result<String> {
        let line = format!("ADDRESS={} '{}' {step}", self.host.ip(), checkout::path(script).display());
        let output = self.shell_with_timeout(dir, &line, "10m")?.output()?;

        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "{step}: {text}");
        Ok(text)
    }

    /// A script of `dashboard/e2e`, which starts at an administrator's link and has timeouts of its own.
    pub fn browser_script(&self, script: &str, link: &str) -> anyhow::Result<Command> {
        let mut command = self.host.command_in(script)?;
        command.arg(link.trim()).env("HOME", &self.home).env("ADDRESS", self.host.ip().to_string());
        Ok(command)
    }

    /// A shell's command line in a pseudo-terminal.
    pub fn in_terminal(&self, line: &str) -> anyhow::Result<Command> {
        let mut command = self.host.command_in("script")?;
        command.args(["-qec", line, "/dev/null"]).env("HOME", &self.home).env("TERM", "xterm").env("SHELL", "/bin/sh");
        Ok(command)
    }

    pub fn flynn<'w>(&self, words: impl IntoIterator<Item = &'w str>) -> anyhow::Result<CommandOutput> {
        self.flynn_with(words, b"")
    }

    /// Runs the client with `input` on stdin.
    pub fn flynn_with<'w>(
        &self,
        words: impl IntoIterator<Item = &'w str>,
        input: &[u8],
    ) -> anyhow::Result<CommandOutput> {
        let mut command = self.command(words)?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().context("run nsenter")?;
        let mut stdin = child.stdin.take().context("an input")?;
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let _ = stdin.write_all(input); // not every command reads
            });
            wait_for_output(child)
        })
    }
}

/// A client command that runs in the background.
#[derive(Debug)]
pub struct BackgroundCommand<'a> {
    host: Host<'a>,
    child: Child,
    id: String,
    lines: Lines<BufReader<ChildStdout>>,
}

impl BackgroundCommand<'_> {
    /// The next line that it prints.
    pub fn line(&mut self) -> anyhow::Result<String> {
        Ok(self.lines.next().context("it has ended")??)
    }

    /// Sends it a signal, such as `INT`.
    pub fn signal(&self, name: &str) -> anyhow::Result<()> {
        self.host.output(["kill", &format!("-{name}"), &self.id]).map(drop)
    }

    /// Waits until it exits, and returns the exit status.
    pub fn wait(mut self) -> anyhow::Result<Option<i32>> {
        Ok(self.child.wait()?.code())
    }
}

fn wait_for_output(child: Child) -> anyhow::Result<CommandOutput> {
    let output = child.wait_with_output().context("wait for flynn")?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    Ok(CommandOutput { status: output.status.code().unwrap_or(-1), stdout: output.stdout, stderr })
}
