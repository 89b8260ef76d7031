//! Automatic certificates as the controller's API writes them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::host::{is_default, null_as_default};
use crate::router::Certificate;
use crate::time::GoTime;

/// The status of a managed certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ManagedCertificateStatus {
    /// Only in the empty object that ends the initial list of a stream.
    #[default]
    #[serde(rename = "")]
    None,
    Pending,
    Issued,
    Failed,
    /// The certificate is issued, and its replacement is being ordered.
    Renewing,
}

/// An error that the certificate authority reported for an order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ManagedCertificateError {
    /// A URN of RFC 8555 section 6.7.
    #[serde(rename = "type", deserialize_with = "null_as_default")]
    pub kind: String,
    #[serde(deserialize_with = "null_as_default")]
    pub detail: String,
}

/// A certificate that the cluster orders and renews by itself.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ManagedCertificate {
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub domain: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub route_id: String,
    pub status: ManagedCertificateStatus,
    /// PEM, leaf first.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub cert: String,
    /// PEM.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub key: String,
    #[serde(skip_serializing_if = "is_default")]
    pub expires_at: GoTime,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub last_error: String,
    #[serde(skip_serializing_if = "is_default")]
    pub last_error_at: GoTime,
    /// Not stored by existing controllers.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub order_url: String,
    /// Not stored by existing controllers.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub errors: Vec<ManagedCertificateError>,
    /// Not stored by existing controllers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<Certificate>,
    #[serde(skip_serializing_if = "is_default")]
    pub created_at: GoTime,
    #[serde(skip_serializing_if = "is_default")]
    pub updated_at: GoTime,
}

impl ManagedCertificate {
    /// The object without anything secret, for event streams and logs.
    #[must_use]
    pub fn without_key(mut self) -> Self {
        self.key.clear();
        self.certificate = None;
        self
    }
}

/// Omits the key.
impl std::fmt::Debug for ManagedCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut certificate = f.debug_struct("ManagedCertificate");
        certificate.field("id", &self.id).field("domain", &self.domain).field("status", &self.status);
        certificate.field("expires_at", &self.expires_at).field("last_error", &self.last_error).finish_non_exhaustive()
    }
}

/// How the cluster orders certificates.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AcmeConfig {
    pub enabled: bool,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub contact_email: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub directory_url: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub terms_of_service_agreed: bool,
    /// PEM of an EC key; only between parts of the cluster.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub account_key: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub has_account_key: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub created_at: GoTime,
    #[serde(skip_serializing_if = "is_default")]
    pub updated_at: GoTime,
}

impl AcmeConfig {
    /// Replaces the key with `has_account_key`, for API responses.
    #[must_use]
    pub fn without_key(mut self) -> Self {
        self.has_account_key |= !self.account_key.is_empty();
        self.account_key.clear();
        self
    }
}

/// Without the key.
impl std::fmt::Debug for AcmeConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut config = f.debug_struct("AcmeConfig");
        config.field("enabled", &self.enabled).field("contact_email", &self.contact_email);
        config.field("directory_url", &self.directory_url).finish_non_exhaustive()
    }
}

/// The state of a domain that routers share through the controller.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AcmeRecord {
    pub certificate: ManagedCertificate,
    /// Private state of the router that orders certificates, also for its successor. May contain keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notes: Option<Value>,
    /// The challenge response that all routers currently serve.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub challenge: Option<Value>,
    /// Increases with each change of any record.
    pub revision: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub deleted: bool,
}

/// Omits secrets.
impl std::fmt::Debug for AcmeRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut record = f.debug_struct("AcmeRecord");
        record.field("certificate", &self.certificate).field("revision", &self.revision);
        record.field("deleted", &self.deleted).finish_non_exhaustive()
    }
}

/// Records that changed after some revision, oldest change first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AcmeRecords {
    pub records: Vec<AcmeRecord>,
    /// The value for `after` in the next request.
    pub revision: i64,
    /// The client must discard its records: this page and the following ones are the complete set.
    pub restart: bool,
    /// Another page is available.
    pub more: bool,
    /// How certificates are ordered, without the account's key.
    pub config: AcmeConfig,
}

/// The right to order certificates. The controller refuses writes from earlier terms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AcmeLease {
    /// A UUID of the holder's choice.
    #[serde(deserialize_with = "null_as_default")]
    pub holder: String,
    pub term: i64,
}

/// The cluster's account with a certificate authority.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AcmeAccount {
    /// PEM.
    #[serde(deserialize_with = "null_as_default")]
    pub key: String,
    /// URL of the authority's directory; empty when the account was not registered yet.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub directory: String,
    /// URL of the account there.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub url: String,
    /// The contact address that is registered with the certificate authority.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub email: String,
}

/// Without the key.
impl std::fmt::Debug for AcmeAccount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AcmeAccount")
            .field("directory", &self.directory)
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}

/// An account on the authority's website, to which the cluster's account is bound (RFC 8555 section 7.3.4).
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExternalAccount {
    /// The key id. Omit it to keep the current account; an empty string removes the account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eab_kid: Option<String>,
    /// The key in base64url. An empty string keeps the current key if the id is unchanged.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub eab_hmac_key: String,
}

/// Without the key.
impl std::fmt::Debug for ExternalAccount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExternalAccount").field("eab_kid", &self.eab_kid).finish_non_exhaustive()
    }
}

/// [`AcmeConfig`] or [`AcmeAccount`] with the external account. Adding fields to those types would break programs that
/// construct them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}WithExternalAccount", description = "Includes the external account binding.")]
pub struct WithExternalAccount<T> {
    #[serde(flatten)]
    pub object: T,
    #[serde(flatten)]
    pub external_account: ExternalAccount,
}

#[deprecated(note = "renamed to `WithExternalAccount`")]
pub type Bound<T> = WithExternalAccount<T>;

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes `text`, checks that it encodes to the same bytes, and returns the value.
    fn round_trip<T: Serialize + for<'de> Deserialize<'de>>(text: &str) -> T {
        let value: T = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&value).unwrap(), text);
        value
    }

    #[test]
    fn a_managed_certificate_has_its_names_on_the_wire() {
        let full: ManagedCertificate = round_trip(
            r#"{"id":"5f2c","domain":"a.example.com","route_id":"http/1","status":"renewing","cert":"C","key":"K","expires_at":"2026-05-01T10:00:00Z","last_error":"no","last_error_at":"2026-05-01T10:00:00.1Z","order_url":"https://ca/order/1","errors":[{"type":"urn:ietf:params:acme:error:dns","detail":"NXDOMAIN"}],"certificate":{"cert":"C","created_at":"0001-01-01T00:00:00Z","updated_at":"0001-01-01T00:00:00Z"},"created_at":"2026-05-01T10:00:00Z","updated_at":"2026-05-01T10:00:00Z"}"#,
        );
        assert_eq!(full.status, ManagedCertificateStatus::Renewing);
        for status in ["pending", "issued", "failed", "renewing"] {
            round_trip::<ManagedCertificate>(&format!(r#"{{"domain":"a","status":"{status}"}}"#));
        }
        let end: ManagedCertificate = round_trip(r#"{"domain":"","status":""}"#);
        assert_eq!(end, ManagedCertificate::default());
    }

    #[test]
    fn a_redacted_configuration_reports_only_that_it_has_a_key() {
        let config: AcmeConfig = round_trip(
            r#"{"enabled":true,"contact_email":"a@b.c","directory_url":"https://ca/dir","terms_of_service_agreed":true,"account_key":"SECRET","created_at":"2026-05-01T10:00:00Z","updated_at":"2026-05-01T10:00:00Z"}"#,
        );
        let json = serde_json::to_string(&config.without_key()).unwrap();
        assert!(json.contains(r#""has_account_key":true"#) && !json.contains("SECRET"), "{json}");
        round_trip::<AcmeConfig>(r#"{"enabled":false}"#);
    }

    #[test]
    fn nothing_secret_is_printed() {
        let certificate = ManagedCertificate { key: "SECRET".into(), ..ManagedCertificate::default() };
        let json = serde_json::to_string(&certificate.clone().without_key()).unwrap();
        let config = AcmeConfig { account_key: "SECRET".into(), ..AcmeConfig::default() };
        let account = AcmeAccount { key: "SECRET".into(), ..AcmeAccount::default() };
        let notes = Some(Value::from("SECRET"));
        let record = AcmeRecord { certificate, challenge: notes.clone(), notes, ..AcmeRecord::default() };
        assert!(!format!("{config:?} {account:?} {record:?} {json}").contains("SECRET"));
    }
}
