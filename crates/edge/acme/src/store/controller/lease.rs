//! The lease on orders, which the controller gives to one router at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use flynn_controller_client::{Client, ClientError, Endpoint};
use flynn_tasks::Backoff;
use flynn_types::acme::{AcmeAccount, AcmeRecord};
use flynn_types::setup::DnsChallengeStatus;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::debug;

use super::{Shared, record};
use crate::challenge::Challenge;
use crate::domain::Domain;
use crate::record::{CertificateRecord, KeyPem};
use crate::store::{Account, ExternalAccount, Lease, StoreError};

/// The lease expires 15 s after its last renewal.
const RENEW_INTERVAL: Duration = Duration::from_secs(4);
/// How long a write is retried. A database failover takes less.
const WRITE_RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The controller gives a DNS provider 25 s.
const DNS_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

type Reason = Box<dyn std::error::Error + Send + Sync>;

pub(super) struct ControllerLease {
    shared: Arc<Shared>,
    term: i64,
    held: Arc<AtomicBool>,
    /// Some providers replace all values of a name at once, so two edits must not overlap.
    dns_edits: Mutex<()>,
    /// Releases the lease on drop.
    _stop: DropGuard,
}

impl ControllerLease {
    /// Acquires the lease unless another router holds it, then fetches the earlier holders' writes.
    pub(super) async fn try_acquire(shared: &Arc<Shared>) -> Result<Option<Self>, ClientError> {
        let Some(endpoint) = Endpoint::choose(&mut shared.endpoints.clone(), None).await else { return Ok(None) };
        let client = endpoint.client();
        let holder = uuid::Uuid::new_v4().to_string();
        let Some(term) = client.take_acme_lease(&holder).await? else { return Ok(None) };
        let held = Arc::new(AtomicBool::new(true));
        let stop = CancellationToken::new();
        // The task releases the lease when it is dropped. If that fails, the lease expires.
        tokio::spawn(keep_renewing(Arc::clone(shared), holder, term, Arc::clone(&held), stop.clone()));
        let lease =
            Self { shared: Arc::clone(shared), term, held, dns_edits: Mutex::default(), _stop: stop.drop_guard() };
        shared.sync(&client).await?;
        Ok(Some(lease))
    }

    async fn request<T, F>(&self, what: &str, request: impl Fn(Client) -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, ClientError>> + Send,
    {
        self.request_within(REQUEST_TIMEOUT, what, request).await
    }

    /// Sends an idempotent request, and retries it across controllers for [`WRITE_RETRY_TIMEOUT`].
    async fn request_within<T, F>(
        &self,
        timeout: Duration,
        what: &str,
        request: impl Fn(Client) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, ClientError>> + Send,
    {
        let until = Instant::now() + WRITE_RETRY_TIMEOUT;
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        let mut endpoints = self.shared.endpoints.clone();
        let mut last = None;
        loop {
            let failed = |source: Reason| StoreError { what: what.to_owned(), source };
            let endpoint = tokio::time::timeout_at(until, Endpoint::choose(&mut endpoints, last.as_ref())).await;
            let Ok(Some(endpoint)) = endpoint else { return Err(failed("no controller is known".into())) };
            let response = tokio::time::timeout(timeout, request(endpoint.client())).await;
            let err: Reason = match response {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(err)) if err.status() == Some(409) => {
                    self.held.store(false, Ordering::Relaxed);
                    return Err(failed(err.into()));
                }
                Ok(Err(err)) if !err.is_retryable() => return Err(failed(err.into())),
                Ok(Err(err)) => err.into(),
                Err(_) => format!("{} does not answer", endpoint.url).into(),
            };
            if Instant::now() >= until {
                return Err(failed(err));
            }
            debug!(%err, what, "retrying a controller request");
            last = Some(endpoint);
            tokio::time::sleep(backoff.pause()).await;
        }
    }

    async fn write<F>(&self, what: &str, request: impl Fn(Client) -> F) -> Result<(), StoreError>
    where
        F: Future<Output = Result<AcmeRecord, ClientError>> + Send,
    {
        self.shared.apply_write(&self.request(what, request).await?);
        Ok(())
    }
}

/// Renews the lease until it is stopped or lost. While no controller is up, no other router can acquire it.
async fn keep_renewing(shared: Arc<Shared>, holder: String, term: i64, held: Arc<AtomicBool>, stop: CancellationToken) {
    let mut endpoints = shared.endpoints.clone();
    let mut last = None;
    while stop.run_until_cancelled(tokio::time::sleep(RENEW_INTERVAL)).await.is_some() {
        let Some(endpoint) = Endpoint::choose(&mut endpoints, last.as_ref()).await else { return };
        match tokio::time::timeout(RENEW_INTERVAL, endpoint.client().take_acme_lease(&holder)).await {
            Ok(Ok(now)) if now == Some(term) => {}
            Ok(Ok(_)) => {
                held.store(false, Ordering::Relaxed);
                // Wake the engine, which checks the lease on every change.
                shared.cache.send_modify(|cache| cache.changes += 1);
                return;
            }
            Ok(Err(_)) | Err(_) => last = Some(endpoint),
        }
    }
    let release = async {
        let Some(endpoint) = Endpoint::choose(&mut endpoints, last.as_ref()).await else { return };
        let released = endpoint.client().release_acme_lease(&holder).await;
        let _ = released.inspect_err(|err| debug!(%err, "cannot release the ACME lease: it will expire"));
    };
    let _ = tokio::time::timeout(RENEW_INTERVAL, release).await;
}

#[async_trait]
impl Lease for ControllerLease {
    fn is_held(&self) -> bool {
        self.held.load(Ordering::Relaxed)
    }

    /// There is one key for all authorities.
    async fn account(&self, directory: &str) -> Result<Option<Account>, StoreError> {
        let term = self.term;
        let account =
            self.request("read the account", move |client| async move { client.acme_account(term).await }).await?;
        if account.key.is_empty() {
            return Ok(None);
        }
        let if_current = |text: String| Some(text).filter(|text| account.directory == directory && !text.is_empty());
        let (url, email) = (if_current(account.url.clone()), if_current(account.email.clone()));
        Ok(Some(Account { directory: directory.to_owned(), key: KeyPem::new(account.key), url, email }))
    }

    async fn put_account(&self, account: &Account) -> Result<(), StoreError> {
        let account = AcmeAccount {
            key: account.key.expose().to_owned(),
            directory: account.directory.clone(),
            url: account.url.clone().unwrap_or_default(),
            email: account.email.clone().unwrap_or_default(),
        };
        let account = &account;
        let term = self.term;
        self.request("write the account", move |client| async move { client.put_acme_account(term, account).await })
            .await
    }

    async fn external_account(&self) -> Result<Option<ExternalAccount>, StoreError> {
        let term = self.term;
        let request = move |client: Client| async move { client.acme_external_account(term).await };
        let account = self.request("read the external account", request).await?;
        // The controller has validated the key.
        Ok(ExternalAccount::new(account.eab_kid.as_deref().unwrap_or_default(), &account.eab_hmac_key))
    }

    async fn put(&self, managed: &CertificateRecord) -> Result<(), StoreError> {
        let (certificate, notes) = record::write(managed);
        let certificate = &certificate;
        let notes = &notes;
        let term = self.term;
        let what = format!("write the record of {}", managed.domain);
        self.write(&what, move |client| async move { client.put_acme_record(term, certificate, notes).await }).await
    }

    async fn remove(&self, domain: &Domain) -> Result<(), StoreError> {
        let domain = domain.as_str();
        let term = self.term;
        self.request("forget a domain", move |client| async move { client.delete_acme_record(term, domain).await })
            .await
    }

    async fn put_challenge(&self, challenge: &Challenge) -> Result<(), StoreError> {
        let domain = challenge.domain.as_str();
        let term = self.term;
        let challenge = &json!(challenge);
        let write = move |client: Client| async move { client.put_acme_challenge(term, domain, Some(challenge)).await };
        self.write("write a challenge", write).await
    }

    async fn remove_challenge(&self, domain: &Domain) -> Result<(), StoreError> {
        let domain = domain.as_str();
        let term = self.term;
        let write = move |client: Client| async move { client.put_acme_challenge(term, domain, None).await };
        self.write("end a challenge", write).await
    }

    async fn dns_status(&self, domain: &Domain, value: &str) -> Result<DnsChallengeStatus, StoreError> {
        let request = move |client: Client| async move { client.dns_challenge_status(domain.as_str(), value).await };
        let status = self.request("ask about a DNS challenge", request).await?;
        let obstacle = "the controller is of an earlier version".to_owned();
        Ok(status.unwrap_or(DnsChallengeStatus { obstacle, ..DnsChallengeStatus::default() }))
    }

    async fn put_dns_challenge(&self, domain: &Domain, value: &str) -> Result<(), StoreError> {
        let _turn = self.dns_edits.lock().await;
        let (term, domain) = (self.term, domain.as_str());
        let request = move |client: Client| async move { client.put_dns_challenge(term, domain, value).await };
        self.request_within(DNS_REQUEST_TIMEOUT, "publish a DNS challenge", request).await
    }

    async fn remove_dns_challenge(&self, domain: &Domain, value: &str) -> Result<(), StoreError> {
        let _turn = self.dns_edits.lock().await;
        let (term, domain) = (self.term, domain.as_str());
        let request = move |client: Client| async move { client.delete_dns_challenge(term, domain, value).await };
        self.request_within(DNS_REQUEST_TIMEOUT, "remove a DNS challenge", request).await
    }
}
