//! Receives a backup of either layout, and loads the platform's databases from it.

use flynn_archive::{Archive, parts};
use flynn_backup::BackupFile;
use flynn_backup::complete::PLATFORM;
use flynn_backup::restore::{RestoreRequest, Source};
use flynn_controller_client::Client;
use flynn_destination::streams::{self, Chunks};
use flynn_types::backup::{BACKUP_VOLUMES_META, Contents, SavedDatabase};
use tokio::io::{AsyncBufRead, AsyncReadExt as _, AsyncWriteExt as _, BufWriter};
use tokio_util::io::StreamReader;

use crate::error::{Result, ResultExt as _, failure};
use crate::scratch::{Server, Strictness};
use crate::{Config, report};

/// A backup gives these reasons for the volumes that it is not meant to have.
const DELIBERATE_OMISSIONS: [&str; 3] = ["as requested", BACKUP_VOLUMES_META, "no numbered job"];

/// A verified backup in the complete layout.
pub(crate) struct SavedArchive {
    file: Archive,
    pub(crate) contents: Contents,
}

impl SavedArchive {
    pub(crate) fn has_database(&self, resource_id: &str) -> bool {
        let saved = self.contents.databases.iter().find(|saved| saved.resource == resource_id);
        saved.and_then(SavedDatabase::member).is_some_and(|name| self.file.member(&name).is_some())
    }

    /// Whether the backup has tried to save this volume, and has no copy of it.
    pub(crate) fn has_lost_volume(&self, id: &str) -> bool {
        if let Some(saved) = self.contents.volumes.iter().find(|saved| saved.id == id) {
            return self.file.member(&saved.member()).is_none();
        }
        let mut reasons = self.contents.left_out.iter().filter(|text| text.contains(id));
        reasons.any(|text| !DELIBERATE_OMISSIONS.iter().any(|words| text.contains(words)))
    }

    pub(crate) fn member(&self, name: &str) -> Result<Chunks> {
        self.file.member(name).map(streams::from_reader).ok_or_else(|| failure(format!("the backup lacks {name}")))
    }
}

pub(crate) async fn receive(
    config: &Config,
    order: &RestoreRequest,
    cluster: &Client,
    input: impl AsyncBufRead + Unpin,
) -> Result<(Server, Option<SavedArchive>)> {
    let mut input = input.take(order.dump);
    let storing = async {
        let archive = match &order.source {
            Source::Dump => return Ok(None),
            Source::Archive => store(config, &mut input).await,
            Source::Stored(id) => {
                let download =
                    match order.app.as_ref().filter(|name| !name.starts_with(flynn_project_types::RESTORE_PREFIX)) {
                        Some(app) => cluster.stored_archive_of_app(id, app).await,
                        None => cluster.stored_archive(id).await,
                    };
                let download = download.with_context(|| "fetch the backup".into())?;
                store(config, StreamReader::new(streams::from_body(download.bytes))).await
            }
        };
        archive.map(Some).with_context(|| "read the backup".into())
    };
    let (server, archive) = tokio::try_join!(Server::start(&config.work_dir), storing)?;

    match &archive {
        Some(archive) => {
            server.load(StreamReader::new(archive.member(PLATFORM)?), Strictness::Warn).await?;
            archive.contents.left_out.iter().for_each(|text| report(&format!("Not in the backup: {text}")));
        }
        None => server.load(input, Strictness::Warn).await?,
    }
    Ok((server, archive))
}

/// Apps are restored in another order than the archive has, and only after all of it was verified.
async fn store(config: &Config, mut input: impl AsyncBufRead + Unpin) -> std::io::Result<SavedArchive> {
    let path = config.work_dir.join("backup.tar");
    let mut output = BufWriter::with_capacity(1 << 20, tokio::fs::File::create(&path).await?);
    let received = tokio::io::copy_buf(&mut input, &mut output).await;
    output.flush().await?;
    if let Err(broken) = received {
        // A controller that cannot go on sends its reason as the last entry, and then breaks the connection.
        let reading = tokio::task::spawn_blocking(move || parts::read(std::fs::File::open(path)?, |_| Ok(())));
        return Err(match reading.await? {
            Ok(()) => broken,
            Err(reason) => std::io::Error::other(format!("{reason} ({broken})")),
        });
    }

    let reading = tokio::task::spawn_blocking(move || BackupFile::open(&path, None));
    let backup = reading.await?.map_err(std::io::Error::other)?;
    // The client sends only the dump of a backup in the earlier layout.
    let contents = backup.contents.ok_or_else(|| std::io::Error::other(format!("the backup lacks {PLATFORM}")))?;
    Ok(SavedArchive { file: backup.archive, contents })
}
