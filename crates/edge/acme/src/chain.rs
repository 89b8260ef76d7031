//! Parses and checks certificate chains. Pure.

use chrono::{DateTime, Utc};
use instant_acme::CertificateIdentifier;
use rcgen::PublicKeyData as _;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, Der};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};

use crate::domain::Domain;
use crate::record::KeyPem;

/// A certificate's validity period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub not_before: DateTime<Utc>,
    pub not_after: DateTime<Utc>,
}

/// Why a chain is not what was ordered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidChain {
    #[error("the chain contains no valid PEM certificate")]
    Pem,
    #[error("the chain's first certificate cannot be read: {0}")]
    Certificate(String),
    #[error("the key cannot be read")]
    Key,
    #[error("the certificate is for another key")]
    OtherKey,
    #[error("the certificate does not name {0}")]
    OtherDomain(Domain),
    #[error("the certificate expired at {0}")]
    Expired(DateTime<Utc>),
}

fn unreadable(err: &dyn std::fmt::Display) -> InvalidChain {
    InvalidChain::Certificate(err.to_string())
}

/// The first certificate of a chain.
fn leaf(chain: &str) -> Result<CertificateDer<'static>, InvalidChain> {
    let leaf = CertificateDer::pem_slice_iter(chain.as_bytes()).next().ok_or(InvalidChain::Pem)?;
    leaf.map_err(|_| InvalidChain::Pem)
}

/// Returns the validity period of a chain's leaf.
pub(crate) fn validity(chain: &str) -> Result<Validity, InvalidChain> {
    let leaf = leaf(chain)?;
    validity_of(&x509_parser::parse_x509_certificate(&leaf).map_err(|err| unreadable(&err))?.1)
}

/// Returns the leaf's identifier (RFC 9773 section 4.1), or `None` if it has no authority key identifier.
pub(crate) fn identifier(chain: &str) -> Option<CertificateIdentifier<'static>> {
    let leaf = leaf(chain).ok()?;
    let (_, leaf) = x509_parser::parse_x509_certificate(&leaf).ok()?;
    let issuer = leaf.iter_extensions().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(issuer) => issuer.key_identifier.as_ref(),
        _ => None,
    })?;
    Some(CertificateIdentifier::new(Der::from_slice(issuer.0), Der::from_slice(leaf.raw_serial())).into_owned())
}

fn validity_of(leaf: &X509Certificate<'_>) -> Result<Validity, InvalidChain> {
    let time = |time: x509_parser::time::ASN1Time| DateTime::from_timestamp(time.timestamp(), 0);
    match (time(leaf.validity().not_before), time(leaf.validity().not_after)) {
        (Some(not_before), Some(not_after)) => Ok(Validity { not_before, not_after }),
        _ => Err(unreadable(&"its validity is out of range")),
    }
}

/// Checks that a chain's leaf matches this domain and key and has not expired.
pub(crate) fn check(chain: &str, key: &KeyPem, domain: &Domain, now: DateTime<Utc>) -> Result<Validity, InvalidChain> {
    let leaf = leaf(chain)?;
    let (_, leaf) = x509_parser::parse_x509_certificate(&leaf).map_err(|err| unreadable(&err))?;
    let key = rcgen::KeyPair::from_pem(key.expose()).map_err(|_| InvalidChain::Key)?;
    if leaf.public_key().raw != key.subject_public_key_info() {
        return Err(InvalidChain::OtherKey);
    }
    let names = leaf.subject_alternative_name().map_err(|err| unreadable(&err))?;
    let named = names.is_some_and(|names| {
        let is_match = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(name) if name.eq_ignore_ascii_case(domain.as_str()));
        names.value.general_names.iter().any(is_match)
    });
    if !named {
        return Err(InvalidChain::OtherDomain(domain.clone()));
    }
    let validity = validity_of(&leaf)?;
    if validity.not_after <= now {
        return Err(InvalidChain::Expired(validity.not_after));
    }
    Ok(validity)
}

#[cfg(test)]
mod tests {
    use chrono::TimeDelta;
    use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};

    use super::*;

    fn self_signed(names: &[&str], not_after_year: i32) -> (String, KeyPem) {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let names = names.iter().map(ToString::to_string).collect::<Vec<_>>();
        let mut params = CertificateParams::new(names).unwrap();
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(not_after_year, 1, 1);
        (params.self_signed(&key).unwrap().pem(), KeyPem::new(key.serialize_pem()))
    }

    #[test]
    fn a_chain_must_match_its_order() {
        let domain: Domain = "a.example.com".parse().unwrap();
        let now = DateTime::UNIX_EPOCH + TimeDelta::days(20_000); // 2024
        let (chain, key) = self_signed(&["b.example.com", "A.example.com"], 2030);
        let validity = check(&chain, &key, &domain, now).unwrap();
        assert_eq!((validity.not_before.timestamp(), validity.not_after.timestamp()), (1_577_836_800, 1_893_456_000));
        assert_eq!(check("", &key, &domain, now), Err(InvalidChain::Pem));
        assert_eq!(check(&chain, &self_signed(&["x.y"], 2030).1, &domain, now), Err(InvalidChain::OtherKey));
        assert_eq!(check(&chain, &KeyPem::new("x".into()), &domain, now), Err(InvalidChain::Key));
        let (other, key) = self_signed(&["example.com"], 2030);
        assert_eq!(check(&other, &key, &domain, now), Err(InvalidChain::OtherDomain(domain.clone())));
        let (old, key) = self_signed(&["a.example.com"], 2021);
        assert!(matches!(check(&old, &key, &domain, now), Err(InvalidChain::Expired(_))));
        let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert!(matches!(check(damaged, &key, &domain, now), Err(InvalidChain::Certificate(_))));
    }
}
