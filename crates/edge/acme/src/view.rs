//! The certificates and challenges that a router serves.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::challenge::Challenge;
use crate::domain::Domain;
use crate::record::{CertificateRecord, IssuedCertificate};
use crate::store::Contents;

/// A snapshot of the store for a router.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct View {
    /// Records with an issued certificate.
    pub certificates: BTreeMap<Domain, Arc<CertificateRecord>>,
    /// Pending challenges.
    pub challenges: BTreeMap<Domain, Arc<Challenge>>,
}

impl View {
    /// Returns the certificate to serve for a domain: its own or a wildcard, whichever lasts longer.
    pub fn issued(&self, domain: &Domain) -> Option<&IssuedCertificate> {
        let of = |domain: &Domain| self.certificates.get(domain)?.issued.as_ref();
        let wildcard = domain.covering_wildcard().and_then(|wildcard| of(&wildcard));
        [wildcard, of(domain)].into_iter().flatten().max_by_key(|issued| issued.not_after)
    }

    pub fn of(contents: &Contents) -> Self {
        let issued = contents.certificates.iter().filter(|(_, managed)| managed.issued.is_some());
        let certificates = issued.map(|(domain, managed)| (domain.clone(), Arc::clone(managed))).collect();
        Self { certificates, challenges: contents.challenges.clone() }
    }
}
