//! The records of backups and copies, and the names of their files.

use chrono::{DateTime, Utc};
use flynn_destination::names;
use flynn_destination::restic::Snapshot;
use flynn_types::backup::{
    BackupCopy, BackupOptions, BackupState, Contents, CopyState, Destination, ItemKind, StoredBackup,
};
use flynn_types::engine::TenantId;
use serde::{Deserialize, Serialize};

pub const INTERRUPTED: &str = "a failover or a restart of the controller interrupted it";
/// The error of a backup or a copy whose file has vanished. The view `backup_problems` has the same words.
pub const MISSING: &str = "its file is missing";
/// The error of a copy that was usable until a restore met a bad byte begins with these words.
pub const DAMAGED: &str = "its file is damaged";
/// The reason of a file that was too large for its host begins with these words.
pub const NO_ROOM: &str = "backups may take a tenth of a disk and must leave a tenth free";

/// Each backup and each copy keeps its own, so it stays readable after a change of destination or key.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BackupLocation {
    Host(String),
    Bucket(Destination),
}

impl BackupLocation {
    pub fn name(&self) -> &str {
        match self {
            Self::Host(id) => id,
            Self::Bucket(destination) => &destination.url,
        }
    }
}

/// Names the archive of a stored backup, or the copy of one of its items.
#[derive(Clone, Copy)]
pub struct FileName<'a> {
    pub backup: &'a str,
    pub item: Option<&'a str>,
}

impl<'a> FileName<'a> {
    pub fn of_backup(backup: &'a str) -> Self {
        Self { backup, item: None }
    }

    pub fn of_copy(backup: &'a str, item: &'a str) -> Self {
        Self { backup, item: Some(item) }
    }

    pub fn in_bucket(self) -> String {
        self.item.map_or_else(|| names::archive(self.backup), |item| names::copy(self.backup, item))
    }

    /// A backup is marked when it is good, and a copy when it is not.
    pub fn mark(self) -> String {
        self.item.map_or_else(|| names::proof(self.backup), |item| names::unproven_mark(self.backup, item))
    }

    pub fn on_host(self) -> String {
        self.item.map_or_else(|| self.backup.to_owned(), |item| names::on_host(self.backup, item))
    }
}

/// The record of a backup.
#[derive(Clone)]
pub struct Record {
    pub backup: StoredBackup,
    pub options: BackupOptions,
    /// `None` if it has no file.
    pub place: Option<BackupLocation>,
    /// The size without the copies that have files of their own.
    pub archive_bytes: u64,
    pub is_missing: bool,
}

#[derive(Clone)]
pub struct StoredCopy {
    pub summary: BackupCopy,
    /// Lists only this item. It is empty if the item could not be read.
    pub contents: Contents,
    /// `None` if it has no file.
    pub place: Option<BackupLocation>,
    /// Only the copy of a large volume has one. Its own file then only names this snapshot.
    pub snapshot: Option<Snapshot>,
    /// Is `false` for the platform, for the databases in its server, and for the items of a backup of an earlier release.
    pub has_own_file: bool,
    pub gone_since: Option<DateTime<Utc>>,
}

impl StoredCopy {
    /// Each file has one such copy: the archive of a backup belongs to the platform.
    pub fn owns_its_file(&self) -> bool {
        self.has_own_file || self.summary.kind == ItemKind::Platform
    }

    pub(super) fn is_on_host(&self) -> bool {
        matches!(self.place, Some(BackupLocation::Host(_)))
    }

    pub fn snapshot_in_bucket(&self) -> Option<(&Snapshot, &Destination)> {
        let Some(BackupLocation::Bucket(destination)) = &self.place else { return None };
        Some((self.snapshot.as_ref()?, destination))
    }

    pub fn file_name(&self) -> FileName<'_> {
        FileName { backup: &self.summary.backup, item: self.has_own_file.then_some(&self.summary.item) }
    }
}

/// Joins the copies that have files of their own with those in the archives of backups. Returns the newest first.
pub fn with_archives(mut copies: Vec<StoredCopy>, backups: Vec<(Record, Contents)>) -> Vec<StoredCopy> {
    for (record, contents) in backups {
        copies.extend(in_archive(&record, contents));
    }

    copies.sort_by(|one, other| {
        let (one, other) = (&one.summary, &other.summary);
        (&other.backup, one.kind, &one.description).cmp(&(&one.backup, other.kind, &other.description))
    });
    copies
}

/// Returns the platform and the other items in the archive of a backup. They all share the archive's fate.
fn in_archive(record: &Record, contents: Contents) -> Vec<StoredCopy> {
    let mut summary = BackupCopy::default();
    summary.backup.clone_from(&record.backup.id);
    summary.created_at = record.backup.created_at;
    summary.error.clone_from(&record.backup.error);
    summary.state = match record.backup.state {
        _ if record.is_missing => CopyState::Missing,
        BackupState::Waiting | BackupState::Writing => CopyState::Writing,
        BackupState::Proving => CopyState::Stored,
        BackupState::Good => CopyState::Good,
        BackupState::Unproven => CopyState::Unproven,
        BackupState::Failed | BackupState::Skipped => CopyState::Failed,
    };

    let mut items = vec![(ItemKind::Platform, String::new(), "the platform".to_owned(), Contents::default())];
    for saved in contents.databases {
        let provider = TenantId::parse(&saved.external_id).map_or("postgres", |id| id.instance.engine.provider);
        let description = format!("the {provider} resource {} of {}", saved.resource, saved.app);
        items.push((
            ItemKind::Database,
            saved.resource.clone(),
            description,
            Contents { databases: vec![saved], ..Contents::default() },
        ));
    }
    for saved in contents.volumes {
        let description = format!("the volume {} at {}", saved.id, saved.path);
        items.push((
            ItemKind::Volume,
            saved.id.clone(),
            description,
            Contents { volumes: vec![saved], ..Contents::default() },
        ));
    }

    let mut copies = Vec::new();
    for (kind, item, description, contents) in items {
        let mut summary = summary.clone();
        (summary.kind, summary.item, summary.description) = (kind, item, description);
        summary.size_bytes = if kind == ItemKind::Platform { record.archive_bytes } else { 0 };
        copies.push(StoredCopy {
            summary,
            contents,
            place: record.place.clone(),
            snapshot: None,
            has_own_file: false,
            gone_since: None,
        });
    }
    copies
}
