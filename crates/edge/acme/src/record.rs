//! The stored record of a domain with an automatic certificate.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use flynn_types::acme::{ManagedCertificate, ManagedCertificateError, ManagedCertificateStatus};
use flynn_types::secret::Secret;
use serde::{Deserialize, Serialize};

use crate::challenge::ChallengeKind;
use crate::domain::Domain;

/// A private key in PEM. It is not printed.
pub type KeyPem = Secret;

/// A domain's certificate, open order and last failure. They form one record, so that a crash cannot leave them
/// inconsistent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRecord {
    /// A UUID, by which the API names it.
    pub id: String,
    pub domain: Domain,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issued: Option<IssuedCertificate>,
    /// The renewal window that the certificate authority suggests, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewal: Option<RenewalWindow>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<OpenOrder>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    pub created_at: DateTime<Utc>,
    pub updated_at: DateTime<Utc>,
}

/// A certificate that was issued, with its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// PEM, leaf first.
    pub chain: String,
    pub key: KeyPem,
    pub not_before: DateTime<Utc>,
    pub not_after: DateTime<Utc>,
    /// The issuer's directory URL.
    pub directory: String,
    /// How the domain was validated. The next order tries this kind first.
    pub challenge: ChallengeKind,
}

/// A suggested renewal window (RFC 9773 section 4.2). It is earlier than usual if the certificate will be revoked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewalWindow {
    pub start: DateTime<Utc>,
    pub end: DateTime<Utc>,
    /// URL of a page that explains the window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub explanation: Option<String>,
}

/// An order that is placed but not finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenOrder {
    /// Directory URL of the server that has the order.
    pub directory: String,
    pub url: String,
    /// The key of the ordered certificate.
    pub key: KeyPem,
    pub challenge: ChallengeKind,
}

/// Why there is no newer certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Failed attempts since the last success.
    pub count: u32,
    /// For an operator: what failed, why, and what can be done.
    pub last_error: String,
    /// URN of the problem (RFC 8555 section 6.7), where the server named one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    pub last_error_at: DateTime<Utc>,
    /// The earliest time of the next attempt.
    pub retry_at: DateTime<Utc>,
    /// Challenges that the authority could not verify in this round.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub refused: BTreeSet<ChallengeKind>,
}

impl CertificateRecord {
    /// Returns an empty record.
    pub fn new(domain: Domain, id: String, now: DateTime<Utc>) -> Self {
        Self { id, domain, issued: None, renewal: None, order: None, failure: None, created_at: now, updated_at: now }
    }

    /// Returns the status as the API reports it.
    pub fn status(&self) -> ManagedCertificateStatus {
        match (&self.issued, &self.order, &self.failure) {
            (Some(_), Some(_), _) => ManagedCertificateStatus::Renewing,
            (Some(_), None, _) => ManagedCertificateStatus::Issued,
            (None, None, Some(_)) => ManagedCertificateStatus::Failed,
            (None, ..) => ManagedCertificateStatus::Pending,
        }
    }
}

/// Converts a record to the API's object.
impl From<&CertificateRecord> for ManagedCertificate {
    fn from(managed: &CertificateRecord) -> Self {
        let failure = managed.failure.as_ref();
        let error = failure.and_then(|failure| {
            let kind = failure.problem.clone()?;
            Some(ManagedCertificateError { kind, detail: failure.last_error.clone() })
        });
        Self {
            id: managed.id.clone(),
            domain: managed.domain.to_string(),
            route_id: String::new(),
            status: managed.status(),
            cert: managed.issued.as_ref().map(|issued| issued.chain.clone()).unwrap_or_default(),
            key: managed.issued.as_ref().map(|issued| issued.key.expose().to_owned()).unwrap_or_default(),
            expires_at: managed.issued.as_ref().map(|issued| issued.not_after.into()).unwrap_or_default(),
            last_error: failure.map(|failure| failure.last_error.clone()).unwrap_or_default(),
            last_error_at: failure.map(|failure| failure.last_error_at.into()).unwrap_or_default(),
            order_url: managed.order.as_ref().map(|order| order.url.clone()).unwrap_or_default(),
            errors: error.into_iter().collect(),
            certificate: None,
            created_at: managed.created_at.into(),
            updated_at: managed.updated_at.into(),
        }
    }
}

#[cfg(test)]
mod tests;
