//! Who runs what is not ours.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use flynn_receiver_client::FileError;
use rustix::fs::{AtFlags, CWD, Gid, Uid, chownat};

use crate::BuildError;

/// Number of the user `flynn`, and of the group.
pub(crate) const ID: u32 = 5000;

/// Makes a folder that belongs to the user.
pub(crate) fn make_folder(path: &Path) -> io::Result<()> {
    std::fs::create_dir_all(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))?;
    own(path)
}

/// Gives one file or folder to the user; of a link, the link: code may bring one that leads anywhere.
pub(crate) fn own(path: &Path) -> io::Result<()> {
    let (user, group) = (Some(Uid::from_raw(ID)), Some(Gid::from_raw(ID)));
    Ok(chownat(CWD, path, user, group, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Writes the lists of users and groups of `from` to `to`, with the user in them.
pub(crate) fn enter(from: &Path, to: &Path, home: &Path) -> Result<(), BuildError> {
    let user = format!("flynn:x:{ID}:{ID}::{}:/bin/bash", home.display());
    for (name, entry) in [("passwd", user), ("group", format!("flynn:x:{ID}:"))] {
        let (from, to) = (from.join(name), to.join(name));
        let list = std::fs::read_to_string(&from).map_err(FileError::at("read", &from))?;
        let others = list.lines().filter(|line| !line.is_empty() && !line.starts_with("flynn:"));
        let list: String = others.chain([entry.as_str()]).flat_map(|line| [line, "\n"]).collect();
        std::fs::write(&to, list).map_err(FileError::at("write", &to))?;
    }
    Ok(())
}

/// A program of the user's that works in a folder, with an environment of no interest.
pub(crate) fn command(program: &str, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.current_dir(dir).uid(ID).gid(ID);
    command
}
