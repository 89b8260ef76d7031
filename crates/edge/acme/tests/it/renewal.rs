//! Certificates are renewed in the suggested window (RFC 9773).

use std::collections::BTreeSet;
use std::sync::Arc;

use chrono::{DateTime, TimeDelta, Utc};
use flynn_acme::store::Store as _;
use flynn_acme::store::file_system::FileSystemStore;
use flynn_acme::{CertificateRecord, ChallengeKind, Engine, IssuedCertificate, KeyPem};
use flynn_telemetry::Metrics;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, PKCS_ECDSA_P256_SHA256};
use tokio::sync::watch;

use crate::authority::Authority;
use crate::limits::WAIT_TIMEOUT;

const DOMAIN: &str = "a.example.com";

/// A certificate that was issued just now for 90 days.
fn fresh(directory: &str) -> CertificateRecord {
    let mut params = CertificateParams::new(Vec::new()).expect("parameters");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key"))
        .expect("a certificate");
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut params = CertificateParams::new(vec![DOMAIN.to_owned()]).expect("parameters");
    params.use_authority_key_identifier_extension = true;
    let certificate = params.signed_by(&key, &issuer).expect("a certificate");
    let now = Utc::now();
    let issued = IssuedCertificate {
        chain: certificate.pem(),
        key: KeyPem::new(key.serialize_pem()),
        not_before: now,
        not_after: now + TimeDelta::days(90),
        directory: directory.to_owned(),
        challenge: ChallengeKind::Http01,
    };
    CertificateRecord {
        issued: Some(issued),
        ..CertificateRecord::new(DOMAIN.parse().expect("a domain"), "id".to_owned(), now)
    }
}

async fn until<T>(what: &str, check: impl AsyncFnMut() -> Option<T>) -> T {
    flynn_test_support::wait::until(what, WAIT_TIMEOUT, check).await
}

#[tokio::test]
async fn a_certificate_that_will_be_revoked_is_replaced_at_once() {
    let time = |hours| (Utc::now() + TimeDelta::hours(hours)).to_rfc3339();
    for (window, is_due) in [([time(-2), time(-1)], true), ([time(1000), time(1001)], false)] {
        let authority = Authority::start(Some(window.clone())).await;
        let folder = tempfile::tempdir().expect("a folder");
        let store = Arc::new(FileSystemStore::open(folder.path().to_owned()).await.expect("the folder is ours"));
        let settings = authority.settings();
        let lease = store.try_acquire_lease().await.expect("the folder is ours").expect("nobody else has it");
        lease.put(&fresh(&settings.directory)).await.expect("the folder is ours");
        drop(lease);
        let (_wanted, names) = watch::channel(Arc::new(BTreeSet::from([Arc::from(DOMAIN)])));
        let engine = Engine::start(
            watch::channel(Some(settings)).1,
            Arc::clone(&store) as _,
            Arc::default(),
            names,
            &Metrics::new("flynn_router"),
        );
        let noted = until("the authority's word is noted", async || {
            let contents = store.read().await.expect("the folder is ours");
            contents.certificates.values().next()?.renewal.clone()
        });
        let start = DateTime::parse_from_rfc3339(&window[0]).expect("a time").timestamp();
        assert_eq!(noted.await.start.timestamp(), start);
        if is_due {
            let order = until("a certificate is ordered", async || authority.seen().orders.first().cloned()).await;
            assert_eq!(order["replaces"].as_str(), Some(&*authority.seen().renewal_checks[0]), "{order}");
        }
        engine.stop().await;
        assert_eq!(authority.seen().orders.len(), usize::from(is_due), "{window:?}");
    }
}
