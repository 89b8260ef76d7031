//! A certificate authority with rate limits, and with demands on new accounts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use flynn_acme::store::Store as _;
use flynn_acme::store::file_system::FileSystemStore;
use flynn_acme::{Engine, ExternalAccount, Failure, Settings};
use flynn_telemetry::Metrics;
use tokio::sync::watch;

use crate::authority::{Authority, RETRY_AFTER_SECONDS};

pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Waits until the last order of a domain has failed.
async fn failure(store: &FileSystemStore, domain: &str) -> Failure {
    let domain = domain.parse().expect("a domain");
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    loop {
        let contents = store.read().await.expect("the folder is ours");
        if let Some(failure) = contents.certificates.get(&domain).and_then(|managed| managed.failure.clone()) {
            return failure;
        }
        assert!(tokio::time::Instant::now() < deadline, "{domain} does not fail");
        store.changed().await;
    }
}

#[tokio::test]
async fn retry_after_is_respected_and_rejected_nonces_are_no_failure() {
    let authority = Authority::start(None).await;
    authority.reject_nonces(7);
    let folder = tempfile::tempdir().expect("a folder");
    let store = Arc::new(FileSystemStore::open(folder.path().to_owned()).await.expect("the folder is ours"));
    let names = |names: &[&str]| Arc::new(names.iter().map(|name| Arc::from(*name)).collect::<BTreeSet<Arc<str>>>());
    let (domains, receiver) = watch::channel(names(&["a.example.com"]));
    let engine = Engine::start(
        watch::channel(Some(authority.settings())).1,
        Arc::clone(&store) as _,
        Arc::default(),
        receiver,
        &Metrics::new("flynn_router"),
    );
    let first = failure(&store, "a.example.com").await;
    assert_eq!(first.count, 1);
    let pause = (first.retry_at - first.last_error_at).num_seconds();
    assert_eq!(
        (pause, first.problem.as_deref()),
        (RETRY_AFTER_SECONDS, Some("urn:ietf:params:acme:error:rateLimited"))
    );
    assert!(
        first.last_error.contains("too many certificates") && first.last_error.contains("when the limit"),
        "{first:?}"
    );
    // Adding a domain makes the engine reconcile all of them.
    domains.send_replace(names(&["a.example.com", "b.example.com"]));
    failure(&store, "b.example.com").await;
    assert_eq!(failure(&store, "a.example.com").await, first);
    assert_eq!(authority.seen().orders.len(), 2, "one for each");
    engine.stop().await;
}

#[tokio::test]
async fn an_operator_registers_with_an_authority_that_requires_a_binding_and_an_address() {
    let authority = Authority::start(None).await;
    let settings = Settings { email: Some("ops@example.com".to_owned()), ..authority.settings() };
    let folder = tempfile::tempdir().expect("a folder");
    let store = FileSystemStore::open(folder.path().to_owned()).await.expect("the folder is ours");
    let store = Arc::new(store.with_external_account(ExternalAccount::new("id", "a2V5")));

    let (_domains, receiver) = watch::channel(Arc::new(BTreeSet::from([Arc::from("a.example.com")])));
    let engine = Engine::start(
        watch::channel(Some(settings)).1,
        Arc::clone(&store) as _,
        Arc::default(),
        receiver,
        &Metrics::new("flynn_router"),
    );
    failure(&store, "a.example.com").await;

    assert_eq!(authority.seen().accounts[0]["contact"][0], "mailto:ops@example.com");
    engine.stop().await;
}
