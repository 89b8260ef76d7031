//! The ACME state that routers share. Each write carries the lease's term, and fails with 409 once another router has
//! started a later term.

use flynn_http_client::{ClientError, path_segment};
use flynn_types::acme::{
    AcmeAccount, AcmeConfig, AcmeLease, AcmeRecord, AcmeRecords, ExternalAccount, ManagedCertificate,
    WithExternalAccount,
};
use flynn_types::setup::DnsChallengeStatus;
use futures_util::{Stream, StreamExt as _};
use http::Method;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::Client;
use crate::client::optional;

const CHANGES: &str = "/events?object_types=managed_certificate,acme_config";

impl Client {
    /// Returns the ACME settings without the account key, or `None` if the cluster has none.
    pub async fn acme_config(&self) -> Result<Option<AcmeConfig>, ClientError> {
        optional(self.http.get_json("/acme/config").await)
    }

    /// Stores the ACME settings. An empty key keeps the stored key. The external account is unchanged.
    pub async fn set_acme_config(&self, config: &AcmeConfig) -> Result<AcmeConfig, ClientError> {
        self.http.send_json(Method::PUT, "/acme/config", config).await
    }

    /// Stores the ACME settings together with the external account binding.
    pub async fn set_bound_acme_config(
        &self,
        config: &WithExternalAccount<AcmeConfig>,
    ) -> Result<AcmeConfig, ClientError> {
        self.http.send_json(Method::PUT, "/acme/config", config).await
    }

    /// Records that changed after a revision, or all after 0.
    pub async fn acme_records(&self, after: i64) -> Result<AcmeRecords, ClientError> {
        self.http.get_json(&format!("/acme/records?after={after}")).await
    }

    /// Streams a notification for each later change of the records or settings. A read after a notification sees that
    /// change.
    pub async fn acme_changes(
        &self,
    ) -> Result<impl Stream<Item = Result<(), ClientError>> + Send + Unpin + use<>, ClientError> {
        let events = self.http.events::<IgnoredAny>(CHANGES).await?;
        Ok(events.map(|event| event.map(|IgnoredAny| ())))
    }

    /// Acquires or renews the lease to order certificates. Returns the term, or `None` while another router holds it.
    pub async fn take_acme_lease(&self, holder: &str) -> Result<Option<i64>, ClientError> {
        let lease = AcmeLease { holder: holder.to_owned(), term: 0 };
        match self.http.send_json::<_, AcmeLease>(Method::PUT, "/acme/lease", &lease).await {
            Ok(lease) => Ok(Some(lease.term)),
            Err(err) if err.status() == Some(409) => Ok(None),
            Err(err) => Err(err),
        }
    }

    /// Releases the lease, so that another router can order at once.
    pub async fn release_acme_lease(&self, holder: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &format!("/acme/lease/{}", path_segment(holder))).await
    }

    /// Returns the cluster's account at the certificate authority. It may not be registered yet.
    pub async fn acme_account(&self, term: i64) -> Result<AcmeAccount, ClientError> {
        self.http.get_json(&format!("/acme/account?term={term}")).await
    }

    /// The external account to which the cluster's account is bound.
    pub async fn acme_external_account(&self, term: i64) -> Result<ExternalAccount, ClientError> {
        self.http.get_json(&format!("/acme/account?term={term}")).await
    }

    pub async fn put_acme_account(&self, term: i64, account: &AcmeAccount) -> Result<(), ClientError> {
        self.http.put_json(Method::PUT, &format!("/acme/account?term={term}"), account).await
    }

    /// Stores the state of a domain's certificate. Fails with 404 if no route has named the domain.
    pub async fn put_acme_record(
        &self,
        term: i64,
        certificate: &ManagedCertificate,
        notes: &Value,
    ) -> Result<AcmeRecord, ClientError> {
        let body = json!({ "certificate": certificate, "notes": notes });
        self.http.send_json(Method::PUT, &record_path(&certificate.domain, term), &body).await
    }

    /// Stores the challenge response for a domain.
    pub async fn put_acme_challenge(
        &self,
        term: i64,
        domain: &str,
        challenge: Option<&Value>,
    ) -> Result<AcmeRecord, ClientError> {
        self.http.send_json(Method::PUT, &record_path(domain, term), &json!({ "challenge": challenge })).await
    }

    /// Returns whether a domain can be proven by DNS, and which name servers have the value unless that is empty.
    /// Returns `None` if the controller is of a version without DNS challenges.
    pub async fn dns_challenge_status(
        &self,
        domain: &str,
        value: &str,
    ) -> Result<Option<DnsChallengeStatus>, ClientError> {
        optional(self.http.get_json(&dns_path(domain, 0, value)).await)
    }

    pub async fn put_dns_challenge(&self, term: i64, domain: &str, value: &str) -> Result<(), ClientError> {
        self.http.send(Method::PUT, &dns_path(domain, term, value)).await
    }

    pub async fn delete_dns_challenge(&self, term: i64, domain: &str, value: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &dns_path(domain, term, value)).await
    }

    /// Forgets a domain, unless a route names it.
    pub async fn delete_acme_record(&self, term: i64, domain: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &record_path(domain, term)).await
    }
}

fn record_path(domain: &str, term: i64) -> String {
    format!("/acme/records/{}?term={term}", path_segment(domain))
}

fn dns_path(domain: &str, term: i64, value: &str) -> String {
    format!("/acme/records/{}/dns?term={term}&value={}", path_segment(domain), path_segment(value))
}
