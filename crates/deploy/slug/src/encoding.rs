//! Converts configuration files from the encodings and line endings of Windows editors.

use std::io;
use std::path::PathBuf;

use flynn_receiver_client::FileError;

use crate::dirs::BuildDirs;
use crate::{BuildError, output};

/// In the app's root. The tools that read other files handle encodings themselves.
const FILES: [&str; 7] =
    ["Procfile", ".buildpacks", ".slugignore", ".profile", "Staticfile", "runtime.txt", ".python-version"];
/// Larger files stay unchanged.
const MAX_FILE_SIZE: u64 = 1 << 20;

/// Rewrites these files as plain UTF-8 where they are not: shell scripts read them, too.
pub(crate) fn normalize(dirs: &BuildDirs) -> Result<(), BuildError> {
    for name in FILES {
        let path = dirs.app.join(name);
        // Do not follow symlinks: the app's may point anywhere.
        let metadata = match path.symlink_metadata() {
            Ok(metadata) => metadata,
            Err(err) if err.kind() == io::ErrorKind::NotFound => continue,
            Err(err) => return Err(FileError::at("inspect", &path)(err).into()),
        };
        if !metadata.is_file() || metadata.len() > MAX_FILE_SIZE {
            continue;
        }
        let bytes = std::fs::read(&path).map_err(FileError::at("read", &path))?;
        let text = flynn_text::decode(&bytes).map_err(|err| BuildError::NotText { path: PathBuf::from(name), err })?;
        if text.as_bytes() != bytes {
            std::fs::write(&path, text).map_err(FileError::at("write", &path))?;
            output::line(format_args!("{name} is read as UTF-8 with Unix line ends"));
        }
    }
    Ok(())
}
