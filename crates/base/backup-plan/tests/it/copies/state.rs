//! The items, the controller's tables, and the files in the bucket and on the hosts.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, TimeDelta, Utc};
use flynn_backup::complete::ListedItem;
use flynn_backup_plan::copies::interim::InterimCopy;
use flynn_backup_plan::copies::{BackupLocation, FileName, MISSING, Record, StoredCopy, with_archives};
use flynn_types::backup::{BackupOptions, BackupSettings, BackupState, Contents, CopyState, ItemKind, StoredBackup};

use crate::world::WRITER;

/// Its index among the items.
pub(super) const PLATFORM: usize = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Fine,
    Unreadable,
    Hanging,
    /// Its copies do not restore.
    Corrupt,
    /// Only an inexact copy succeeds.
    Busy,
    /// No host has room for its proof.
    Unprovable,
    ProofHangs,
}

pub(super) struct Item {
    pub(super) listed: ListedItem,
    pub(super) health: Health,
    pub(super) is_present: bool,
    pub(super) changed_at: DateTime<Utc>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum File {
    Exact,
    /// Has files of different moments, which no proof can notice.
    Inexact,
    Corrupt,
    Mark,
}

/// The name of a place, and that of a file in a bucket.
pub(super) type FileKey = (String, String);

pub(super) fn key_of(place: &BackupLocation, name: FileName<'_>) -> FileKey {
    (place.name().to_owned(), name.in_bucket())
}

#[derive(Default)]
pub(crate) struct State {
    pub(super) items: Vec<Item>,
    /// The times of deployments and new items.
    pub(super) changes: Vec<DateTime<Utc>>,

    pub(super) settings: BackupSettings,
    pub(super) scheduled_after: DateTime<Utc>,
    /// The rows are newest first.
    pub(super) backups: Vec<Record>,
    pub(super) copies: Vec<StoredCopy>,
    /// The column `is_missing` of the copies, by the names of their files.
    pub(super) missing: BTreeSet<String>,
    pub(super) interim_copies: Vec<InterimCopy>,

    pub(super) files: BTreeMap<FileKey, File>,
    pub(super) written: BTreeSet<String>,
    pub(super) lost: BTreeMap<String, DateTime<Utc>>,
    /// The files that the plan is known to leave behind: see `note_known_garbage`.
    pub(super) known_garbage: BTreeSet<String>,
    pub(super) isolated_failures: usize,
}

impl State {
    pub(super) fn add_item(&mut self, now: DateTime<Utc>) {
        let (id, kind) = match self.items.len() {
            PLATFORM => (String::new(), ItemKind::Platform),
            index if index % 2 == 0 => (format!("database{index}"), ItemKind::Database),
            index => (format!("volume{index}"), ItemKind::Volume),
        };
        let listed = ListedItem { description: id.clone(), id, kind, ..ListedItem::default() };
        self.items.push(Item { listed, health: Health::Fine, is_present: true, changed_at: now });
        self.changes.push(now);
    }

    pub(super) fn item(&self, id: &str) -> &Item {
        self.items.iter().find(|item| item.listed.id == id).expect("items are never forgotten")
    }

    pub(super) fn present_items(&self) -> impl Iterator<Item = &Item> {
        self.items[PLATFORM + 1..].iter().filter(|item| item.is_present)
    }

    pub(super) fn request_backup(&mut self, now: DateTime<Utc>, options: BackupOptions) -> Record {
        if let Some(waiting) = self.backups.iter_mut().find(|it| it.backup.state == BackupState::Waiting) {
            waiting.options.without_volumes &= options.without_volumes;
            return waiting.clone();
        }

        let last = self.backups.first().and_then(|last| last.backup.created_at.0);
        let start = last.map_or(now, |last| now.max(last + TimeDelta::seconds(1)));
        let id = format!("{}-{WRITER}", start.format("%F_%H%M%S"));
        let backup = StoredBackup { id, created_at: start.into(), ..StoredBackup::default() };
        self.backups.insert(0, Record { backup, options, place: None, archive_bytes: 0, is_missing: false });
        self.backups[0].clone()
    }

    pub(super) fn backup_mut(&mut self, id: &str) -> Option<&mut Record> {
        self.backups.iter_mut().find(|record| record.backup.id == id)
    }

    pub(super) fn copy_mut(&mut self, backup: &str, item: &str) -> Option<&mut StoredCopy> {
        self.copies.iter_mut().find(|copy| copy.summary.backup == backup && copy.summary.item == item)
    }

    pub(super) fn list_backups(&self) -> Vec<Record> {
        let mut records = self.backups.clone();
        for record in &mut records {
            record.backup.place = record.place.as_ref().map_or("", BackupLocation::name).to_owned();
            if record.is_missing {
                (record.backup.state, record.backup.error) = (BackupState::Failed, MISSING.to_owned());
            }
        }
        records
    }

    /// Includes the platform's.
    pub(super) fn list_copies(&self) -> Vec<StoredCopy> {
        let mut copies = self.copies.clone();
        for copy in &mut copies {
            if !self.missing.is_empty() && self.missing.contains(&copy.file_name().in_bucket()) {
                (copy.summary.state, copy.summary.error) = (CopyState::Missing, MISSING.to_owned());
            }
        }
        with_archives(copies, self.list_backups().into_iter().map(|record| (record, Contents::default())).collect())
    }

    pub(super) fn file_of(&self, copy: &StoredCopy) -> Option<File> {
        self.files.get(&key_of(copy.place.as_ref()?, copy.file_name())).copied()
    }

    pub(super) fn listing(&self, place: &str) -> BTreeSet<String> {
        self.files.keys().filter(|key| key.0 == place).map(|key| key.1.clone()).collect()
    }
}
