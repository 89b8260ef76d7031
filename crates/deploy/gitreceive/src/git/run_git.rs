//! Runs the git binary with the settings that all repositories share.

use std::path::Path;
use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

/// These override each repository's own configuration.
const SETTINGS: [(&str, &str); 8] = [
    // Repacked objects must be uploaded again, so `repository_store` decides when to repack.
    ("receive.autogc", "false"),
    // Local repositories are only copies of those in the blob store.
    ("core.fsync", "none"),
    ("receive.denyDeleteCurrent", "ignore"),
    ("receive.denyCurrentBranch", "ignore"),
    // CI systems often clone only the last commit.
    ("receive.shallowUpdate", "true"),
    // Keep each push as one pack instead of loose objects.
    ("receive.unpackLimit", "1"),
    // In a job, a repository belongs to the user that unpacked it.
    ("safe.directory", "*"),
    ("advice.detachedHead", "false"),
];

/// A failed git command.
#[derive(Debug, thiserror::Error)]
pub enum GitError {
    #[error("run git")]
    Run(#[from] std::io::Error),
    #[error("git {command} failed: {stderr}")]
    Failed { command: String, stderr: String },
}

/// `git` in the repository whose `.git` is in `dir`.
pub(crate) fn git(dir: &Path, extra_settings: &[(&str, &str)]) -> Command {
    let mut command = Command::new("git");
    command.env("GIT_DIR", dir.join(".git")).env("GIT_TERMINAL_PROMPT", "0").stdin(Stdio::null());
    let settings = SETTINGS.iter().chain(extra_settings);
    command.env("GIT_CONFIG_COUNT", settings.clone().count().to_string());
    for (number, (key, value)) in settings.enumerate() {
        command.env(format!("GIT_CONFIG_KEY_{number}"), key).env(format!("GIT_CONFIG_VALUE_{number}"), value);
    }
    command
}

/// Runs git in a repository and returns its stdout.
pub(crate) async fn output(dir: &Path, arguments: &[&str]) -> Result<String, GitError> {
    let mut command = git(dir, &[]);
    command.args(arguments);
    run(command, subcommand(arguments)).await
}

/// Like [`output`], inside a hook, where the environment locates the repository.
pub(crate) async fn output_in_hook(arguments: &[&str]) -> Result<String, GitError> {
    let mut command = Command::new("git");
    command.args(arguments);
    run(command, subcommand(arguments)).await
}

/// Like [`output_in_hook`], with `input` on stdin. Runs outside the push's quarantine, where git refuses even a dry run
/// of a ref update.
pub(crate) async fn output_in_hook_with_stdin(arguments: &[&str], input: &str) -> Result<String, GitError> {
    let mut command = Command::new("git");
    command.args(arguments).env_remove("GIT_QUARANTINE_PATH");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    let stdin = child.stdin.take();
    let input = input.to_owned();
    // Write concurrently, because git may produce output before it has read everything.
    let writing = tokio::spawn(async move {
        if let Some(mut stdin) = stdin {
            let _ = stdin.write_all(input.as_bytes()).await; // if git exits early, its stderr has the reason
        }
    });
    let output = wait_for_output(child, &subcommand(arguments)).await;
    writing.abort();
    output
}

pub(crate) fn subcommand(arguments: &[&str]) -> String {
    arguments.first().copied().unwrap_or_default().to_owned()
}

/// Runs `git NAME` and returns its stdout.
pub(crate) async fn run(mut command: Command, name: String) -> Result<String, GitError> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    wait_for_output(command.spawn()?, &name).await
}

/// Waits until `git NAME` exits and returns its stdout.
pub(crate) async fn wait_for_output(child: Child, name: &str) -> Result<String, GitError> {
    let output = child.wait_with_output().await?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned());
    }
    Err(GitError::Failed {
        command: name.to_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
    })
}
