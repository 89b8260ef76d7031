//! A store in a directory, for routers that share a file system.
//!
//! ```text
//! lock                        held (flock) by the process that orders; the kernel frees it on exit
//! accounts/<hash>.json        one for each directory's URL
//! certificates/<domain>.json  certificate, key, open order, last failure
//! challenges/<domain>.json    the pending challenge
//! wanted/<uuid>.json          the domains of one process, and when it announced them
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
use flynn_tasks::blocking;
use flynn_types::setup::DnsChallengeStatus;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::json_files::{self, Cache, Stamp};
use super::{ANNOUNCE_INTERVAL, Account, Contents, ExternalAccount, Lease, Store, StoreError};
use crate::challenge::Challenge;
use crate::domain::Domain;
use crate::record::CertificateRecord;

const NO_DNS: &str = "only the routers of a cluster can change DNS zones: give the route a certificate";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Several polls, plus the time that a router takes to publish a snapshot.
const PROPAGATION_DELAY: Duration = Duration::from_secs(1);

const ACCOUNTS: &str = "accounts";
const CERTIFICATES: &str = "certificates";
const CHALLENGES: &str = "challenges";
const DESIRED: &str = "wanted";

/// A directory that several processes share.
pub struct FileSystemStore {
    dir: PathBuf,
    /// Names this process's file of desired domains.
    process: String,
    external_account: Option<ExternalAccount>,
    snapshot: Arc<Mutex<Snapshot>>,
}

/// The files as last read.
#[derive(Default)]
struct Snapshot {
    certificates: Cache<CertificateRecord>,
    challenges: Cache<Challenge>,
    desired: Cache<DesiredDomains>,
    stamps: Option<[Stamp; 3]>,
}

/// The domains that one process needs certificates for.
#[derive(Debug, Serialize, Deserialize)]
struct DesiredDomains {
    #[serde(rename = "told_at")]
    announced_at: DateTime<Utc>,
    domains: BTreeSet<Domain>,
}

impl FileSystemStore {
    /// Opens the store, creating its directory if needed.
    ///
    /// # Errors
    /// Fails if the directory or its subdirectories cannot be created.
    pub async fn open(dir: PathBuf) -> Result<Self, StoreError> {
        let process = uuid::Uuid::new_v4().to_string();
        let store = Self { dir, process, external_account: None, snapshot: Arc::default() };
        let dir = store.dir.clone();
        let created = blocking(move || {
            [ACCOUNTS, CERTIFICATES, CHALLENGES, DESIRED]
                .iter()
                .try_for_each(|part| json_files::create_dir(&dir.join(part)))
        });
        created.await.flatten().map_err(|source| failed("make", &store.dir, source))?;
        Ok(store)
    }

    /// Binds new accounts to this external account.
    #[must_use]
    pub fn with_external_account(mut self, account: Option<ExternalAccount>) -> Self {
        self.external_account = account;
        self
    }

    fn desired_file(&self) -> PathBuf {
        self.dir.join(DESIRED).join(format!("{}.json", self.process))
    }
}

/// Withdraws this process's desired domains.
impl Drop for FileSystemStore {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(self.desired_file()); // otherwise it expires
    }
}

#[async_trait]
impl Store for FileSystemStore {
    async fn read(&self) -> Result<Contents, StoreError> {
        let dir = self.dir.clone();
        let snapshot = Arc::clone(&self.snapshot);
        let read = blocking(move || {
            let mut snapshot = snapshot.lock();
            snapshot.read(&dir)
        });
        read.await.flatten().map_err(|source| failed("read", &self.dir, source))
    }

    async fn changed(&self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let dir = self.dir.clone();
            let snapshot = Arc::clone(&self.snapshot);
            let now = blocking(move || {
                let before = snapshot.lock().stamps;
                stamps(&dir).map(|now| before.is_none_or(|before| before != now || now.iter().any(Stamp::is_recent)))
            });
            // An error counts as a change, so that `read` reports it.
            if now.await.flatten().unwrap_or(true) {
                return;
            }
        }
    }

    async fn announce(&self, domains: &BTreeSet<Domain>) -> Result<(), StoreError> {
        write(self.desired_file(), &DesiredDomains { announced_at: Utc::now(), domains: domains.clone() }).await
    }

    async fn try_acquire_lease(&self) -> Result<Option<Arc<dyn Lease>>, StoreError> {
        let (dir, path) = (self.dir.clone(), self.dir.join("lock"));
        let locked = blocking({
            let path = path.clone();
            move || {
                let lock = json_files::lock(&path)?;
                if lock.is_some() {
                    json_files::remove_leftovers(
                        [ACCOUNTS, CERTIFICATES, CHALLENGES, DESIRED].map(|part| dir.join(part)),
                        &[DESIRED],
                    );
                }
                Ok(lock)
            }
        });
        let lock = locked.await.flatten().map_err(|source| failed("lock", &path, source))?;
        let (dir, external_account) = (self.dir.clone(), self.external_account.clone());
        Ok(lock.map(|lock| Arc::new(FileSystemLease { dir, external_account, _lock: lock }) as Arc<dyn Lease>))
    }

    fn propagation(&self) -> Duration {
        PROPAGATION_DELAY
    }
}

impl Snapshot {
    fn read(&mut self, dir: &Path) -> io::Result<Contents> {
        // Stamp before reading, so that the next poll sees any change in between.
        self.stamps = Some(stamps(dir)?);
        let certificates = self.certificates.read(&dir.join(CERTIFICATES))?;
        let challenges = self.challenges.read(&dir.join(CHALLENGES))?;
        let old = Utc::now() - TimeDelta::from_std(ANNOUNCE_INTERVAL * 3).unwrap_or_default();
        let desired = self.desired.read(&dir.join(DESIRED))?;
        let desired = desired.iter().filter(|desired| desired.announced_at >= old);
        Ok(Contents {
            certificates: certificates.into_iter().map(|managed| (managed.domain.clone(), managed)).collect(),
            challenges: challenges.into_iter().map(|challenge| (challenge.domain.clone(), challenge)).collect(),
            desired: desired.flat_map(|desired| desired.domains.iter().cloned()).collect(),
        })
    }
}

fn stamps(dir: &Path) -> io::Result<[Stamp; 3]> {
    let stamp = |part| Stamp::of(&dir.join(part));
    Ok([stamp(CERTIFICATES)?, stamp(CHALLENGES)?, stamp(DESIRED)?])
}

/// The lock on the directory. It cannot be lost while this process lives.
struct FileSystemLease {
    dir: PathBuf,
    external_account: Option<ExternalAccount>,
    _lock: std::fs::File,
}

impl FileSystemLease {
    fn certificate(&self, domain: &Domain) -> PathBuf {
        self.dir.join(CERTIFICATES).join(format!("{domain}.json"))
    }

    fn challenge(&self, domain: &Domain) -> PathBuf {
        self.dir.join(CHALLENGES).join(format!("{domain}.json"))
    }

    fn account_of(&self, directory: &str) -> PathBuf {
        self.dir.join(ACCOUNTS).join(format!("{}.json", hex::encode(&Sha256::digest(directory)[..16])))
    }
}

#[async_trait]
impl Lease for FileSystemLease {
    fn is_held(&self) -> bool {
        true
    }

    async fn account(&self, directory: &str) -> Result<Option<Account>, StoreError> {
        let path = self.account_of(directory);
        let read = blocking({
            let path = path.clone();
            move || json_files::read::<Account>(&path)
        });
        read.await.flatten().map_err(|source| failed("read", &path, source))
    }

    async fn put_account(&self, account: &Account) -> Result<(), StoreError> {
        write(self.account_of(&account.directory), account).await
    }

    async fn external_account(&self) -> Result<Option<ExternalAccount>, StoreError> {
        Ok(self.external_account.clone())
    }

    async fn put(&self, managed: &CertificateRecord) -> Result<(), StoreError> {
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

    async fn dns_status(&self, _: &Domain, _: &str) -> Result<DnsChallengeStatus, StoreError> {
        Ok(DnsChallengeStatus { obstacle: NO_DNS.to_owned(), ..DnsChallengeStatus::default() })
    }

    async fn put_dns_challenge(&self, domain: &Domain, _: &str) -> Result<(), StoreError> {
        Err(StoreError { what: format!("publish the challenge of {domain}"), source: NO_DNS.into() })
    }

    async fn remove_dns_challenge(&self, _: &Domain, _: &str) -> Result<(), StoreError> {
        Ok(())
    }
}

async fn write(path: PathBuf, value: &(impl Serialize + Sync)) -> Result<(), StoreError> {
    let text = serde_json::to_vec(value).map_err(|err| failed("write", &path, io::Error::other(err)))?;
    let written = blocking({
        let path = path.clone();
        move || json_files::replace(&path, &text)
    });
    written.await.flatten().map_err(|source| failed("write", &path, source))
}

async fn remove(path: PathBuf) -> Result<(), StoreError> {
    let removed = blocking({
        let path = path.clone();
        move || json_files::remove(&path)
    });
    removed.await.flatten().map_err(|source| failed("remove", &path, source))
}

fn failed(what: &str, path: &Path, source: io::Error) -> StoreError {
    StoreError { what: format!("{what} {}", path.display()), source: Box::new(source) }
}

#[cfg(test)]
mod tests;
