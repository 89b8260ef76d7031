//! Reads and writes the copy of one database or volume, and joins such copies into a whole backup.
//!
//! A copy is an archive with two members: [`CONTENTS`], which describes the one item, and the item's data. The archive of a
//! stored backup has only the platform, and lists the other items in [`ITEMS`].

use std::cmp::Ordering;
use std::io;
use std::time::Duration;

use flynn_backup::complete::{self, CONTENTS, ITEMS, ListedItem};
use flynn_types::backup::Contents;
use futures_util::{StreamExt as _, TryStreamExt as _};
use serde::de::DeserializeOwned;

use crate::members;
use crate::streams::{self, Chunks};
use crate::writer::ArchiveWriter;

/// A client gives up on a download that is silent for two minutes.
const NOTE_INTERVAL: Duration = Duration::from_secs(45);

/// The description and the data of one database or volume.
pub struct ItemData {
    /// Lists only this item.
    pub contents: Contents,
    /// The bytes of its member, which may be compressed.
    pub data: Chunks,
}

impl ItemData {
    pub fn member(&self) -> io::Result<String> {
        complete::data_members(&self.contents).next().ok_or_else(|| io::Error::other("the copy describes no data"))
    }

    pub fn into_archive(self) -> Chunks {
        ArchiveWriter::stream(|writer| async move {
            let member = self.member()?;
            writer.add_json(CONTENTS, &self.contents).await?;
            writer.add(&member, self.data).await.map(drop)
        })
    }

    /// The data ends with an error unless it matches its checksum.
    pub async fn from_archive(archive: Chunks) -> io::Result<Self> {
        let mut members = members::split(archive);
        let incomplete = || io::Error::other("the backup cannot be read back: the copy is incomplete");

        let (_, contents) = members.recv().await.ok_or_else(incomplete)??;
        let contents = read_json(contents).await?;
        let (_, data) = members.recv().await.ok_or_else(incomplete)??;
        Ok(Self { contents, data })
    }
}

/// The facts by which [`choose`] compares the copies of one item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The id of the copy's backup. Ids begin with their time, so they sort by age.
    pub backup: String,
    /// Is `false` for a copy that has failed its proof.
    pub is_usable: bool,
}

/// Chooses the copy of an item for a whole backup. `named` is the backup that somebody has asked for by its id.
///
/// A named backup gets its own copy, or else an earlier one. A copy that has failed its proof is still better than none.
pub fn choose(mut candidates: Vec<Candidate>, named: Option<&str>) -> Option<Candidate> {
    candidates.retain(|it| named.is_none_or(|id| *it.backup <= *id));
    candidates.into_iter().max_by_key(|it| (Some(&*it.backup) == named, it.is_usable, it.backup.clone()))
}

/// Returns a backup in the layout of [`complete`], from the archive of the stored backup `id` and the copies that `open` finds.
///
/// `open` is asked only for the items of `app`, if that is given. An item without a copy is left out, and the contents say so.
/// A stored backup of an earlier release has all its items already, and keeps them.
///
/// The contents also name each copy that is from another backup than `id`. A caller that reports this itself passes no id.
pub fn assemble<F>(
    id: impl Into<Option<String>>,
    archive: Chunks,
    app: Option<String>,
    open: impl Fn(String) -> F + Send + 'static,
) -> Chunks
where
    F: Future<Output = io::Result<Option<(Candidate, ItemData)>>> + Send,
{
    let id = id.into();
    ArchiveWriter::stream(|writer| async move {
        let (mut contents, mut items) = pass_on_members(archive, &writer).await?;
        items.retain(|item| app.as_ref().is_none_or(|app| item.apps.contains(app)));

        for ListedItem { id: item, description, .. } in items {
            let unreadable = |err| io::Error::other(format!("cannot read the copy of {description}: {err}"));
            let Some((chosen, copy)) = open(item).await.map_err(unreadable)? else {
                // The backup may have left the item out on purpose.
                if !contents.left_out.iter().any(|text| text.starts_with(&description)) {
                    contents.is_incomplete = true;
                    contents.left_out.push(format!("{description}, which has no copy"));
                }
                continue;
            };
            contents.left_out.retain(|text| !text.starts_with(&description));

            let member = copy.member()?;
            let data = wait_for_data(copy.data, &writer, &description).await.map_err(unreadable)?;
            writer.add(&member, data).await.map_err(unreadable)?;
            contents.databases.extend(copy.contents.databases);
            contents.volumes.extend(copy.contents.volumes);
            contents.left_out.extend(copy.contents.left_out.iter().map(|text| format!("{text} ({description})")));
            contents.left_out.extend(id.as_ref().and_then(|id| note_of_other_copy(id, &chosen.backup, &description)));
            if !chosen.is_usable {
                contents.left_out.push(format!("a good copy of {description}, so an unproven copy is used"));
            }
        }
        writer.add_json(CONTENTS, &contents).await
    })
}

/// Says why the backup `id` comes with the copy of another backup. Ids sort by their time.
fn note_of_other_copy(id: &str, other: &str, description: &str) -> Option<String> {
    match other.cmp(id) {
        Ordering::Less => Some(format!("its own copy of {description}, so the copy of {other} is used")),
        Ordering::Equal => None,
        Ordering::Greater => Some(format!("its own copy of {description}, because the copy of {other} is newer")),
    }
}

/// The first byte of a large volume comes only after all its files were fetched.
async fn wait_for_data(data: Chunks, writer: &ArchiveWriter, description: &str) -> io::Result<Chunks> {
    let mut data = data.fuse();
    loop {
        match tokio::time::timeout(NOTE_INTERVAL, data.try_next()).await {
            Ok(first) => return Ok(streams::from_bytes(first?.unwrap_or_default()).chain(data).boxed()),
            Err(_) => writer.note_taker()(format!("Fetching {description}...\n").as_bytes()),
        }
    }
}

/// Copies all members except the two that it returns.
async fn pass_on_members(archive: Chunks, writer: &ArchiveWriter) -> io::Result<(Contents, Vec<ListedItem>)> {
    let (mut contents, mut items) = (None, Vec::new());
    let mut members = members::split(archive);
    while let Some((name, bytes)) = members.recv().await.transpose()? {
        match name.as_str() {
            CONTENTS => contents = Some(read_json(bytes).await?),
            ITEMS => items = read_json(bytes).await?,
            _ => drop(writer.add(&name, bytes).await?),
        }
    }
    Ok((contents.ok_or_else(|| io::Error::other(format!("the backup lacks {CONTENTS}")))?, items))
}

async fn read_json<T: DeserializeOwned>(bytes: Chunks) -> io::Result<T> {
    Ok(serde_json::from_slice(&bytes.try_collect::<Vec<_>>().await?.concat())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes ids, of which those with a question mark are unproven.
    fn chosen(ids: &str, named: Option<&str>) -> Option<String> {
        let candidate = |id: &str| Candidate { backup: id.replace('?', ""), is_usable: !id.contains('?') };
        choose(ids.split_whitespace().map(candidate).collect(), named).map(|it| it.backup)
    }

    #[test]
    fn latest_passes_over_unproven_copies_unless_there_is_no_other() {
        assert_eq!(chosen("1 3? 2", None).unwrap(), "2");
        assert_eq!(chosen("1? 2?", None).unwrap(), "2");
        assert_eq!(chosen("", None), None);
    }

    #[test]
    fn a_download_tells_a_newer_copy_from_a_replacement_for_a_missing_one() {
        let note = |other| note_of_other_copy("2", other, "the database");

        assert_eq!(note("1").unwrap(), "its own copy of the database, so the copy of 1 is used");
        assert_eq!(note("2"), None);
        assert_eq!(note("3").unwrap(), "its own copy of the database, because the copy of 3 is newer");
    }

    #[test]
    fn a_named_backup_gets_its_own_copy_or_an_earlier_one_but_never_a_later_one() {
        assert_eq!(chosen("1 2? 3", Some("2")).unwrap(), "2");
        assert_eq!(chosen("1 2? 4", Some("3")).unwrap(), "1");
        assert_eq!(chosen("3", Some("2")), None);
    }
}
