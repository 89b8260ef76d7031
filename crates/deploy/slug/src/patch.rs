//! The changes that commits have made to a large folder since it was last packed.
//!
//! They become a small layer above the folder's own, which is then neither read nor packed again.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use flynn_receiver_client::Receiver;
use serde::{Deserialize, Serialize};

use crate::{files, user};

/// Each change packs the whole patch again, so above these limits the folder is packed instead.
const MAX_BYTES: u64 = 16 << 20;
const MAX_PATHS: usize = 5000;

/// Paths below the app's directory, each with whether it existed before the first change.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Patch(BTreeMap<String, bool>);

impl Patch {
    /// Brings the folder with this id up to the commit that is being built, and records the changes. After `None`, the
    /// folder is in an unknown state.
    pub(crate) async fn fetch(&mut self, receiver: &Receiver, app: &Path, id: &str) -> Option<()> {
        const OPERATION: &str = "fetch the changes of a folder";
        let Self(changes) = receiver.get_json(&format!("/folders/{id}/changes"), OPERATION).await.ok()?;
        let new_files = receiver.open(&format!("/folders/{id}/files"), OPERATION).await.ok()??;

        // As the build user, so that the paths can do no harm.
        let outdated = changes.iter().filter(|(_, existed)| **existed).map(|(path, _)| path);
        let mut remove = tokio::process::Command::from(user::command("rm", app));
        remove.args(["-rf", "--"]).args(outdated).status().await.ok().filter(|status| status.success())?;
        files::unpack(user::command("tar", app), new_files).await.ok()?;

        for (path, existed) in changes {
            self.0.entry(path).or_insert(existed);
        }
        Some(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_small(&self, app: &Path) -> bool {
        let sizes = self.0.keys().flat_map(|path| app.join(path).symlink_metadata()).map(|metadata| metadata.len());
        self.0.len() <= MAX_PATHS && sizes.sum::<u64>() <= MAX_BYTES
    }

    /// Writes the layer's contents as a tar, because the job's file system refuses to hold whiteouts.
    pub(crate) fn write_tar(&self, app: &Path, to: &Path) -> io::Result<()> {
        let mut entries = BTreeMap::new();
        for (path, existed) in &self.0 {
            entries.insert(Path::new(path), *existed);
            for parent in Path::new(path).ancestors().skip(1) {
                entries.entry(parent).or_insert(true);
            }
        }

        let mut tar = tar::Builder::new(File::create_new(to)?);
        tar.follow_symlinks(false);
        tar.sparse(false);
        // Paths below a directory that was deleted or replaced are gone with it. They follow it in this order.
        let mut leaf = None;
        for (path, existed) in entries {
            if leaf.is_some_and(|leaf| path.starts_with(leaf)) {
                continue;
            }
            let name = Path::new(app.file_name().unwrap_or_default()).join(path);
            let found = fs::symlink_metadata(app.join(path));
            leaf = (!found.as_ref().is_ok_and(fs::Metadata::is_dir)).then_some(path);
            match found {
                Ok(_) => tar.append_path_with_name(app.join(path), name)?,
                Err(err) if err.kind() != io::ErrorKind::NotFound => return Err(err),
                // A whiteout that hides nothing could appear in the listing of its directory.
                Err(_) if !existed => {}
                Err(_) => tar.append_data(&mut whiteout()?, name, io::empty())?,
            }
        }
        tar.finish()
    }
}

/// In overlayfs, the character device 0:0 hides the same path in lower layers.
fn whiteout() -> io::Result<tar::Header> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Char);
    header.set_device_major(0)?;
    header.set_device_minor(0)?;
    header.set_mode(0);
    header.set_uid(user::ID.into());
    header.set_gid(user::ID.into());
    header.set_size(0);
    Ok(header)
}
