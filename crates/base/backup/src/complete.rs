//! The layout of a backup that holds volumes and network rules too, and is written in one pass.
//!
//! Its members are [`APPS`], [`PLATFORM`], one for each database in an instance, one for each volume, and [`CONTENTS`].
//!
//! A backup that the cluster stores has [`ITEMS`] instead of the databases and volumes, because each of those has a file of its
//! own. `flynn-destination` joins these files into this layout again.

use std::collections::BTreeSet;
use std::io::{self, Read};

use flynn_archive::parts::{self, Event};
use flynn_types::backup::{Contents, ItemKind, SavedDatabase, SavedVolume};
use serde::{Deserialize, Serialize};

use crate::cluster::APPS;

/// The dump of the platform's server. Earlier releases look for another name, so they refuse the whole backup.
pub const PLATFORM: &str = "platform.sql.gz";
pub const CONTENTS: &str = "contents.json";
/// A list of [`ListedItem`]. Earlier releases refuse a backup with this member, so they cannot take it for a whole one.
pub const ITEMS: &str = "items.json";
/// With this variable, our `pg_dumpall` leaves the databases in instances to their own members.
pub const WITHOUT_INSTANCES: &str = "BACKUP_WITHOUT_INSTANCES";
/// If the data of a member breaks off, a member with this suffix follows it, and has the reason. Readers ignore both.
pub const FAILED_SUFFIX: &str = ".failed";
/// Stands between the item and the reason in a line of [`Contents::left_out`].
const UNREADABLE: &str = ", which cannot be read: ";

/// A database or a volume that belongs to a stored backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListedItem {
    /// The id of the resource or of the volume.
    pub id: String,
    pub kind: ItemKind,
    pub description: String,
    /// The names of the apps that use it.
    pub apps: Vec<String>,
}

/// Returns the names of the members that hold databases and volumes.
pub fn data_members(contents: &Contents) -> impl Iterator<Item = String> {
    let databases = contents.databases.iter().filter_map(SavedDatabase::member);
    databases.chain(contents.volumes.iter().map(SavedVolume::member))
}

/// Records that a backup goes on without a database or volume.
pub fn leave_out_unreadable(contents: &mut Contents, description: &str, reason: &str) {
    contents.is_incomplete = true;
    contents.left_out.push(format!("{description}{UNREADABLE}{reason}"));
}

/// Returns the description and the reason of each item of [`leave_out_unreadable`].
pub fn unreadable_items(contents: &Contents) -> impl Iterator<Item = (&str, &str)> {
    contents.left_out.iter().filter_map(|text| text.split_once(UNREADABLE))
}

/// Reads a backup to its end. Fails unless it has all its members as they were written.
pub fn verify(input: impl Read, mut note: impl FnMut(&str)) -> io::Result<Contents> {
    let (mut members, mut json) = (BTreeSet::new(), Vec::new());
    parts::read(input, |event| {
        match event {
            Event::Data(CONTENTS, bytes) => json.extend(bytes),
            Event::Data(..) => {}
            Event::End(name) => drop(members.insert(name.to_owned())),
            Event::Note(text) => note(text),
        }
        Ok(())
    })?;

    let contents = if members.contains(CONTENTS) { serde_json::from_slice(&json)? } else { Contents::default() };
    check_members(&contents, &members)?;
    Ok(contents)
}

/// Fails unless `members` are exactly those of the contents, apart from those that have failed.
pub fn check_members(contents: &Contents, members: &BTreeSet<String>) -> io::Result<()> {
    let mut expected = BTreeSet::from([APPS, PLATFORM, CONTENTS].map(str::to_owned));
    expected.extend(data_members(contents));

    if let Some(name) = expected.difference(members).next() {
        return Err(io::Error::other(format!("the backup lacks {name}")));
    }

    let has_failed = |name: &str| name.ends_with(FAILED_SUFFIX) || members.contains(&format!("{name}{FAILED_SUFFIX}"));
    match members.difference(&expected).find(|name| !has_failed(name)) {
        Some(name) if name == ITEMS => Err(io::Error::other(
            "this file has only the platform: get the whole backup with `flynn backup download`, \
             or bootstrap from the URL of its destination",
        )),
        Some(name) => Err(io::Error::other(format!("only a newer version can restore the backup's {name}"))),
        None => Ok(()),
    }
}
