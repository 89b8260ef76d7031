//! The unprivileged user that runs app and buildpack code.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use flynn_receiver_client::FileError;
use rustix::fs::{AtFlags, CWD, Gid, Uid, chownat};

use crate::BuildError;

/// The uid and gid of `flynn`.
pub(crate) const ID: u32 = 5000;

/// Makes a directory that belongs to the user.
pub(crate) fn create_dir(path: &Path) -> io::Result<()> {
    std::fs::create_dir_all(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))?;
    chown(path)
}

/// Makes the user the owner of a path. Does not follow symlinks, because the app's may point anywhere.
pub(crate) fn chown(path: &Path) -> io::Result<()> {
    let user = Some(Uid::from_raw(ID));
    let group = Some(Gid::from_raw(ID));
    Ok(chownat(CWD, path, user, group, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Copies `passwd` and `group` from `from` to `to` and adds the user.
pub(crate) fn add_to_accounts(from: &Path, to: &Path, home: &Path) -> Result<(), BuildError> {
    let user = format!("flynn:x:{ID}:{ID}::{}:/bin/bash", home.display());
    for (name, entry) in [("passwd", user), ("group", format!("flynn:x:{ID}:"))] {
        let from = from.join(name);
        let to = to.join(name);
        let list = std::fs::read_to_string(&from).map_err(FileError::at("read", &from))?;
        let others = list.lines().filter(|line| !line.is_empty() && !line.starts_with("flynn:"));
        let list: String = others.chain([entry.as_str()]).flat_map(|line| [line, "\n"]).collect();
        std::fs::write(&to, list).map_err(FileError::at("write", &to))?;
    }
    Ok(())
}

/// Returns a command that runs as the user in `dir`, with only `PATH` set.
pub(crate) fn command(program: &str, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.current_dir(dir).uid(ID).gid(ID);
    command
}
