//! Writes an archive of a backup as a stream, member by member.

use std::io;

use chrono::Utc;
use flynn_archive::parts;
use flynn_backup::cluster::directory_name;

use crate::streams::{self, ChunkWriter, Chunks};

pub struct ArchiveWriter {
    directory: String,
    output: ChunkWriter,
}

impl ArchiveWriter {
    /// Returns the archive that `fill` writes. The stream ends with an error if `fill` fails.
    pub fn stream<F>(fill: impl FnOnce(Self) -> F) -> Chunks
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        streams::from_task(|output| {
            let end = output.0.clone();
            let filling = fill(Self { directory: directory_name(Utc::now()), output });
            async move {
                filling.await?;
                end.send(parts::END.to_vec().into()).await.map_err(io::Error::other)
            }
        })
    }

    /// Returns the member's length.
    pub async fn add(&self, name: &str, input: Chunks) -> io::Result<u64> {
        let (directory, name, output) = (self.directory.clone(), name.to_owned(), self.output.clone());
        streams::consume(input, move |input| parts::write_member(&directory, &name, input, output)).await
    }

    pub async fn add_json(&self, name: &str, object: &(impl serde::Serialize + Sync)) -> io::Result<()> {
        let text = format!("{}\n", serde_json::to_string_pretty(object)?);
        self.add(name, streams::from_bytes(text)).await.map(drop)
    }

    /// Returns a function that passes a message on to the reader of the archive.
    pub fn note_taker(&self) -> impl Fn(&[u8]) + Send + use<> {
        let (directory, output) = (self.directory.clone(), self.output.0.downgrade());
        move |message| {
            // A message matters when a dump waits, and then the channel has room.
            if let (Some(output), Ok(entry)) = (output.upgrade(), parts::entry(&directory, parts::NOTE, message)) {
                let _ = output.try_send(entry.into());
            }
        }
    }
}
