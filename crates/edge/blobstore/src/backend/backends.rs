//! All backends of a blob store: the configured ones, and earlier ones that still hold blobs.
//!
//! **Invariant:** a backend's settings are recorded before its first blob is written, and until its last is removed.
//! **Invariant:** only a changed backend must respond at startup. An unchanged one is used even while it is
//! unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use sqlx::PgPool;
use tracing::{info, warn};

use super::records::{self, Record, RecordedName, StoredBackends};
use super::settings::{Definition, Kind, Settings};
use super::volumes::{Member, Volumes};
use super::{Backend, BackendError, POSTGRES, bucket};
use crate::error::Error;

/// How long a changed backend may take to respond at startup.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// All backends besides [`POSTGRES`]. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Backends {
    /// The backend for new blobs, with its name; `None` is the database.
    default: Option<(String, Backend)>,
    opened: Arc<RwLock<BTreeMap<String, Backend>>>,
    /// The active backends that this process's environment defines.
    configured: Arc<BTreeMap<String, Definition>>,
    pool: PgPool,
}

/// Backends that are in use, by the names under which their blobs are recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ActiveBackends {
    default: String,
    backends: BTreeMap<String, Definition>,
    /// The backends that the settings name.
    configured: BTreeSet<String>,
    /// The backends that must respond at startup, because they are new, reconfigured or have become the default.
    changed: BTreeSet<String>,
}

impl Backends {
    /// Opens the backends that are in use, and records their settings. Fails when one that has changed cannot be used.
    pub(crate) async fn open(settings: &Settings, pool: &PgPool) -> Result<Self, BackendError> {
        for (name, Definition { kind, .. }) in &settings.backends {
            let kind = kind.name();
            info!(name, "Configured additional backend: {name} ({kind})");
        }
        let used = loop {
            let stored = StoredBackends::read(&mut *flynn_database::acquire(pool).await?).await?;
            let used = active_backends(settings, &stored, &same_stores(settings, &stored, pool).await?);
            for name in &used.changed {
                if let Some(definition) = used.backends.get(name) {
                    check(name, &definition.kind).await?;
                }
            }
            check_directory(&used, &stored, pool).await?;
            let mut transaction = flynn_database::begin(pool).await?;
            sqlx::query("LOCK TABLE backends IN EXCLUSIVE MODE").execute(&mut *transaction).await?;
            // Another instance may have started meanwhile and recorded the same names.
            if StoredBackends::read(&mut transaction).await?.records == stored.records {
                records::save(&mut transaction, &used.backends, &used.default).await?;
                transaction.commit().await?;
                break used;
            }
        };
        let mut opened = BTreeMap::new();
        for (name, definition) in &used.backends {
            match Backend::open(name, &definition.kind, pool) {
                Ok(backend) => drop(opened.insert(name.clone(), backend)),
                Err(err) if *name == used.default => return Err(err),
                Err(err) => warn!(name, err = &err as &dyn std::error::Error, "a backend cannot be used"),
            }
        }
        let default = opened.get(&used.default).map(|backend| (used.default, backend.clone()));
        let configured = used.backends.into_iter().filter(|(name, _)| used.configured.contains(name)).collect();
        Ok(Self {
            default,
            opened: Arc::new(RwLock::new(opened)),
            configured: Arc::new(configured),
            pool: pool.clone(),
        })
    }

    /// Returns the backends of type `volumes`.
    pub(crate) fn volumes(&self) -> Vec<Volumes> {
        let opened = self.opened.read();
        let volumes = opened.values().filter_map(|backend| match backend {
            Backend::Volumes(volumes) => Some(volumes.clone()),
            Backend::Local(_) | Backend::Bucket(_) => None,
        });
        volumes.collect()
    }

    /// Adds this instance's volume to each backend of type `volumes`.
    pub(crate) async fn join(&self, member: &Member) -> Result<(), BackendError> {
        for volumes in self.volumes() {
            let name = volumes.name().to_owned();
            match volumes.join(member).await {
                Ok(()) => {}
                Err(err) if name == self.default_name() => return Err(BackendError::Volume { name, err }),
                // Files are migrating out of this backend. Replicas on other instances stay readable.
                Err(err) => {
                    warn!(name, err = &err as &dyn std::error::Error, "this instance has no volume for a backend")
                }
            }
        }
        Ok(())
    }

    /// Returns the name of the backend for new blobs.
    pub(crate) fn default_name(&self) -> &str {
        self.default.as_ref().map_or(POSTGRES, |(name, _)| name)
    }

    /// Like [`Backends::default_name`]; `None` is the database.
    pub(crate) fn default(&self) -> Option<(&str, &Backend)> {
        self.default.as_ref().map(|(name, backend)| (name.as_str(), backend))
    }

    /// Returns how long a migrated blob must stay in this backend, because clients may hold signed URLs for it.
    pub(crate) fn grace(&self, name: &str) -> Duration {
        match self.opened.read().get(name) {
            Some(Backend::Bucket(_)) => bucket::SIGNED_URL_TTL + bucket::SIGNED_URL_TTL / 10,
            Some(Backend::Local(_) | Backend::Volumes(_)) | None => Duration::ZERO,
        }
    }

    /// Returns a backend other than the database by its recorded name. Opens backends that only other processes
    /// configure on first use.
    pub(crate) async fn get(&self, name: &str) -> Result<Backend, Error> {
        if let Some(backend) = self.opened.read().get(name) {
            return Ok(backend.clone());
        }
        let record = records::find(&mut *flynn_database::acquire(&self.pool).await?, name).await?;
        let definition = record.and_then(|record| record.definition);
        let definition = definition.ok_or_else(|| Error::UnknownBackend(name.to_owned()))?;
        let backend = Backend::open(name, &definition.kind, &self.pool)
            .map_err(|err| Error::Unusable { backend: name.to_owned(), err: Box::new(err) })?;
        let mut opened = self.opened.write();
        Ok(opened.entry(name.to_owned()).or_insert(backend).clone())
    }

    /// Like [`Backends::get`]; `None` is the database.
    pub(crate) async fn find(&self, name: &str) -> Result<Option<Backend>, Error> {
        if name == POSTGRES { Ok(None) } else { self.get(name).await.map(Some) }
    }

    /// Records this process's settings again, and deletes unused ones. A process of an earlier release that restarts
    /// during a deployment overwrites them with its own, but exits soon.
    pub(crate) async fn refresh_records(&self) -> Result<(), sqlx::Error> {
        let mut connection = flynn_database::acquire(&self.pool).await?;
        records::save(&mut connection, &self.configured, self.default_name()).await?;
        records::forget_unused(&mut connection).await
    }
}

/// Decides which backends are in use, and under which names: the default, and those that have blobs, be they configured
/// or only recorded. Pure. `same_stores` are configured backends that are known under another address.
fn active_backends(settings: &Settings, stored: &StoredBackends, same_stores: &BTreeSet<String>) -> ActiveBackends {
    let mut used = ActiveBackends {
        default: POSTGRES.to_owned(),
        backends: BTreeMap::new(),
        configured: BTreeSet::new(),
        changed: BTreeSet::new(),
    };
    for (configured, definition) in &settings.backends {
        let name = match stored.name_of(configured, &definition.kind) {
            RecordedName::Resolved(name) => name,
            RecordedName::Moved { old, .. } if same_stores.contains(configured) => old,
            RecordedName::Moved { new, .. } => new,
        };
        let is_default = *configured == settings.default;
        if !is_default && !stored.used.contains(&name) {
            continue; // it is opened when another process writes to it
        }
        let is_unchanged = match stored.record(&name) {
            Some(record) => record.definition.as_ref() == Some(definition) && (record.is_default || !is_default),
            // Versions that kept no records have used it.
            None => stored.used.contains(&name),
        };
        if !is_unchanged {
            used.changed.insert(name.clone());
        }
        if is_default {
            used.default.clone_from(&name);
        }
        used.configured.insert(name.clone());
        // Two names for one place: that of the default counts.
        if is_default || !used.backends.contains_key(&name) {
            used.backends.insert(name, definition.clone());
        }
    }
    for record in stored.records.iter().filter(|record| stored.used.contains(&record.name)) {
        if let Some(definition) = &record.definition {
            used.backends.entry(record.name.clone()).or_insert_with(|| definition.clone());
        }
    }
    used
}

/// Finds configured backends that hold the blobs of a recorded backend with a different endpoint.
async fn same_stores(
    settings: &Settings,
    stored: &StoredBackends,
    pool: &PgPool,
) -> Result<BTreeSet<String>, BackendError> {
    let mut same = BTreeSet::new();
    for (configured, definition) in &settings.backends {
        if let (RecordedName::Moved { old, .. }, Kind::Bucket(provider)) =
            (stored.name_of(configured, &definition.kind), &definition.kind)
        {
            let sample = records::sample(&mut *flynn_database::acquire(pool).await?, &old).await?;
            if sample.is_empty() {
                continue; // nothing to recognise it by
            }
            match provider.has(configured, &sample, START_TIMEOUT).await {
                Ok(true) => {
                    info!(configured, "the store has another address");
                    same.insert(configured.clone());
                }
                Ok(false) => {}
                Err(err) if *configured == settings.default => return Err(err),
                Err(err) => warn!(configured, err = &err as &dyn std::error::Error, "the backend does not respond"),
            }
        }
    }
    Ok(same)
}

/// Fails if the previous default backend is a directory whose blobs this process cannot read.
async fn check_directory(used: &ActiveBackends, stored: &StoredBackends, pool: &PgPool) -> Result<(), BackendError> {
    let was_default = |record: &&Record| record.is_default && record.name != used.default;
    let Some(record) = stored.records.iter().find(was_default) else { return Ok(()) };
    let name = &record.name;
    let definition = record.definition.as_ref();
    let Some(Definition { kind: kind @ Kind::Local { path }, .. }) = definition else { return Ok(()) };
    let Backend::Local(local) = Backend::open(name, kind, pool)? else { return Ok(()) };
    let sample = records::sample(&mut *flynn_database::acquire(pool).await?, name).await?;
    for object in &sample {
        if local.read(*object).await.is_ok() {
            return Ok(());
        }
    }
    if sample.is_empty() {
        Ok(())
    } else {
        Err(BackendError::MissingDirectory { name: name.clone(), path: path.clone() })
    }
}

async fn check(name: &str, kind: &Kind) -> Result<(), BackendError> {
    match kind {
        Kind::Local { .. } | Kind::Volumes(_) => Ok(()), // opening it is the check
        Kind::Bucket(provider) => provider.check(name, START_TIMEOUT).await,
    }
}

#[cfg(test)]
mod tests;
