//! The self-issued certificate of a cluster's domain. [`issue`] creates one, and clients verify it by its [`pin`].
//!
//! **Invariant:** the key of that certificate's authority is discarded at once, so it can never sign anything else.
//!
//! Database servers come and go, so their [`Authority`] lasts. Only the cluster's own jobs trust it.

#![forbid(unsafe_code)]

use base64::prelude::{BASE64_STANDARD, Engine as _};
use chrono::{Datelike as _, Utc};
use flynn_types::controller::TlsCert;
use flynn_types::secret::Secret;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use rustls::RootCertStore;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::server::ParsedCertificate;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use sha2::{Digest as _, Sha256};

const VALIDITY_YEARS: i32 = 5;
/// Nothing renews the certificates of database servers, so they outlive their cluster.
const DATABASE_VALIDITY_YEARS: i32 = 50;
const DATABASE_AUTHORITY: &str = "Flynn Database CA";
const ORGANISATION: &str = "Flynn";

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("make a certificate for {hosts}: {err}")]
    Issue { hosts: String, err: rcgen::Error },
    #[error("read a certificate: {0}")]
    Read(rustls_pki_types::pem::Error),
}

/// Issues a certificate for these hosts from a new certificate authority. The first host is the common name.
pub fn issue(hosts: &[String]) -> Result<TlsCert, CertificateError> {
    let (ca_cert, cert, key) = make(hosts).map_err(|err| CertificateError::Issue { hosts: hosts.join(", "), err })?;
    let pin = pin(&cert)?;
    Ok(TlsCert { ca_cert, cert, pin, key })
}

/// Signs the certificates of a cluster's database servers. Both fields are PEM.
pub struct Authority {
    pub certificate: String,
    pub key: Secret,
}

impl Authority {
    pub fn generate() -> Result<Self, CertificateError> {
        let failed = |err| CertificateError::Issue { hosts: DATABASE_AUTHORITY.to_owned(), err };
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let params = authority_params(DATABASE_AUTHORITY, DATABASE_VALIDITY_YEARS).map_err(failed)?;
        Ok(Self { certificate: params.self_signed(&key).map_err(failed)?.pem(), key: key.serialize_pem().into() })
    }

    pub fn issue(&self, host: &str) -> Result<TlsCert, CertificateError> {
        let failed = |err| CertificateError::Issue { hosts: host.to_owned(), err };
        let own_key = KeyPair::from_pem(self.key.expose()).map_err(failed)?;
        let params = authority_params(DATABASE_AUTHORITY, DATABASE_VALIDITY_YEARS).map_err(failed)?;

        let issuer = Issuer::from_params(&params, &own_key);
        let (cert, key) = sign(&issuer, &[host.to_owned()], DATABASE_VALIDITY_YEARS).map_err(failed)?;
        Ok(TlsCert { ca_cert: self.certificate.clone(), pin: pin(&cert)?, cert, key })
    }
}

/// Returns the pin of a PEM certificate chain: base64 of the SHA-256 of its leaf.
pub fn pin(cert: &str) -> Result<String, CertificateError> {
    let leaf = CertificateDer::from_pem_slice(cert.as_bytes()).map_err(CertificateError::Read)?;
    Ok(BASE64_STANDARD.encode(Sha256::digest(&leaf)))
}

/// Whether one of the alternative names of the leaf of a PEM certificate chain covers this host.
pub fn is_valid_for(cert: &str, host: &str) -> bool {
    let Ok(leaf) = CertificateDer::from_pem_slice(cert.as_bytes()) else { return false };
    // A wildcard route has no name of its own, so any name below it stands for all.
    let host = host.replacen('*', "any", 1);
    let (Ok(leaf), Ok(host)) = (ParsedCertificate::try_from(&leaf), ServerName::try_from(host)) else { return false };
    verify_server_name(&leaf, &host).is_ok()
}

/// Whether one of the authorities in a PEM file has itself signed a server's certificate, and that certificate is valid now.
pub fn is_signed_by(leaf: &CertificateDer<'_>, authorities: &str) -> bool {
    let Ok(leaf) = ParsedCertificate::try_from(leaf) else { return false };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(authorities.as_bytes()).flatten());

    let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&leaf, &roots, &[], UnixTime::now(), algorithms).is_ok()
}

/// Elliptic curve keys (P-256): a handshake takes a tenth of the work that one of RSA takes.
fn make(hosts: &[String]) -> Result<(String, String, String), rcgen::Error> {
    let ca_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let ca = authority_params("Flynn Ephemeral CA", VALIDITY_YEARS)?;
    let (cert, key) = sign(&Issuer::from_params(&ca, &ca_key), hosts, VALIDITY_YEARS)?;
    Ok((ca.self_signed(&ca_key)?.pem(), cert, key))
}

/// Returns a server's certificate and its key.
fn sign(issuer: &Issuer<'_, &KeyPair>, hosts: &[String], years: i32) -> Result<(String, String), rcgen::Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let mut leaf = params(hosts, hosts.first().map_or("", String::as_str), years)?;
    leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    leaf.use_authority_key_identifier_extension = true;
    Ok((leaf.signed_by(&key, issuer)?.pem(), key.serialize_pem()))
}

fn authority_params(name: &str, years: i32) -> Result<CertificateParams, rcgen::Error> {
    let mut ca = params(&[], name, years)?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(ca)
}

fn params(hosts: &[String], name: &str, years: i32) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(hosts.to_vec())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, ORGANISATION);
    params.distinguished_name.push(DnType::CommonName, name);
    // Backdated by a day to tolerate clock skew.
    let from = Utc::now() - chrono::Duration::days(1);
    let to = Utc::now();
    params.not_before = date_time_ymd(from.year(), byte(from.month()), byte(from.day()));
    params.not_after = date_time_ymd(to.year() + years, byte(to.month()), byte(to.day().min(28)));
    Ok(params)
}

/// Months and days always fit into a byte.
fn byte(number: u32) -> u8 {
    u8::try_from(number).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_made_for_hosts_and_the_pin_is_its_hash() {
        let issued = issue(&["flynn.example".to_owned(), "*.flynn.example".to_owned()]).unwrap();
        assert!(issued.key.contains("PRIVATE KEY") && issued.ca_cert.contains("CERTIFICATE"));
        assert_eq!(pin(&issued.cert).unwrap(), issued.pin);
        assert_ne!(pin(&issued.ca_cert).unwrap(), issued.pin);
    }

    #[test]
    fn a_certificate_counts_only_for_its_own_names_and_authority() {
        let [issued, other] = [(); 2].map(|()| issue(&["*.flynn.example".to_owned()]).unwrap());
        let leaf = CertificateDer::from_pem_slice(issued.cert.as_bytes()).unwrap();

        assert!(is_valid_for(&issued.cert, "Git.flynn.example") && !is_valid_for(&issued.cert, "a.git.flynn.example"));
        assert!(is_signed_by(&leaf, &issued.ca_cert) && !is_signed_by(&leaf, &other.ca_cert));
        assert!(!is_signed_by(&leaf, "no certificate"));
    }

    #[test]
    fn invalid_hosts_and_certificates_are_rejected() {
        let err = issue(&["ünï".to_owned()]).unwrap_err().to_string();
        assert!(err.starts_with("make a certificate for ünï: "), "{err}");
        assert!(pin("x").unwrap_err().to_string().starts_with("read a certificate: "));
    }
}
