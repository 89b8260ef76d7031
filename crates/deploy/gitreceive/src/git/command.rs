//! The system's git, with the settings that all our repositories have.

use std::path::Path;
use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

/// Forced in every repository, whatever its own configuration says.
const SETTINGS: [(&str, &str); 8] = [
    // What is packed anew is stored anew: `repositories` says when.
    ("receive.autogc", "false"),
    // All are copies of what the blob store has.
    ("core.fsync", "none"),
    ("receive.denyDeleteCurrent", "ignore"),
    ("receive.denyCurrentBranch", "ignore"),
    // Many who deploy from continuous integration have cloned only the last commit.
    ("receive.shallowUpdate", "true"),
    // A push is one file, and not one for each object.
    ("receive.unpackLimit", "1"),
    // Those that live in jobs are owned by whoever unpacked them.
    ("safe.directory", "*"),
    ("advice.detachedHead", "false"),
];

/// Why git did not do what it should.
#[derive(Debug, thiserror::Error)]
pub enum GitError {
    #[error("run git")]
    Run(#[from] std::io::Error),
    #[error("git {command} failed: {stderr}")]
    Failed { command: String, stderr: String },
}

/// `git` in the repository whose `.git` is in `folder`.
pub(crate) fn git(folder: &Path, more: &[(&str, &str)]) -> Command {
    let mut command = Command::new("git");
    command.env("GIT_DIR", folder.join(".git")).env("GIT_TERMINAL_PROMPT", "0").stdin(Stdio::null());
    let settings = SETTINGS.iter().chain(more);
    command.env("GIT_CONFIG_COUNT", settings.clone().count().to_string());
    for (number, (key, value)) in settings.enumerate() {
        command.env(format!("GIT_CONFIG_KEY_{number}"), key).env(format!("GIT_CONFIG_VALUE_{number}"), value);
    }
    command
}

/// Runs a command of git on a repository to its end; returns what it printed.
pub(crate) async fn output(folder: &Path, arguments: &[&str]) -> Result<String, GitError> {
    let mut command = git(folder, &[]);
    command.args(arguments);
    run(command, name(arguments)).await
}

/// The same within a hook: git has said where everything is.
pub(crate) async fn output_in_hook(arguments: &[&str]) -> Result<String, GitError> {
    let mut command = Command::new("git");
    command.args(arguments);
    run(command, name(arguments)).await
}

/// The same, with something to read. What the hook tries is done for real, and not within what git has set apart for the push:
/// there, branches cannot even be looked at for a change.
pub(crate) async fn output_of_input_in_hook(arguments: &[&str], input: &str) -> Result<String, GitError> {
    let mut command = Command::new("git");
    command.args(arguments).env_remove("GIT_QUARANTINE_PATH");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    let (stdin, input) = (child.stdin.take(), input.to_owned());
    // At the same time, as it may answer before it has read everything.
    let writing = tokio::spawn(async move {
        if let Some(mut stdin) = stdin {
            let _ = stdin.write_all(input.as_bytes()).await; // when it ends early, it says why
        }
    });
    let output = ended(child, &name(arguments)).await;
    writing.abort();
    output
}

/// What a command is called by these arguments.
pub(crate) fn name(arguments: &[&str]) -> String {
    arguments.first().copied().unwrap_or_default().to_owned()
}

/// Runs `git NAME` to its end; returns what it printed.
pub(crate) async fn run(mut command: Command, name: String) -> Result<String, GitError> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    ended(command.spawn()?, &name).await
}

/// Waits for the end of `git NAME`; returns what it printed.
pub(crate) async fn ended(child: Child, name: &str) -> Result<String, GitError> {
    let output = child.wait_with_output().await?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned());
    }
    Err(GitError::Failed {
        command: name.to_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
    })
}
