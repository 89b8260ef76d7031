//! Reads a file of `flynn cluster backup`, in the layout of any release.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use flynn_archive::{Archive, ArchiveError, Member};
use flynn_types::backup::Contents;
use flynn_types::controller::ExpandedFormation;

use crate::cluster::{APPS, DUMPS};
use crate::complete::{self, PLATFORM};

/// An open backup. In the [`complete`] layout, all its members have been verified.
#[derive(Debug)]
pub struct BackupFile {
    pub archive: Archive,
    /// `None` for the layout of earlier releases.
    pub contents: Option<Contents>,
    /// The system apps in [`APPS`], by name. All other apps are only in the platform's dump.
    pub apps: BTreeMap<String, ExpandedFormation>,
}

/// Why a file cannot be used as a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The message lacks the path, which each caller names in its own way.
    #[error(transparent)]
    Open(io::Error),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Damaged(io::Error),
    #[error("error finding {0} in backup file")]
    Missing(&'static str),
}

impl BackupFile {
    /// Opens a file. `identity` is the file with the key of an encrypted backup.
    pub fn open(path: &Path, identity: Option<&Path>) -> Result<Self, BackupError> {
        let file = File::open(path).map_err(BackupError::Open)?;
        let archive = match identity {
            Some(identity) => Archive::decrypt(file, identity, path.parent())?,
            None => Archive::open(file)?,
        };
        Self::read(archive)
    }

    /// Like [`BackupFile::open`], but first copies a stream into a temporary file.
    pub fn receive(input: impl io::Read, identity: Option<&Path>) -> Result<Self, BackupError> {
        let archive = match identity {
            Some(identity) => Archive::decrypt(input, identity, None)?,
            None => Archive::receive(input)?,
        };
        Self::read(archive)
    }

    fn read(archive: Archive) -> Result<Self, BackupError> {
        let apps = archive.json(APPS)?.ok_or(BackupError::Missing(APPS))?;

        // Only the complete layout has this member, and only that layout has checksums.
        let contents = match archive.member(PLATFORM) {
            Some(_) => Some(complete::verify(archive.whole(), |_| {}).map_err(BackupError::Damaged)?),
            None => None,
        };
        Ok(Self { archive, contents, apps })
    }

    /// Returns the environment of a system app of the cluster that wrote the backup.
    pub fn env_of(&self, app: &str) -> Option<&BTreeMap<String, String>> {
        Some(&self.apps.get(app)?.release.as_ref()?.env)
    }

    /// Returns the compressed dump of the platform's server.
    pub fn platform_dump(&self) -> Result<Member, BackupError> {
        let earlier_name = DUMPS[0].member;
        let dump = self.archive.member(PLATFORM).or_else(|| self.archive.member(earlier_name));
        dump.ok_or(BackupError::Missing(earlier_name))
    }

    /// Reads the dumps of the earlier layout to their ends. Without checksums, that is the only way to notice a truncated dump.
    pub fn check_earlier_dumps(&self) -> Result<(), BackupError> {
        for dump in &DUMPS {
            if let Some(member) = self.archive.member(dump.member) {
                dump.check(member)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(release: &str, name: &str) -> std::path::PathBuf {
        flynn_test_support::checkout::path("test/released").join(release).join(name)
    }

    #[test]
    fn the_backup_of_each_release_opens() {
        // Only the complete layout lists databases.
        for (release, databases) in [("c1e8124", None), ("e66fa25", None), ("4c84dd0", Some(3))] {
            let backup = BackupFile::open(&sample(release, "cluster-backup.tar"), None).unwrap();
            backup.check_earlier_dumps().unwrap();

            DUMPS[0].check(backup.platform_dump().unwrap()).unwrap();
            assert_eq!(backup.env_of("controller").unwrap()["DEFAULT_ROUTE_DOMAIN"], "demo.localhost");
            assert_eq!(backup.contents.map(|contents| contents.databases.len()), databases, "{release}");
        }
    }

    #[test]
    fn a_changed_byte_is_noticed() {
        let mut bytes = std::fs::read(sample("4c84dd0", "cluster-backup.tar")).unwrap();
        // The platform's dump fills most of the file.
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;

        let result = BackupFile::receive(bytes.as_slice(), None);
        assert!(matches!(result, Err(BackupError::Damaged(_))), "{result:?}");
    }

    #[test]
    fn the_export_of_an_app_is_no_backup() {
        let err = BackupFile::open(&sample("4c84dd0", "shop.tar"), None).unwrap_err();
        assert_eq!(err.to_string(), "error finding flynn.json in backup file");
    }
}
