//! Reads the server's own certificate, which is the first one in a chain, so that commands can warn before they upload it.

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use x509_parser::prelude::{ASN1Time, FromDer as _, X509Certificate};

pub(crate) struct Leaf {
    pub(crate) not_after: ASN1Time,
    /// Without this list, browsers refuse the certificate, but some other programs accept its common name.
    pub(crate) has_alternative_names: bool,
}

impl Leaf {
    /// Returns `None` if the chain is invalid. The upload reports that with a message of its own.
    pub(crate) fn of_chain(pem: &str) -> Option<Self> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
        let (_, parsed) = X509Certificate::from_der(&der).ok()?;

        let has_alternative_names = parsed.subject_alternative_name().is_ok_and(|list| list.is_some());
        Some(Self { not_after: parsed.validity().not_after, has_alternative_names })
    }
}
