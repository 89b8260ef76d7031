//! What `git` knows.

use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// `git` in a folder.
#[derive(Clone, Debug, Default)]
pub struct Git {
    folder: Option<PathBuf>,
}

/// A remote and where it is pushed to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    pub name: String,
    pub url: String,
}

/// Why `git` did not do something.
#[derive(Debug, thiserror::Error)]
pub enum GitError {
    #[error("git cannot be run: {0}")]
    Run(#[source] io::Error),
    /// As existing clients say it.
    #[error("error \"exit status {status}\" running {command:?}: {output:?}")]
    Failed { command: String, status: i32, output: String },
}

impl GitError {
    /// Whether there is no `git`.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Run(err) if err.kind() == io::ErrorKind::NotFound)
    }
}

impl Git {
    /// In the current folder.
    pub fn here() -> Self {
        Self::default()
    }

    pub fn in_folder(folder: impl Into<PathBuf>) -> Self {
        Self { folder: Some(folder.into()) }
    }

    /// Runs a command; returns what it printed.
    ///
    /// # Errors
    /// When there is no `git`, or it fails.
    pub fn run<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Result<String, GitError> {
        let mut command = Command::new("git");
        command.args(arguments).stdin(Stdio::null());
        if let Some(folder) = &self.folder {
            command.current_dir(folder);
        }
        let output = command.output().map_err(GitError::Run)?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let words: Vec<_> = command.get_args().map(OsStr::to_string_lossy).collect();
        let said = [output.stdout, output.stderr].concat();
        Err(GitError::Failed {
            command: format!("git {}", words.join(" ")),
            status: output.status.code().unwrap_or(-1),
            output: String::from_utf8_lossy(&said).into_owned(),
        })
    }

    /// A value of the configuration, if it is set and not empty.
    pub fn config(&self, key: &str) -> Option<String> {
        let value = self.run(["config", "--get", key]).ok()?;
        Some(value.trim_end_matches(['\r', '\n']).to_owned()).filter(|value| !value.is_empty())
    }

    /// Has all that keep passwords for git forget those of a server: an old key would be tried first. Whatever goes wrong
    /// with that shows at the next push.
    pub fn forget_credentials(&self, url: &str) {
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

    /// Remotes that can be pushed to; `None` outside a repository.
    pub fn remotes(&self) -> Option<Vec<Remote>> {
        let listed = self.run(["remote", "-v"]).ok()?;
        let remote = |line: &str| {
            let (name, url) = line.strip_suffix(" (push)")?.split_once('\t')?;
            Some(Remote { name: name.to_owned(), url: url.to_owned() })
        };
        Some(listed.lines().filter_map(remote).collect())
    }

    /// Puts a remote in the place of one of this name, if there is one. Without a repository, nothing happens.
    pub fn set_remote(&self, name: &str, url: &str) {
        // Most often there is none to remove; whoever has no repository wants no remote.
        let _ = self.run(["remote", "remove", name]);
        let _ = self.run(["remote", "add", "--", name, url]);
    }
}
