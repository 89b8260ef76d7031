//! The certificates and challenges that a router serves.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::challenge::Challenge;
use crate::domain::Domain;
use crate::record::CertificateRecord;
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
    pub fn of(contents: &Contents) -> Self {
        let issued = contents.certificates.iter().filter(|(_, managed)| managed.issued.is_some());
        let certificates = issued.map(|(domain, managed)| (domain.clone(), Arc::clone(managed))).collect();
        Self { certificates, challenges: contents.challenges.clone() }
    }
}
