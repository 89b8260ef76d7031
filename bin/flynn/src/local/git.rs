//! Reads and changes git's configuration, remotes and credentials.

use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Runs `git` in a directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Git {
    directory: Option<PathBuf>,
}

/// A remote and its push URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Remote {
    pub(crate) name: String,
    pub(crate) url: String,
}

/// Why a git command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GitError {
    #[error("git cannot be run: {0}")]
    Run(#[source] io::Error),
    /// The message matches existing clients.
    #[error("error \"exit status {status}\" running {command:?}: {output:?}")]
    Failed { command: String, status: i32, output: String },
}

impl GitError {
    /// Whether `git` is not installed.
    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, Self::Run(err) if err.kind() == io::ErrorKind::NotFound)
    }
}

impl Git {
    pub(crate) fn in_current_directory() -> Self {
        Self::default()
    }

    #[cfg(test)]
    pub(super) fn in_directory(directory: impl Into<PathBuf>) -> Self {
        Self { directory: Some(directory.into()) }
    }

    /// Runs a git command and returns its stdout.
    ///
    /// # Errors
    /// Fails if `git` cannot be started or exits with an error.
    pub(crate) fn run<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Result<String, GitError> {
        let mut command = Command::new("git");
        command.args(arguments).stdin(Stdio::null());
        if let Some(directory) = &self.directory {
            command.current_dir(directory);
        }
        let output = command.output().map_err(GitError::Run)?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let words: Vec<_> = command.get_args().map(OsStr::to_string_lossy).collect();
        let combined = [output.stdout, output.stderr].concat();
        Err(GitError::Failed {
            command: format!("git {}", words.join(" ")),
            status: output.status.code().unwrap_or(-1),
            output: String::from_utf8_lossy(&combined).into_owned(),
        })
    }

    /// Returns a configuration value, if it is set and not empty.
    pub(crate) fn config(&self, key: &str) -> Option<String> {
        let value = self.run(["config", "--get", key]).ok()?;
        Some(value.trim_end_matches(['\r', '\n']).to_owned()).filter(|value| !value.is_empty())
    }

    /// Erases a server's password from all credential helpers, because git would try an old key first. Errors are
    /// ignored: they show at the next push.
    pub(crate) fn erase_credentials(&self, url: &str) {
        let Some((protocol, host)) = url.split_once("://") else { return };
        let mut command = Command::new("git");
        command.args(["credential", "reject"]).env("GIT_TERMINAL_PROMPT", "0");
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let Ok(mut child) = command.spawn() else { return };
        if let Some(mut input) = child.stdin.take() {
            let _ = write!(input, "protocol={protocol}\nhost={host}\n\n");
        }
        let _ = child.wait();
    }

    /// Returns the push remotes, or `None` outside a repository.
    pub(crate) fn remotes(&self) -> Option<Vec<Remote>> {
        let listed = self.run(["remote", "-v"]).ok()?;
        let remote = |line: &str| {
            let (name, url) = line.strip_suffix(" (push)")?.split_once('\t')?;
            Some(Remote { name: name.to_owned(), url: url.to_owned() })
        };
        Some(listed.lines().filter_map(remote).collect())
    }

    /// Adds or replaces a remote. Does nothing outside a repository.
    pub(crate) fn set_remote(&self, name: &str, url: &str) {
        // Errors are expected: usually the remote does not exist yet, and there may be no repository.
        let _ = self.run(["remote", "remove", name]);
        let _ = self.run(["remote", "add", "--", name, url]);
    }
}
