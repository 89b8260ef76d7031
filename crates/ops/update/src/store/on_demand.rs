//! The layers of the downloaded releases that a host gets only when the cluster needs them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write as _};

use flynn_durable::AtomicFile;
use flynn_release::{ReleaseError, Source, Target, Version};
use futures_util::{Stream, TryStreamExt as _};
use sha2::{Digest as _, Sha512_256};

use super::{Progress, Store, link};

/// A layer that a downloaded release leaves optional.
#[derive(Clone, Debug)]
pub(crate) struct OptionalLayer {
    pub(crate) target: Target,
    /// The file name of the smallest bundle that has it.
    pub(crate) bundle: String,
}

impl Store {
    /// Returns the optional layers of all downloaded releases by id, whether this host has them or not.
    pub(crate) fn optional_layers(&self) -> Result<BTreeMap<String, OptionalLayer>, ReleaseError> {
        let mut layers = BTreeMap::new();
        for version in self.releases()?.downloaded {
            let manifest = self.manifest(version)?;
            let bundles = manifest.bundle_names();
            for (id, target) in manifest.optional_targets() {
                let bundle = bundles.get(&id).cloned().unwrap_or_default();
                layers.insert(id, OptionalLayer { target, bundle });
            }
        }
        Ok(layers)
    }

    pub(crate) fn has_layer(&self, id: &str) -> bool {
        self.layer_path(id).exists()
    }

    /// Returns the ids of the layers that this host has.
    pub(crate) fn layer_ids(&self) -> BTreeSet<String> {
        let files = fs::read_dir(self.layers_dir()).into_iter().flatten().flatten();
        files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".squashfs")?.to_owned())).collect()
    }

    /// Downloads one optional layer. The manifest was verified with its release, so signatures that have expired since then are
    /// no obstacle. Blocks on the disk.
    pub(crate) async fn add_layer(
        &self,
        target: &Target,
        mirrors: &[Source],
        origin: &Source,
        progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<(), ReleaseError> {
        let _lock = self.lock_file(target).await?;
        let file = self.mirror_dir().join(target.path());
        origin.download(target, &file, mirrors, progress).await?;
        link(&file, &self.layers_dir().join(&target.name), 0o644)
    }

    /// Stores a layer that no downloaded release names. Its id is the digest of its content. Blocks on the disk.
    pub(crate) async fn add_earlier_layer(
        &self,
        id: &str,
        chunks: impl Stream<Item = io::Result<impl AsRef<[u8]>>>,
    ) -> io::Result<()> {
        let path = self.layer_path(id);
        let file = AtomicFile::new(&path).start()?;
        let mut digest = Sha512_256::new();
        let mut chunks = std::pin::pin!(chunks);
        while let Some(chunk) = chunks.try_next().await? {
            digest.update(chunk.as_ref());
            file.as_file().write_all(chunk.as_ref())?;
        }

        if hex::encode(digest.finalize()) != id {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "its content does not match its id"));
        }
        file.commit()
    }

    /// Adds all optional layers of a downloaded release that a bundle or a repository has. Returns the number of layers that
    /// the host still lacks. Blocks on the disk.
    pub async fn add_all_layers(
        &self,
        version: Version,
        source: &Source,
        progress: &mut (dyn FnMut(Progress) + Send),
    ) -> Result<usize, ReleaseError> {
        let mut missing = self.manifest(version)?.optional_targets();
        missing.retain(|id, _| !self.has_layer(id));
        let offered: Vec<_> = missing.values().filter(|target| source.may_have(target)).collect();

        let total = offered.iter().map(|target| target.length).sum();
        let mut done = 0;
        for target in &offered {
            self.add_layer(target, &[], source, &mut |bytes| progress(Progress { done: done + bytes, total })).await?;
            done += target.length;
        }
        Ok(missing.len() - offered.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_damaged_copy_of_an_earlier_layer_is_not_stored() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store { dir: dir.path().into(), config_dir: dir.path().into(), bin_dir: dir.path().into() };
        fs::create_dir(store.layers_dir()).unwrap();
        let id = hex::encode(Sha512_256::digest("a stack"));
        let chunks = |texts: [&'static str; 2]| futures_util::stream::iter(texts.map(Ok));

        store.add_earlier_layer(&id, chunks(["a ", "sta"])).await.unwrap_err();
        assert_eq!(fs::read_dir(store.layers_dir()).unwrap().count(), 0);

        store.add_earlier_layer(&id, chunks(["a ", "stack"])).await.unwrap();
        assert_eq!(store.layer_ids(), [id].into());
    }
}
