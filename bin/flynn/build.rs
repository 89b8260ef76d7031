//! Sets `FLYNN_COMMIT_VERSION` from the commit, such as `v20270101.0-1a2b3c4d`, for clients built by `cargo install`.

use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Debug builds keep `dev`, so that a commit does not compile the client again.
    if std::env::var("PROFILE").as_deref() != Ok("release") {
        return;
    }
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]) {
        println!("cargo::rerun-if-changed={log}");
    }
    if let Some(version) =
        git(&["log", "-1", "--no-show-signature", "--abbrev=8", "--date=format:%Y%m%d", "--format=v%cd.0-%h"])
    {
        println!("cargo::rustc-env=FLYNN_COMMIT_VERSION={version}");
    }
}

/// Returns `None` without git or outside of a repository.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
