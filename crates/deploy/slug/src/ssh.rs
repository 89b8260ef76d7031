//! The key for private code, which buildpacks may have to fetch.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;

use flynn_receiver_client::FileError;
use flynn_types::build::BuildOrder;

use crate::dirs::BuildDirs;
use crate::{BuildError, user};

/// Writes the key where the user's `ssh` looks for it, which is outside of the app's directory.
pub(crate) fn prepare(order: &BuildOrder, dirs: &BuildDirs) -> Result<(), BuildError> {
    if order.ssh_client_key.is_empty() && order.ssh_client_hosts.is_empty() {
        return Ok(());
    }
    let dir = dirs.home().join(".ssh");
    user::create_dir(&dir).map_err(FileError::at("make", &dir))?;
    for (name, content) in [("id_rsa", &order.ssh_client_key), ("known_hosts", &order.ssh_client_hosts)] {
        let path = dir.join(name);
        let write = || {
            let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
            // OpenSSH rejects a key without a final newline.
            writeln!(file, "{}", content.trim_end())?;
            user::chown(&path)
        };
        write().map_err(FileError::at("write", &path))?;
    }
    Ok(())
}
