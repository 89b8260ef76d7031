//! Deletes files of the store. Each has a second name in the mirror, and its space is free only when both are gone.

use std::collections::BTreeSet;
use std::fs;

use flynn_release::manifest::{layer_target, manifest_target, program_target};
use flynn_release::{ReleaseError, Version};

use super::{PROGRAMS, Store};

impl Store {
    /// Deletes a release, except for its layers.
    pub(crate) async fn remove_release(&self, version: Version) -> Result<(), ReleaseError> {
        let _lock = self.lock().await?;
        for (program, _) in PROGRAMS {
            self.remove_target(&program_target(program, version))?;
        }
        self.remove_target(&manifest_target(version))?;

        let dir = self.release_dir(version);
        fs::remove_dir_all(&dir).map_err(ReleaseError::file("delete", &dir))
    }

    /// Returns the ids of the layers that no downloaded release has.
    pub(crate) fn layers_without_release(&self) -> Result<BTreeSet<String>, ReleaseError> {
        let mut layers = self.layer_ids();
        for version in self.releases()?.downloaded {
            for layer in self.images(version)?.values().flat_map(|image| image.mountspecs()) {
                layers.remove(&layer.id);
            }
        }
        Ok(layers)
    }

    /// Deletes the layers that belong to no downloaded release, unless they are in use.
    pub(crate) async fn remove_layers_except(&self, in_use: &BTreeSet<String>) -> Result<(), ReleaseError> {
        let _lock = self.lock().await?;
        for id in self.layers_without_release()?.difference(in_use) {
            self.remove_target(&layer_target(id))?;
            let path = self.layer_path(id);
            fs::remove_file(&path).map_err(ReleaseError::file("delete", &path))?;
        }
        Ok(())
    }

    fn remove_target(&self, name: &str) -> Result<(), ReleaseError> {
        for file in fs::read_dir(self.mirror_dir().join("targets")).into_iter().flatten().flatten() {
            // The mirror puts a file's hash before its name.
            if file.file_name().to_string_lossy().split_once('.').is_some_and(|(_, rest)| rest == name) {
                fs::remove_file(file.path()).map_err(ReleaseError::file("delete", &file.path()))?;
            }
        }
        Ok(())
    }
}
