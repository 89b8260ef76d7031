//! Reads a stored backup from a host's folder of backups, for a cluster that had no destination.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use flynn_archive::Archive;
use flynn_backup::complete::ITEMS;

use crate::copies::{self, Candidate, ItemData};
use crate::names;
use crate::streams::{self, Chunks};

/// The name of the archive in each folder.
const FILE: &str = "cluster.tar";

/// A stored backup in a host's folder of backups.
#[derive(Clone)]
struct StoredBackup {
    folder: PathBuf,
    id: String,
    /// The names of all backups and copies in the folder.
    neighbours: Vec<String>,
}

/// Joins the file `ID/cluster.tar` with the copies in the folders beside `ID`. Returns `None` for any other kind of file.
pub fn whole_backup(path: &Path) -> io::Result<Option<Chunks>> {
    let Some(backup) = find(path)? else { return Ok(None) };
    let archive = streams::from_reader(File::open(path)?);
    Ok(Some(copies::assemble(backup.id.clone(), archive, None, move |item| open(backup.clone(), item))))
}

/// Opens the copy of one item as [`whole_backup`] would, even if the backup does not list the item.
pub async fn open_copy(path: &Path, item: &str) -> io::Result<Option<(Candidate, ItemData)>> {
    match find(path)? {
        Some(backup) => open(backup, item.to_owned()).await,
        None => Ok(None),
    }
}

fn find(path: &Path) -> io::Result<Option<StoredBackup>> {
    // Opening a pipe would use up its data. The caller reports why any other file cannot be read.
    let archive = path.is_file().then(|| Archive::open(File::open(path).ok()?).ok()).flatten();
    if archive.is_none_or(|archive| archive.member(ITEMS).is_none()) {
        return Ok(None);
    }

    let mut folder = std::fs::canonicalize(path)?;
    folder.pop();
    let id = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
    folder.pop();

    let mut neighbours = Vec::new();
    for entry in std::fs::read_dir(&folder)? {
        let entry = entry?;
        if entry.path().join(FILE).is_file() {
            neighbours.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    // Somebody has copied the one file. A cluster without any of its data would look like a success.
    if !neighbours.contains(&id) {
        return Err(io::Error::other(format!(
            "keep the file as ID/{FILE}, beside the other folders of its host's backups"
        )));
    }
    Ok(Some(StoredBackup { folder, id, neighbours }))
}

async fn open(backup: StoredBackup, item: String) -> io::Result<Option<(Candidate, ItemData)>> {
    let StoredBackup { folder, id, neighbours } = backup;
    let backups = neighbours.iter().filter_map(|name| name.strip_suffix(&names::on_host("", &item)));
    let candidates = backups.map(|backup| Candidate { backup: backup.to_owned(), is_usable: true }).collect();
    let Some(chosen) = copies::choose(candidates, Some(&id)) else { return Ok(None) };

    let file = File::open(folder.join(names::on_host(&chosen.backup, &item)).join(FILE))?;
    Ok(Some((chosen, ItemData::from_archive(streams::from_reader(file)).await?)))
}
