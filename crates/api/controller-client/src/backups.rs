//! Requests that make, list and restore backups.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use flynn_http_client::{ClientError, Download, path_segment, with_query};
use flynn_types::backup::{
    AppBackup, ArchiveFilter, ArchiveGap, BackupCopy, BackupOptions, BackupOverview, BackupSettings, CopyFilter,
    LogReplay, SavedVolume, SettingsOptions, StoredBackup, TimeRange,
};
use flynn_types::controller::Volume;
use futures_util::Stream;
use http::{HeaderMap, Method};

use crate::Client;
use crate::client::optional;
use crate::commands::app_path;
use crate::instances::COPY_TIMEOUT;

/// The controller tries a destination that is down for up to a minute, and only then answers with the reason.
const STORED_ARCHIVE_TIMEOUT: Duration = Duration::from_secs(120);

impl Client {
    /// Returns `None` for an older cluster.
    pub async fn backups(&self) -> Result<Option<BackupOverview>, ClientError> {
        optional(self.http.get_json("/backups").await)
    }

    pub async fn configure_backups(&self, settings: &BackupSettings) -> Result<(), ClientError> {
        self.http.put_json(Method::PUT, "/backup-settings", settings).await
    }

    pub async fn configure_backups_with(
        &self,
        settings: &BackupSettings,
        options: SettingsOptions,
    ) -> Result<(), ClientError> {
        self.http.put_json(Method::PUT, &with_query("/backup-settings", &options), settings).await
    }

    /// Returns the copies of all items, newest first. Returns `None` for an older cluster.
    pub async fn backup_copies(&self, filter: &CopyFilter) -> Result<Option<Vec<BackupCopy>>, ClientError> {
        optional(self.http.get_json(&with_query("/backup-copies", filter)).await)
    }

    /// Returns the copies of an app's databases and volumes, newest first. Returns `None` for an older cluster.
    pub async fn app_backup_copies(&self, app: &str) -> Result<Option<Vec<BackupCopy>>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["backup-copies"])).await)
    }

    /// Has a backup stored and proven in the background.
    pub async fn start_backup(&self, options: BackupOptions) -> Result<StoredBackup, ClientError> {
        self.http.send_json(Method::POST, &with_query("/backups", &options), &()).await
    }

    /// Streams a new backup. Returns `None` for an older cluster.
    pub async fn new_archive(&self, options: BackupOptions) -> Result<Option<Download>, ClientError> {
        let http = self.http.clone().with_stall_limit(COPY_TIMEOUT);
        optional(http.open(&with_query("/backup-archive", &options), &HeaderMap::new()).await)
    }

    /// Like [`Client::new_archive`], but the backup goes on without a database or volume that cannot be read. Its contents say so.
    pub async fn new_archive_of_readable_items(&self, options: BackupOptions) -> Result<Option<Download>, ClientError> {
        let http = self.http.clone().with_stall_limit(COPY_TIMEOUT);
        let path = format!("{}&skip_unreadable=true", with_query("/backup-archive", &options));
        optional(http.open(&path, &HeaderMap::new()).await)
    }

    /// Streams a stored backup, decrypted.
    pub async fn stored_archive(&self, id: &str) -> Result<Download, ClientError> {
        self.open_stored(&format!("/backups/{}/archive", path_segment(id))).await
    }

    /// Like [`Client::stored_archive`], but may leave out the databases and volumes of other apps.
    pub async fn stored_archive_of_app(&self, id: &str, app: &str) -> Result<Download, ClientError> {
        let mut filter = ArchiveFilter::default();
        filter.app = Some(app.to_owned());
        let path = with_query(&format!("/backups/{}/archive", path_segment(id)), &filter);
        self.open_stored(&path).await
    }

    async fn open_stored(&self, path: &str) -> Result<Download, ClientError> {
        self.http.clone().with_timeout(STORED_ARCHIVE_TIMEOUT).open(path, &HeaderMap::new()).await
    }

    /// Starts the apps that a bootstrap has kept stopped until their data was back.
    pub async fn start_held_formations(&self) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, "/held-formations").await
    }

    /// Replaces the data of databases during a bootstrap. Returns the reason for each resource that has failed, by its id.
    pub async fn replay_log(&self, replay: &LogReplay) -> Result<BTreeMap<String, String>, ClientError> {
        self.http.clone().with_timeout(COPY_TIMEOUT).send_json(Method::POST, "/log-replays", replay).await
    }

    /// Newest first.
    pub async fn app_backups(&self, app: &str) -> Result<Vec<AppBackup>, ClientError> {
        self.http.get_json(&app_path(app, &["backups"])).await
    }

    /// An older cluster has none.
    pub async fn restorable_times(&self, app: &str, resource: &str) -> Result<Vec<TimeRange>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["resources", resource, "restorable-times"])).await)
            .map(Option::unwrap_or_default)
    }

    /// Oldest first. An older cluster has none.
    pub async fn archive_gaps(&self, app: &str, resource: &str) -> Result<Vec<ArchiveGap>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["resources", resource, "archive-gaps"])).await)
            .map(Option::unwrap_or_default)
    }

    /// Creates a detached volume from a stored backup.
    pub async fn copy_saved_volume(&self, app: &str, backup: &str, volume: &str) -> Result<Volume, ClientError> {
        let http = self.http.clone().with_timeout(COPY_TIMEOUT);
        http.send_json(Method::POST, &app_path(app, &["backups", backup, "volumes", volume, "copy"]), &()).await
    }

    /// Gives a stopped job a volume with the files of a backup's member. The volume that it had is detached.
    pub async fn restore_volume(
        &self,
        saved: &SavedVolume,
        files: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<(), ClientError> {
        let http = self.http.clone().with_stall_limit(COPY_TIMEOUT);
        let volume: Volume =
            http.upload_for_json(Method::POST, &with_query("/saved-volumes/copy", saved), files).await?;
        self.attach_volume(&saved.app_id, &volume.id, saved.number).await.map(drop)
    }
}
