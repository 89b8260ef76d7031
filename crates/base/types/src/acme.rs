//! Automatic certificates as the controller's API writes them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::host::{is_default, null_as_default};
use crate::router::Certificate;
use crate::time::GoTime;

/// Where an automatic certificate stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ManagedCertificateStatus {
    /// Of the object without a domain that ends a list on an event stream.
    #[default]
    #[serde(rename = "")]
    None,
    Pending,
    Issued,
    Failed,
    /// There is one, and a newer one is being ordered.
    Renewing,
}

/// What went wrong with an order, as the certificate authority says it.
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

/// What identifies it and where it stands; never the key.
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
    /// What the API answers: whether there is a key, and not which.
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

/// What routers share of a domain, through the controller.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AcmeRecord {
    pub certificate: ManagedCertificate,
    /// What the router that orders notes for itself and for its successor; it may hold keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notes: Option<Value>,
    /// What all routers answer to the authority now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub challenge: Option<Value>,
    /// Higher with each change of any record.
    pub revision: i64,
    /// It is no more.
    #[serde(skip_serializing_if = "is_default")]
    pub deleted: bool,
}

/// Never what is secret.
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
    /// The revision to ask after next.
    pub revision: i64,
    /// What was known before is to be forgotten: these and those that follow are all there are.
    pub restart: bool,
    /// There are more already.
    pub more: bool,
    /// How certificates are ordered, without the account's key.
    pub config: AcmeConfig,
}

/// Who orders certificates, and as which one in turn: the controller refuses writes of earlier terms.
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
    /// The address that the authority has.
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
    /// Its key id. `None` keeps the account that is there, an empty one means that there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eab_kid: Option<String>,
    /// Its key in base64url. An empty one keeps the one that is there for the same id.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "null_as_default")]
    pub eab_hmac_key: String,
}

/// Without the key.
impl std::fmt::Debug for ExternalAccount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExternalAccount").field("eab_kid", &self.eab_kid).finish_non_exhaustive()
    }
}

/// [`AcmeConfig`] or [`AcmeAccount`] with the external account. Those types get no further fields: programs that make them may
/// name all that there are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}WithExternalAccount", description = "Includes the external account binding.")]
pub struct Bound<T> {
    #[serde(flatten)]
    pub object: T,
    #[serde(flatten)]
    pub external_account: ExternalAccount,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a text, checks that it is written the same way, and gives what was read.
    fn same<T: Serialize + for<'de> Deserialize<'de>>(text: &str) -> T {
        let value: T = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&value).unwrap(), text);
        value
    }

    #[test]
    fn a_managed_certificate_has_its_names_on_the_wire() {
        let full: ManagedCertificate = same(
            r#"{"id":"5f2c","domain":"a.example.com","route_id":"http/1","status":"renewing","cert":"C","key":"K","expires_at":"2026-05-01T10:00:00Z","last_error":"no","last_error_at":"2026-05-01T10:00:00.1Z","order_url":"https://ca/order/1","errors":[{"type":"urn:ietf:params:acme:error:dns","detail":"NXDOMAIN"}],"certificate":{"cert":"C","created_at":"0001-01-01T00:00:00Z","updated_at":"0001-01-01T00:00:00Z"},"created_at":"2026-05-01T10:00:00Z","updated_at":"2026-05-01T10:00:00Z"}"#,
        );
        assert_eq!(full.status, ManagedCertificateStatus::Renewing);
        for status in ["pending", "issued", "failed", "renewing"] {
            same::<ManagedCertificate>(&format!(r#"{{"domain":"a","status":"{status}"}}"#));
        }
        let end: ManagedCertificate = same(r#"{"domain":"","status":""}"#);
        assert_eq!(end, ManagedCertificate::default());
    }

    #[test]
    fn a_configuration_tells_that_there_is_a_key_and_not_which() {
        let config: AcmeConfig = same(
            r#"{"enabled":true,"contact_email":"a@b.c","directory_url":"https://ca/dir","terms_of_service_agreed":true,"account_key":"SECRET","created_at":"2026-05-01T10:00:00Z","updated_at":"2026-05-01T10:00:00Z"}"#,
        );
        let told = serde_json::to_string(&config.without_key()).unwrap();
        assert!(told.contains(r#""has_account_key":true"#) && !told.contains("SECRET"), "{told}");
        same::<AcmeConfig>(r#"{"enabled":false}"#);
    }

    #[test]
    fn nothing_secret_is_printed() {
        let certificate = ManagedCertificate { key: "SECRET".into(), ..ManagedCertificate::default() };
        let told = serde_json::to_string(&certificate.clone().without_key()).unwrap();
        let config = AcmeConfig { account_key: "SECRET".into(), ..AcmeConfig::default() };
        let account = AcmeAccount { key: "SECRET".into(), ..AcmeAccount::default() };
        let notes = Some(Value::from("SECRET"));
        let record = AcmeRecord { certificate, challenge: notes.clone(), notes, ..AcmeRecord::default() };
        assert!(!format!("{config:?} {account:?} {record:?} {told}").contains("SECRET"));
    }
}
