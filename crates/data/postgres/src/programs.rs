//! PostgreSQL's programs.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;

use crate::account::Account;

/// Debian installs each version in a subdirectory of this one.
const VERSIONS_DIR: &str = "/usr/lib/postgresql";
const SYSTEM_PATH: &str = "/usr/bin:/bin";
/// Number of bytes from the end of a program's stderr that an error includes.
const MAX_STDERR_LEN: usize = 2000;

/// Why a program failed.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    #[error("no PostgreSQL server is installed below {VERSIONS_DIR}")]
    Missing,
    #[error("this image lacks PostgreSQL {0}")]
    MissingVersion(u32),
    #[error("run {program}")]
    Start {
        program: &'static str,
        #[source]
        err: io::Error,
    },
    #[error("{program} failed: {stderr}")]
    Failed { program: &'static str, stderr: String },
}

/// The directory of one version's programs, and the account that runs them.
#[derive(Clone, Debug)]
pub struct Programs {
    dir: PathBuf,
    account: Option<Account>,
}

impl Programs {
    /// Finds the newest installed version.
    ///
    /// # Errors
    /// Fails if PostgreSQL is not installed.
    pub fn newest(account: Option<Account>) -> Result<Self, ProgramError> {
        Self::newest_in(Path::new(VERSIONS_DIR), account)
    }

    /// # Errors
    /// Fails if this major version is not installed.
    pub fn of_version(version: u32, account: Option<Account>) -> Result<Self, ProgramError> {
        let dir = Path::new(VERSIONS_DIR).join(format!("{version}/bin"));
        if dir.join("postgres").exists() {
            Ok(Self { dir, account })
        } else {
            Err(ProgramError::MissingVersion(version))
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns a `PATH` that has the newest clients. Debian's wrapper in `/usr/bin` chooses the same, but takes longer than they do.
    pub fn client_search_path() -> String {
        match Self::newest(None) {
            Ok(newest) => format!("{}:{SYSTEM_PATH}", newest.dir.display()),
            Err(_) => SYSTEM_PATH.to_owned(),
        }
    }

    fn newest_in(versions: &Path, account: Option<Account>) -> Result<Self, ProgramError> {
        let dirs = std::fs::read_dir(versions).into_iter().flatten().flatten().map(|entry| entry.path());
        let installed = dirs.filter(|path| path.join("bin/postgres").exists());
        let number = |path: &PathBuf| path.file_name()?.to_str()?.parse::<u32>().ok();
        let newest = installed.max_by_key(number).ok_or(ProgramError::Missing)?;
        Ok(Self { dir: newest.join("bin"), account })
    }

    /// Builds a command with a fixed environment and no stdin. The process is killed when its handle is dropped.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.dir.join(program));
        command.env_clear().env("LC_ALL", "C.UTF-8").env("TZ", "UTC").env("PATH", SYSTEM_PATH);
        // The server writes the titles of its processes over its environment. The memory guard needs them in full length.
        command.env("SPACE_FOR_PROCESS_TITLES", "-".repeat(512));
        command.stdin(Stdio::null()).kill_on_drop(true);
        if let Some(account) = self.account {
            command.uid(account.uid).gid(account.gid);
        }
        command.current_dir("/");
        command
    }

    /// Runs a program to completion and returns its stdout.
    ///
    /// # Errors
    /// Fails if the program cannot start or exits with an error.
    pub async fn run(
        &self,
        program: &'static str,
        configure: impl FnOnce(&mut Command),
    ) -> Result<String, ProgramError> {
        let mut command = self.command(program);
        configure(&mut command);
        let output = command.output().await.map_err(|err| ProgramError::Start { program, err })?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let start = stderr.ceil_char_boundary(stderr.len().saturating_sub(MAX_STDERR_LEN));
        Err(ProgramError::Failed { program, stderr: stderr[start..].trim().to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_version_is_taken() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(Programs::newest_in(dir.path(), None), Err(ProgramError::Missing)));
        for version in ["9", "15", "16"] {
            std::fs::create_dir_all(dir.path().join(version).join("bin")).unwrap();
        }
        for version in ["9", "15"] {
            std::fs::write(dir.path().join(version).join("bin/postgres"), "").unwrap();
        }
        let newest = Programs::newest_in(dir.path(), None).unwrap();
        assert_eq!(newest.dir, dir.path().join("15/bin"), "the newest that has a server");
    }
}
