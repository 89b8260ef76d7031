//! The copies of large volumes, which are snapshots in a repository of restic.
//!
//! ```text
//! host ── tar ──► controller ── tar ──► job: scratch volume ─► restic ── REST ──► controller ──► bucket
//! ```
//!
//! restic must see single files. Its chunks have about a megabyte, so a tar file of small files has hardly any unchanged chunk
//! once one file in a hundred has changed. The job therefore unpacks the volume first (`job.sh`).
//!
//! The job gets neither the bucket's credentials nor the key. It gets the password of one [`Repository`], and the token of a
//! [`Session`], which serves that repository for one [`Task`].
//!
//! The copy's own file stays where that of a small volume is, but only names the [`Snapshot`]. It is written last.

mod repository;
mod server;
mod session;

use std::io;

use flynn_backup::complete::CONTENTS;
use flynn_types::backup::{Contents, Destination};
use futures_util::{StreamExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};

pub use self::repository::Repository;
pub use self::session::{Report, Session, Task};
use crate::ArchiveWriter;
use crate::copies::ItemData;
use crate::streams::{self, Chunks};

/// The member that a copy has instead of its files.
const MEMBER: &str = "restic.json";
/// Leaves room for the key of a service account.
const MAX_MEMBER_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Snapshot {
    /// The repository's folder at the destination.
    pub repository: String,
    /// Is empty until the snapshot is complete.
    pub id: String,
    /// The room that the files took on their host.
    pub files_bytes: u64,
}

impl Snapshot {
    /// Returns the copy's own file.
    pub fn to_archive(&self, contents: &Contents) -> Chunks {
        let (member, contents) = (Member { snapshot: self.clone(), destination: None }, contents.clone());
        ArchiveWriter::stream(|writer| async move {
            writer.add_json(CONTENTS, &contents).await?;
            writer.add_json(MEMBER, &member).await
        })
    }

    /// Returns the names of the objects without which nothing of the snapshot can be read.
    pub fn required_objects(&self) -> [String; 2] {
        [format!("{}/config", self.repository), format!("{}/snapshots/{}", self.repository, self.id)]
    }
}

#[derive(Serialize, Deserialize)]
struct Member {
    snapshot: Snapshot,
    /// Is never stored. A bootstrap adds it, because the new controller's settings may have credentials that have ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    destination: Option<Destination>,
}

/// The data of a volume's copy.
pub enum VolumeFiles {
    /// A tar file, or the stream of an earlier release, compressed with gzip.
    Compressed(Chunks),
    Restic(Snapshot, Destination),
}

impl VolumeFiles {
    /// Takes the member of a volume from a whole backup.
    pub async fn read(data: Chunks) -> io::Result<Self> {
        match read_member(data).await? {
            Ok(Member { snapshot, destination: Some(destination) }) => Ok(Self::Restic(snapshot, destination)),
            Ok(_) => Err(io::Error::other("the copy names a snapshot of restic, but no destination")),
            Err(files) => Ok(Self::Compressed(files)),
        }
    }
}

/// Lets the controller of a new cluster find the files of a large volume. The host that bootstraps has no restic.
pub(crate) async fn with_destination(copy: ItemData, destination: &Destination) -> io::Result<ItemData> {
    if copy.contents.volumes.is_empty() {
        return Ok(copy);
    }
    let data = match read_member(copy.data).await? {
        Ok(member) => {
            let member = Member { destination: Some(destination.clone()), ..member };
            streams::from_bytes(serde_json::to_vec(&member)?)
        }
        Err(files) => files,
    };
    Ok(ItemData { contents: copy.contents, data })
}

/// Returns the data as it is unless it is JSON. No file of gzip begins with a brace.
async fn read_member(data: Chunks) -> io::Result<Result<Member, Chunks>> {
    let mut data = data.try_filter(|chunk| std::future::ready(!chunk.is_empty())).fuse();
    let first = data.try_next().await?.unwrap_or_default();
    if !first.starts_with(b"{") {
        return Ok(Err(streams::from_bytes(first).chain(data).boxed()));
    }

    let mut json = first.to_vec();
    while let Some(chunk) = data.try_next().await? {
        if json.len() > MAX_MEMBER_BYTES {
            return Err(io::Error::other("the copy has neither files nor the name of a snapshot"));
        }
        json.extend(chunk);
    }
    Ok(Ok(serde_json::from_slice(&json)?))
}
