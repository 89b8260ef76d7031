//! Files that builds and jobs read line by line, as editors on Windows save them.

use std::io;
use std::path::PathBuf;

use flynn_receiver_client::FileError;

use crate::folders::Folders;
use crate::{BuildError, output};

/// In the top folder of the code. Tools that read other files know the encodings themselves.
const FILES: [&str; 7] =
    ["Procfile", ".buildpacks", ".slugignore", ".profile", "Staticfile", "runtime.txt", ".python-version"];
/// Longest file that is looked at, in bytes.
const LONGEST: u64 = 1 << 20;

/// Rewrites these files as plain UTF-8 where they are not: shell scripts read them, too.
pub(crate) fn normalize(folders: &Folders) -> Result<(), BuildError> {
    for name in FILES {
        let path = folders.app.join(name);
        // Of a link, the link: code may bring one that leads anywhere.
        let about = match path.symlink_metadata() {
            Ok(about) => about,
            Err(err) if err.kind() == io::ErrorKind::NotFound => continue,
            Err(err) => return Err(FileError::at("look at", &path)(err).into()),
        };
        if !about.is_file() || about.len() > LONGEST {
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
