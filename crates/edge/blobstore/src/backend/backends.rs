//! All backends of a blob store: those of its settings, and those that contents are still in.
//!
//! **Invariant:** settings of a backend are recorded before its first content, and until its last one is gone.
//! **Invariant:** what was used before is used again, whether it answers or not; only a changed backend has to answer at the start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use sqlx::PgPool;
use tracing::{info, warn};

use super::records::{self, Naming, Record, StoredBackends};
use super::settings::{Definition, Kind, Settings};
use super::volumes::{Member, Volumes};
use super::{Backend, BackendError, POSTGRES, bucket};
use crate::error::Error;

/// How long a changed backend may take to answer at the start.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// All backends besides [`POSTGRES`]. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Backends {
    /// Name and backend of new contents; `None` is the database.
    default: Option<(String, Backend)>,
    opened: Arc<RwLock<BTreeMap<String, Backend>>>,
    /// Settings that this process was given, of those that are in use.
    own: Arc<BTreeMap<String, Definition>>,
    pool: PgPool,
}

/// Backends that are in use, by the names under which their contents are recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Used {
    default: String,
    backends: BTreeMap<String, Definition>,
    /// Those that the settings name.
    configured: BTreeSet<String>,
    /// Those that must answer, as they were not used like this before.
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
            let known = StoredBackends::read(&mut *flynn_database::acquire(pool).await?).await?;
            let used = used(settings, &known, &same_stores(settings, &known, pool).await?);
            for name in &used.changed {
                if let Some(definition) = used.backends.get(name) {
                    check(name, &definition.kind).await?;
                }
            }
            check_folder(&used, &known, pool).await?;
            let mut transaction = flynn_database::begin(pool).await?;
            sqlx::query("LOCK TABLE backends IN EXCLUSIVE MODE").execute(&mut *transaction).await?;
            // Others may have started meanwhile, and used the same names.
            if StoredBackends::read(&mut transaction).await?.records == known.records {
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
        let own = used.backends.into_iter().filter(|(name, _)| used.configured.contains(name)).collect();
        Ok(Self { default, opened: Arc::new(RwLock::new(opened)), own: Arc::new(own), pool: pool.clone() })
    }

    /// Backends whose contents are on volumes of instances like this one.
    pub(crate) fn volumes(&self) -> Vec<Volumes> {
        let opened = self.opened.read();
        let volumes = opened.values().filter_map(|backend| match backend {
            Backend::Volumes(volumes) => Some(volumes.clone()),
            Backend::Local(_) | Backend::Bucket(_) => None,
        });
        volumes.collect()
    }

    /// Takes part in them with the volume of this instance.
    pub(crate) async fn join(&self, member: &Member) -> Result<(), BackendError> {
        for volumes in self.volumes() {
            let name = volumes.name().to_owned();
            match volumes.join(member).await {
                Ok(()) => {}
                Err(err) if name == self.default_name() => return Err(BackendError::Volume { name, err }),
                // Files are moving away from it. Those that other instances have can still be read.
                Err(err) => {
                    warn!(name, err = &err as &dyn std::error::Error, "this instance has no volume for a backend")
                }
            }
        }
        Ok(())
    }

    /// Where new contents go.
    pub(crate) fn default_name(&self) -> &str {
        self.default.as_ref().map_or(POSTGRES, |(name, _)| name)
    }

    /// Like [`Backends::default_name`]; `None` is the database.
    pub(crate) fn default(&self) -> Option<(&str, &Backend)> {
        self.default.as_ref().map(|(name, backend)| (name.as_str(), backend))
    }

    /// For this long do clients come for a content that was moved away: with addresses that they were given.
    pub(crate) fn grace(&self, name: &str) -> Duration {
        match self.opened.read().get(name) {
            Some(Backend::Bucket(_)) => bucket::SIGNED_URL_TTL + bucket::SIGNED_URL_TTL / 10,
            Some(Backend::Local(_) | Backend::Volumes(_)) | None => Duration::ZERO,
        }
    }

    /// A backend besides the database, by the name that rows of contents have. Those of other processes' settings are opened
    /// when they are first needed.
    pub(crate) async fn of(&self, name: &str) -> Result<Backend, Error> {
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

    /// Like [`Backends::of`]; `None` is the database.
    pub(crate) async fn find(&self, name: &str) -> Result<Option<Backend>, Error> {
        if name == POSTGRES { Ok(None) } else { self.of(name).await.map(Some) }
    }

    /// Records again what this process was given, and forgets the settings that nobody needs. A process of an earlier release
    /// that starts again during a deployment records its own, but soon it is gone.
    pub(crate) async fn refresh_records(&self) -> Result<(), sqlx::Error> {
        let mut connection = flynn_database::acquire(&self.pool).await?;
        records::save(&mut connection, &self.own, self.default_name()).await?;
        records::forget_unused(&mut connection).await
    }
}

/// Decides which backends are in use, and under which names: the default, and those that have contents, be they configured or
/// only recorded. Pure. `same_stores` are configured backends
/// that are known under another address.
fn used(settings: &Settings, known: &StoredBackends, same_stores: &BTreeSet<String>) -> Used {
    let mut used = Used {
        default: POSTGRES.to_owned(),
        backends: BTreeMap::new(),
        configured: BTreeSet::new(),
        changed: BTreeSet::new(),
    };
    for (configured, definition) in &settings.backends {
        let name = match known.name_of(configured, &definition.kind) {
            Naming::Known(name) => name,
            Naming::Moved { old, .. } if same_stores.contains(configured) => old,
            Naming::Moved { new, .. } => new,
        };
        let is_default = *configured == settings.default;
        if !is_default && !known.used.contains(&name) {
            continue; // it is opened when another process writes to it
        }
        let as_before = match known.record(&name) {
            Some(record) => record.definition.as_ref() == Some(definition) && (record.is_default || !is_default),
            // Versions that kept no records have used it.
            None => known.used.contains(&name),
        };
        if !as_before {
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
    for record in known.records.iter().filter(|record| known.used.contains(&record.name)) {
        if let Some(definition) = &record.definition {
            used.backends.entry(record.name.clone()).or_insert_with(|| definition.clone());
        }
    }
    used
}

/// Finds configured backends that have the contents of recorded ones with another address.
async fn same_stores(
    settings: &Settings,
    known: &StoredBackends,
    pool: &PgPool,
) -> Result<BTreeSet<String>, BackendError> {
    let mut same = BTreeSet::new();
    for (configured, definition) in &settings.backends {
        if let (Naming::Moved { old, .. }, Kind::Bucket(provider)) =
            (known.name_of(configured, &definition.kind), &definition.kind)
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
                Err(err) => warn!(configured, err = &err as &dyn std::error::Error, "a backend does not answer"),
            }
        }
    }
    Ok(same)
}

/// Fails when the folder was for new contents until now, and is not here.
async fn check_folder(used: &Used, known: &StoredBackends, pool: &PgPool) -> Result<(), BackendError> {
    let is_left = |record: &&Record| record.is_default && record.name != used.default;
    let Some(record) = known.records.iter().find(is_left) else { return Ok(()) };
    let (name, definition) = (&record.name, record.definition.as_ref());
    let Some(Definition { kind: kind @ Kind::Local { path }, .. }) = definition else { return Ok(()) };
    let Backend::Local(local) = Backend::open(name, kind, pool)? else { return Ok(()) };
    let sample = records::sample(&mut *flynn_database::acquire(pool).await?, name).await?;
    for object in &sample {
        if local.read(*object).await.is_ok() {
            return Ok(());
        }
    }
    if sample.is_empty() { Ok(()) } else { Err(BackendError::LeftBehind { name: name.clone(), path: path.clone() }) }
}

async fn check(name: &str, kind: &Kind) -> Result<(), BackendError> {
    match kind {
        Kind::Local { .. } | Kind::Volumes(_) => Ok(()), // opening it tells
        Kind::Bucket(provider) => provider.check(name, START_TIMEOUT).await,
    }
}

#[cfg(test)]
mod tests;
