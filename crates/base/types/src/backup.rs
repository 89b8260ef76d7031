//! The backups that a cluster makes by itself, their contents, and the archived logs of databases.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::database::DatabaseLimits;
use crate::engine::{ResourceOptions, TenantId};
use crate::named::named;
use crate::network::NetworkPolicy;
use crate::report::Warning;
use crate::secret::Secret;
use crate::time::GoTime;

/// An app with the value `false` under this key of its metadata has no volumes in backups.
pub const BACKUP_VOLUMES_META: &str = "backup.volumes";
/// Stands for the id of the last good backup. For one database or volume, it stands for the newest usable copy of that item.
pub const LATEST: &str = "latest";
/// The schedule of a cluster that makes no backups by itself.
pub const SCHEDULE_OFF: &str = "off";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupSettings {
    /// Without one, backups stay on the hosts.
    pub destination: Option<Destination>,
    /// Five fields as in a crontab, or `off`.
    pub schedule: String,
    pub time_zone: String,
    pub keep_daily: u16,
    pub keep_weekly: u16,
    pub keep_monthly: u16,
}

impl Default for BackupSettings {
    fn default() -> Self {
        Self {
            destination: None,
            schedule: "0 3 * * *".to_owned(),
            time_zone: "UTC".to_owned(),
            keep_daily: 7,
            keep_weekly: 4,
            keep_monthly: 6,
        }
    }
}

/// A folder in a bucket. Responses have only its URL, and a request with only the present URL keeps the rest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Destination {
    /// `s3://BUCKET/FOLDER`, `gs://BUCKET/FOLDER` or `az://CONTAINER/FOLDER`.
    pub url: String,
    /// Credentials, region and endpoint, by the names of the blob store's variables.
    #[schemars(with = "BTreeMap<String, String>")]
    pub env: Secret<BTreeMap<String, String>>,
    /// The private key of age with which everything there is encrypted.
    #[schemars(with = "String")]
    pub key: Secret,
}

impl Destination {
    /// Takes the variables of the URL's kind of store from an environment.
    pub fn from_vars(url: &str, key: Secret, var: impl Fn(&str) -> Option<String>) -> Self {
        let names: &[&str] = match url.split(':').next() {
            Some("gs") => &["GCS_CREDENTIALS", "GCS_ATTACHED_SERVICE_ACCOUNT", "GCS_ENDPOINT"],
            Some("az") => &["AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_KEY", "AZURE_ENDPOINT"],
            _ => &[
                "AWS_ACCESS_KEY_ID",
                "AWS_SECRET_ACCESS_KEY",
                "AWS_SESSION_TOKEN",
                "S3_ADDRESSING_STYLE",
                "S3_EC2_ROLE",
                "S3_REGION",
                "S3_ENDPOINT",
            ],
        };
        let mut env = BTreeMap::new();
        for name in names {
            if let Some(value) = var(name).filter(|value| !value.is_empty()) {
                env.insert((*name).to_owned(), value.trim().to_owned());
            }
        }
        Self { url: url.trim_end_matches('/').to_owned(), env: Secret::new(env), key }
    }
}

named! {
    BackupState {
        #[default]
        Waiting = "waiting",
        Writing = "writing",
        /// It is being read back and restored into scratch servers.
        Proving = "proving",
        Good = "good",
        /// It was stored, but has failed its proof. Parts of it may restore.
        Unproven = "unproven",
        Failed = "failed",
        /// The hosts had no room for it.
        Skipped = "skipped",
    }
}

impl BackupState {
    pub fn is_final(self) -> bool {
        !matches!(self, Self::Waiting | Self::Writing | Self::Proving)
    }
}

/// A backup that the cluster has made and keeps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StoredBackup {
    pub id: String,
    pub state: BackupState,
    pub created_at: GoTime,
    pub size_bytes: u64,
    /// The URL of its destination, or the id of its host.
    pub place: String,
    pub error: String,
    pub left_out: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupOverview {
    pub settings: BackupSettings,
    pub next_at: Option<GoTime>,
    /// Newest first.
    pub backups: Vec<StoredBackup>,
    pub warnings: Vec<Warning>,
}

impl BackupOverview {
    pub fn last_good(&self) -> Option<&StoredBackup> {
        self.backups.iter().find(|backup| backup.state == BackupState::Good)
    }
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupOptions {
    pub without_volumes: bool,
}

/// The last member of a backup's archive.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Contents {
    /// The size of the compressed dump of the platform's server.
    pub platform_bytes: u64,
    /// Includes those in the platform's server, which have no member of their own.
    pub databases: Vec<SavedDatabase>,
    pub volumes: Vec<SavedVolume>,
    pub network: NetworkPolicy,
    /// Each names an object and the reason.
    pub left_out: Vec<String>,
    /// Whether something was left out against the operator's will.
    pub is_incomplete: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedDatabase {
    pub resource: String,
    pub external_id: String,
    /// The name of one of its apps.
    pub app: String,
    /// Its size in the server.
    pub size_bytes: u64,
    pub options: ResourceOptions,
    pub limits: DatabaseLimits,
}

impl SavedDatabase {
    /// A name that ends in `.gz` is that of a dump which its own tool does not compress.
    pub fn member(&self) -> Option<String> {
        let engine = TenantId::parse(&self.external_id)?.instance.engine;
        let suffix = if engine.is_dump_compressed { "" } else { ".gz" };
        Some(format!("{}-{}{suffix}", engine.provider, self.resource))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SavedVolume {
    pub id: String,
    pub app_id: String,
    pub job_type: String,
    /// The number of its job.
    pub number: u32,
    pub path: String,
    /// The tags that its job needs of a host, as in `disk=ssd,zone=a`.
    pub host_tags: String,
}

impl SavedVolume {
    pub fn member(&self) -> String {
        format!("volume-{}.gz", self.id)
    }
}

/// The part of a stored backup that belongs to one app.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppBackup {
    pub id: String,
    pub state: BackupState,
    pub created_at: GoTime,
    /// The ids of the app's present resources that it holds.
    pub resources: Vec<String>,
    pub volumes: Vec<SavedVolume>,
}

named! {
    /// The things that a backup saves, proves and keeps each on its own.
    ItemKind {
        /// The platform's own databases, with the records of all apps.
        #[default]
        Platform = "platform",
        Database = "database",
        Volume = "volume",
    }
}

named! {
    CopyState {
        #[default]
        Writing = "writing",
        /// The copy is complete, but its proof has not finished, or could not be carried out.
        Stored = "stored",
        Good = "good",
        /// The copy has failed its proof, or is not exact. Parts of it may restore.
        Unproven = "unproven",
        /// Nothing was stored.
        Failed = "failed",
        /// The copy's file has vanished from its bucket or host.
        Missing = "missing",
    }
}

impl CopyState {
    /// Whether [`LATEST`] may stand for a copy in this state.
    pub fn is_usable(self) -> bool {
        matches!(self, Self::Stored | Self::Good)
    }

    /// Whether the copy can be restored by the id of its backup.
    pub fn has_data(self) -> bool {
        self.is_usable() || self == Self::Unproven
    }
}

/// The copy of one item that one backup has made.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupCopy {
    /// The id of the backup.
    pub backup: String,
    pub kind: ItemKind,
    /// The id of the resource or of the volume. It is empty for the platform.
    pub item: String,
    /// Names the item for people, as in `the postgres resource ID of shop`.
    pub description: String,
    pub state: CopyState,
    pub created_at: GoTime,
    pub size_bytes: u64,
    /// The reason why the copy is not good.
    pub error: String,
    /// Each names something that the copy lacks, and the reason.
    pub left_out: Vec<String>,
}

/// Chooses the copies of a list.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct CopyFilter {
    /// The id of a backup. Without it, the list has the copies of all backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
}

/// Chooses the databases and volumes that the download of a stored backup holds.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ArchiveFilter {
    /// The name that an app had at the time of the backup. Without it, the download has the data of all apps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
}

/// The parameters of a request that changes the settings of backups.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct SettingsOptions {
    /// Accepts a key that does not open the backups that are already at the destination.
    pub replace_key: bool,
}

/// A database can be restored to any time in such a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TimeRange {
    pub from: GoTime,
    pub to: GoTime,
}

/// Asks a cluster that is being bootstrapped to fill databases from the archived log of the cluster that it replaces.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LogReplay {
    /// The credentials in the restored settings may have ended since.
    pub destination: Destination,
    /// The end of the ids of the former cluster's backups.
    pub writer: String,
    pub at: GoTime,
    /// The ids of resources, which are all in the same server.
    pub resources: Vec<String>,
}

/// A database cannot be restored to a time in such a gap of its archived log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ArchiveGap {
    pub from: GoTime,
    /// Missing until the archive has a new full copy of the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<GoTime>,
    pub reason: String,
}

/// The line of JSON before the dump of a PostgreSQL tenant.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DumpHeader {
    pub settings: Vec<SavedSetting>,
    /// By table, counted in the dump's own snapshot. Only a backup that will be proven asks for them.
    pub rows: BTreeMap<String, u64>,
}

/// The result of `ALTER DATABASE … SET`, or of `ALTER ROLE … [IN DATABASE …] SET`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedSetting {
    pub of_role: bool,
    pub of_database: bool,
    pub name: String,
    pub value: String,
}

/// The present end of a primary's log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogMark {
    /// Names the writer of the log at `position`: a timeline of PostgreSQL, or one run of a MariaDB server. Positions of
    /// different origins can be compared only if the later primary says that it continues the earlier origin.
    pub origin: String,
    /// The log up to `position` has all commits before this time.
    pub time: DateTime<Utc>,
    /// A byte of PostgreSQL's log, or the sequence number of a transaction of MariaDB. The sync has the log up to here.
    pub position: u64,
    /// A new series begins here, and a later base copy needs no log from before. For PostgreSQL, this is the start of a file.
    pub file_start: u64,
    /// The server still has its log from here on.
    pub oldest: u64,
}
