//! Applies `.slugignore`, which has the syntax of `.gitignore`.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use flynn_receiver_client::FileError;

use crate::dirs::BuildDirs;
use crate::hook::Hooks;
use crate::{BuildError, output};

/// Deletes the files that `.slugignore` matches.
pub(crate) fn remove(hooks: &Hooks, dirs: &BuildDirs) -> Result<(), BuildError> {
    if dirs.app.join(".slugignore").symlink_metadata().is_err() {
        return Ok(());
    }
    let repository = dirs.home().join("slugignore.git");
    let git = |arguments: &[&str]| {
        let mut command = hooks.command("git", arguments);
        command.env("GIT_DIR", &repository).env("GIT_WORK_TREE", &dirs.app);
        hooks.capture("git".into(), command)
    };
    git(&["init", "-q"])?;
    let list = git(&["ls-files", "-z", "--others", "--ignored", "--exclude-from=.slugignore", "--directory"])?;
    // Building without the patterns could publish secrets.
    let list = list.ok_or(BuildError::Slugignore)?;
    let paths: Vec<PathBuf> = list.split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(path).collect();
    for path in &paths {
        let path = dirs.app.join(path);
        let removed = if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) };
        match removed {
            // git lists a directory, and then files in it as well.
            Err(err) if err.kind() == io::ErrorKind::NotFound => {}
            removed => removed.map_err(FileError::at("remove", &path))?,
        }
    }
    if !paths.is_empty() {
        output::line(format_args!("Deleting {} files matching .slugignore patterns.", paths.len()));
    }
    Ok(())
}

/// Directories are listed with a slash at the end, which would follow a link.
fn path(name: &[u8]) -> PathBuf {
    PathBuf::from(OsStr::from_bytes(name.strip_suffix(b"/").unwrap_or(name)))
}
