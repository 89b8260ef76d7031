//! A store in a directory, for routers that share a file system.
//!
//! ```text
//! lock                        held (flock) by the process that orders; the kernel frees it when that ends
//! accounts/<hash>.json        one for each directory's URL
//! certificates/<domain>.json  certificate, key, open order, last failure
//! challenges/<domain>.json    what routers answer now
//! wanted/<uuid>.json          the domains of one process, and when it told them
//! ```
//!
//! Files are replaced atomically. Readers poll the directories a few times per second and read only changed files.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::files::{self, Cache, Stamp};
use super::{ANNOUNCE_INTERVAL, Account, Contents, ExternalAccount, Lease, Store, StoreError, blocking};
use crate::challenge::Challenge;
use crate::domain::Domain;
use crate::managed::Managed;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Several polls, plus the time that a router takes to publish a snapshot.
const PROPAGATION_DELAY: Duration = Duration::from_secs(1);

const ACCOUNTS: &str = "accounts";
const CERTIFICATES: &str = "certificates";
const CHALLENGES: &str = "challenges";
const WANTED: &str = "wanted";

/// A directory that several processes share.
pub struct FolderStore {
    folder: PathBuf,
    /// Names this process's file of desired domains.
    process: String,
    external_account: Option<ExternalAccount>,
    seen: Arc<Mutex<FolderSnapshot>>,
}

/// The files as last read.
#[derive(Default)]
struct FolderSnapshot {
    certificates: Cache<Managed>,
    challenges: Cache<Challenge>,
    wanted: Cache<DesiredDomains>,
    stamps: Option<[Stamp; 3]>,
}

/// The domains that one process needs certificates for.
#[derive(Debug, Serialize, Deserialize)]
struct DesiredDomains {
    told_at: DateTime<Utc>,
    domains: BTreeSet<Domain>,
}

impl FolderStore {
    /// Opens the store, creating its directory if needed.
    ///
    /// # Errors
    /// Fails if the directory or its subdirectories cannot be created.
    pub async fn open(folder: PathBuf) -> Result<Self, StoreError> {
        let process = uuid::Uuid::new_v4().to_string();
        let store = Self { folder, process, external_account: None, seen: Arc::default() };
        let folder = store.folder.clone();
        let made = blocking(move || {
            [ACCOUNTS, CERTIFICATES, CHALLENGES, WANTED].iter().try_for_each(|part| files::make(&folder.join(part)))
        });
        made.await.map_err(|source| failed("make", &store.folder, source))?;
        Ok(store)
    }

    /// Binds new accounts to this external account.
    #[must_use]
    pub fn with_external_account(mut self, account: Option<ExternalAccount>) -> Self {
        self.external_account = account;
        self
    }

    fn wanted_file(&self) -> PathBuf {
        self.folder.join(WANTED).join(format!("{}.json", self.process))
    }
}

/// Withdraws this process's desired domains.
impl Drop for FolderStore {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(self.wanted_file()); // or it is ignored when it is old
    }
}

#[async_trait]
impl Store for FolderStore {
    async fn read(&self) -> Result<Contents, StoreError> {
        let (folder, seen) = (self.folder.clone(), Arc::clone(&self.seen));
        let read = blocking(move || {
            let mut seen = seen.lock();
            seen.read(&folder)
        });
        read.await.map_err(|source| failed("read", &self.folder, source))
    }

    async fn changed(&self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let (folder, seen) = (self.folder.clone(), Arc::clone(&self.seen));
            let now = blocking(move || {
                let before = seen.lock().stamps;
                stamps(&folder).map(|now| before.is_none_or(|before| before != now || now.iter().any(Stamp::is_young)))
            });
            // An error counts as a change, so that `read` reports it.
            if now.await.unwrap_or(true) {
                return;
            }
        }
    }

    async fn want(&self, domains: &BTreeSet<Domain>) -> Result<(), StoreError> {
        write(self.wanted_file(), &DesiredDomains { told_at: Utc::now(), domains: domains.clone() }).await
    }

    async fn lead(&self) -> Result<Option<Arc<dyn Lease>>, StoreError> {
        let (folder, path) = (self.folder.clone(), self.folder.join("lock"));
        let locked = blocking({
            let path = path.clone();
            move || {
                let lock = files::lock(&path)?;
                if lock.is_some() {
                    files::remove_leftovers(
                        [ACCOUNTS, CERTIFICATES, CHALLENGES, WANTED].map(|part| folder.join(part)),
                        &[WANTED],
                    );
                }
                Ok(lock)
            }
        });
        let lock = locked.await.map_err(|source| failed("lock", &path, source))?;
        let (folder, external_account) = (self.folder.clone(), self.external_account.clone());
        Ok(lock.map(|lock| Arc::new(FolderLease { folder, external_account, _lock: lock }) as Arc<dyn Lease>))
    }

    fn propagation(&self) -> Duration {
        PROPAGATION_DELAY
    }
}

impl FolderSnapshot {
    fn read(&mut self, folder: &Path) -> io::Result<Contents> {
        // Stamp before reading, so that the next poll sees any change in between.
        self.stamps = Some(stamps(folder)?);
        let certificates = self.certificates.read(&folder.join(CERTIFICATES))?;
        let challenges = self.challenges.read(&folder.join(CHALLENGES))?;
        let old = Utc::now() - TimeDelta::from_std(ANNOUNCE_INTERVAL * 3).unwrap_or_default();
        let wanted = self.wanted.read(&folder.join(WANTED))?;
        let wanted = wanted.iter().filter(|wanted| wanted.told_at >= old);
        Ok(Contents {
            certificates: certificates.into_iter().map(|managed| (managed.domain.clone(), managed)).collect(),
            challenges: challenges.into_iter().map(|challenge| (challenge.domain.clone(), challenge)).collect(),
            wanted: wanted.flat_map(|wanted| wanted.domains.iter().cloned()).collect(),
        })
    }
}

fn stamps(folder: &Path) -> io::Result<[Stamp; 3]> {
    let stamp = |part| Stamp::of(&folder.join(part));
    Ok([stamp(CERTIFICATES)?, stamp(CHALLENGES)?, stamp(WANTED)?])
}

/// The lock on the directory. It cannot be lost while this process lives.
struct FolderLease {
    folder: PathBuf,
    external_account: Option<ExternalAccount>,
    _lock: std::fs::File,
}

impl FolderLease {
    fn certificate(&self, domain: &Domain) -> PathBuf {
        self.folder.join(CERTIFICATES).join(format!("{domain}.json"))
    }

    fn challenge(&self, domain: &Domain) -> PathBuf {
        self.folder.join(CHALLENGES).join(format!("{domain}.json"))
    }

    fn account_of(&self, directory: &str) -> PathBuf {
        self.folder.join(ACCOUNTS).join(format!("{}.json", hex::encode(&Sha256::digest(directory)[..16])))
    }
}

#[async_trait]
impl Lease for FolderLease {
    fn is_held(&self) -> bool {
        true
    }

    async fn account(&self, directory: &str) -> Result<Option<Account>, StoreError> {
        let path = self.account_of(directory);
        let read = blocking({
            let path = path.clone();
            move || files::read::<Account>(&path)
        });
        read.await.map_err(|source| failed("read", &path, source))
    }

    async fn put_account(&self, account: &Account) -> Result<(), StoreError> {
        write(self.account_of(&account.directory), account).await
    }

    async fn external_account(&self) -> Result<Option<ExternalAccount>, StoreError> {
        Ok(self.external_account.clone())
    }

    async fn put(&self, managed: &Managed) -> Result<(), StoreError> {
        write(self.certificate(&managed.domain), managed).await
    }

    async fn remove(&self, domain: &Domain) -> Result<(), StoreError> {
        remove(self.certificate(domain)).await
    }

    async fn put_challenge(&self, challenge: &Challenge) -> Result<(), StoreError> {
        write(self.challenge(&challenge.domain), challenge).await
    }

    async fn remove_challenge(&self, domain: &Domain) -> Result<(), StoreError> {
        remove(self.challenge(domain)).await
    }
}

async fn write(path: PathBuf, value: &(impl Serialize + Sync)) -> Result<(), StoreError> {
    let text = serde_json::to_vec(value).map_err(|err| failed("write", &path, io::Error::other(err)))?;
    let written = blocking({
        let path = path.clone();
        move || files::replace(&path, &text)
    });
    written.await.map_err(|source| failed("write", &path, source))
}

async fn remove(path: PathBuf) -> Result<(), StoreError> {
    let removed = blocking({
        let path = path.clone();
        move || files::remove(&path)
    });
    removed.await.map_err(|source| failed("remove", &path, source))
}

fn failed(what: &str, path: &Path, source: io::Error) -> StoreError {
    StoreError { what: format!("{what} {}", path.display()), source: Box::new(source) }
}

#[cfg(test)]
mod tests;
