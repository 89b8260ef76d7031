//! The files beside the database on a peer's volume: its id and its newest generation.

use std::io;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use flynn_durable::AtomicFile;
use flynn_types::sirenia::PeerId;

use crate::driver::GenerationStore;

/// The peer's identity.
const ID_FILE: &str = "instance_id";
/// The newest generation that the volume was part of.
const GENERATION_FILE: &str = "cluster_generation";

/// The files of a peer on its volume.
#[derive(Clone, Debug)]
pub struct VolumeFiles {
    directory: PathBuf,
    id: PeerId,
    generation: u64,
}

/// Why a volume cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error("cannot read or write {}", path.display())]
    File {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("{} holds no generation; find it in the cluster state and write that number into it", path.display())]
    Generation { path: PathBuf },
}

impl VolumeFiles {
    /// Reads a volume's files; a new volume gets its identity.
    pub async fn open(directory: &Path) -> Result<Self, VolumeError> {
        let at = |name: &str| directory.join(name);
        let failed = |path: PathBuf| |err| VolumeError::File { path, err };
        let id = read(&at(ID_FILE)).await.map_err(failed(at(ID_FILE)))?.filter(|id| !id.is_empty());
        let id = match id {
            Some(id) => id,
            None => {
                let id = uuid::Uuid::new_v4().to_string();
                write(directory, ID_FILE, &id).await.map_err(failed(at(ID_FILE)))?;
                id
            }
        };
        let generation = read(&at(GENERATION_FILE)).await.map_err(failed(at(GENERATION_FILE)))?;
        let generation = generation.map_or(Ok(0), |text| text.parse());
        let generation = generation.map_err(|_| VolumeError::Generation { path: at(GENERATION_FILE) })?;
        Ok(Self { directory: directory.to_owned(), id: PeerId(id), generation })
    }

    /// Gives up the volume's identity, for a singleton that stores nothing. Its newest job is then the primary, on any volume.
    pub fn interchangeable(self) -> Self {
        Self { id: PeerId(uuid::Uuid::nil().to_string()), generation: 0, ..self }
    }

    /// Returns the id of the volume's peer.
    pub fn id(&self) -> &PeerId {
        &self.id
    }

    /// The newest generation that the volume was part of when it was opened, 0 for none.
    pub fn generation(&self) -> u64 {
        self.generation
    }
}

#[async_trait]
impl GenerationStore for VolumeFiles {
    async fn save_generation(&self, generation: u64) -> io::Result<()> {
        write(&self.directory, GENERATION_FILE, &generation.to_string()).await
    }
}

async fn read(path: &Path) -> io::Result<Option<String>> {
    match tokio::fs::read_to_string(path).await {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(err) => Err(err),
    }
}

/// Replaces a file atomically: after a power cut it holds the old text or the new one.
async fn write(directory: &Path, name: &str, text: &str) -> io::Result<()> {
    let path = directory.join(name);
    let line = format!("{text}\n");
    flynn_tasks::blocking(move || AtomicFile::new(&path).write(line)).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_volume_keeps_its_identity_and_its_generation() {
        let directory = tempfile::tempdir().unwrap();
        let new = VolumeFiles::open(directory.path()).await.unwrap();
        assert_eq!(new.generation(), 0);
        new.save_generation(7).await.unwrap();
        let again = VolumeFiles::open(directory.path()).await.unwrap();
        assert_eq!((again.id(), again.generation()), (new.id(), 7));
        let text = std::fs::read_to_string(directory.path().join(ID_FILE)).unwrap();
        assert_eq!(text.trim().len(), 36, "a UUID");
        std::fs::write(directory.path().join(GENERATION_FILE), "x").unwrap();
        let wrong = VolumeFiles::open(directory.path()).await.unwrap_err();
        assert!(wrong.to_string().contains("write that number into it"), "{wrong}");
        assert!(VolumeFiles::open(&directory.path().join("missing")).await.is_err());
    }
}
