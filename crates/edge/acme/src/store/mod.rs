//! Storage for the accounts, certificates and challenges that all routers share.
//!
//! Every router reads, but only the lease holder writes, so the write methods are on the lease. A store whose lease can
//! be lost, for example with a broken connection, refuses writes from then on.

pub mod controller;
pub mod file_system;
mod json_files;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use flynn_types::secret::Secret;
use flynn_types::setup::DnsChallengeStatus;
use serde::{Deserialize, Serialize};

use crate::challenge::Challenge;
use crate::domain::Domain;
use crate::record::{CertificateRecord, KeyPem};

/// A failed store operation.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct StoreError {
    /// The operation and its object.
    pub what: String,
    #[source]
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

/// The readable state of a store.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Contents {
    pub certificates: BTreeMap<Domain, Arc<CertificateRecord>>,
    pub challenges: BTreeMap<Domain, Arc<Challenge>>,
    /// The domains that any router has announced recently.
    pub desired: BTreeSet<Domain>,
}

/// An account with a certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// URL of the authority's directory.
    pub directory: String,
    /// A P-256 key in PKCS#8. It is stored before registration, so that a crash cannot leave an account without its
    /// key.
    pub key: KeyPem,
    /// The account's URL; `None` until it is registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The contact address that is registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
}

/// The external account binding that some certificate authorities require (RFC 8555 section 7.3.4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalAccount {
    pub kid: String,
    hmac_key: Secret<Vec<u8>>,
}

impl ExternalAccount {
    /// Returns `None` unless `hmac_key` is non-empty base64url, the form that certificate authorities show.
    pub fn new(kid: &str, hmac_key: &str) -> Option<Self> {
        let hmac_key = BASE64_URL_SAFE_NO_PAD.decode(hmac_key.trim_end_matches('=')).ok()?;
        (!hmac_key.is_empty()).then(|| Self { kid: kid.to_owned(), hmac_key: Secret::new(hmac_key) })
    }

    pub(crate) fn hmac_key(&self) -> &[u8] {
        self.hmac_key.expose()
    }
}

/// The state that routers share.
#[async_trait]
pub trait Store: Send + Sync {
    /// Waits until there is something to read.
    async fn ready(&self) {}

    /// Returns the current contents, including all writes by this store's leases. A corrupt record affects no other.
    async fn read(&self) -> Result<Contents, StoreError>;

    /// Waits until something may have changed since the last [`Store::read`] began.
    async fn changed(&self);

    /// Announces the domains that this process's routes name. Must be repeated every [`ANNOUNCE_INTERVAL`].
    async fn announce(&self, domains: &BTreeSet<Domain>) -> Result<(), StoreError>;

    /// Acquires the lease unless another process holds it. It is released on drop or when the process exits.
    async fn try_acquire_lease(&self) -> Result<Option<Arc<dyn Lease>>, StoreError>;

    /// Returns how long a write takes to reach all routers.
    fn propagation(&self) -> Duration;
}

/// How often a process announces its desired domains.
pub const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// The right to order and to write.
#[async_trait]
pub trait Lease: Send + Sync {
    /// Whether writes are still accepted.
    fn is_held(&self) -> bool;

    /// Returns the account for this directory URL.
    async fn account(&self, directory: &str) -> Result<Option<Account>, StoreError>;

    async fn put_account(&self, account: &Account) -> Result<(), StoreError>;

    /// Returns the binding for new accounts.
    async fn external_account(&self) -> Result<Option<ExternalAccount>, StoreError>;

    async fn put(&self, managed: &CertificateRecord) -> Result<(), StoreError>;

    async fn remove(&self, domain: &Domain) -> Result<(), StoreError>;

    /// A domain has one challenge at a time.
    async fn put_challenge(&self, challenge: &Challenge) -> Result<(), StoreError>;

    async fn remove_challenge(&self, domain: &Domain) -> Result<(), StoreError>;

    /// Returns whether the domain can be proven by DNS. With a value, also returns the name servers that have it.
    async fn dns_status(&self, domain: &Domain, value: &str) -> Result<DnsChallengeStatus, StoreError>;

    async fn put_dns_challenge(&self, domain: &Domain, value: &str) -> Result<(), StoreError>;

    async fn remove_dns_challenge(&self, domain: &Domain, value: &str) -> Result<(), StoreError>;
}
