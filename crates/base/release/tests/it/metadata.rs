//! A client that knows a repository meets its next state.

use flynn_release::{ReleaseError, Repository, Trust};

use crate::fixture::Fixture;

async fn known(case: &str) -> Fixture {
    let fixture = Fixture::new(case);
    Repository::open(fixture.source("before"), &fixture.trust()).await.unwrap();
    fixture
}

async fn assert_accepted(cases: &[&str]) {
    for case in cases {
        let fixture = known(case).await;
        assert_eq!(fixture.download(fixture.source("after"), &[]).await, Ok(()), "{case}");
    }
}

async fn assert_refused(cases: &[&str], reason: &str) {
    for case in cases {
        let fixture = known(case).await;
        let trusted = std::fs::read(fixture.path("tuf.db")).unwrap();
        let err = fixture.download(fixture.source("after"), &[]).await.expect_err(case);
        assert!(err.contains(reason), "{case}: {err}");
        assert!(
            std::fs::read(fixture.path("tuf.db")).unwrap() == trusted && !fixture.path("program").exists(),
            "{case}"
        );
    }
}

#[tokio::test]
async fn expired_metadata_is_refused() {
    assert_refused(
        &["expired root", "expired timestamp", "expired snapshot", "expired targets", "expired team"],
        "has expired",
    )
    .await;
}

#[tokio::test]
async fn a_repository_that_was_rolled_back_is_refused() {
    assert_refused(&["older timestamp", "older snapshot", "older targets"], "is older than").await;
}

#[tokio::test]
async fn metadata_needs_enough_signatures_of_current_keys() {
    let cases = [
        "unsigned timestamp",
        "unsigned snapshot",
        "unsigned targets",
        "unsigned team",
        "one-signature targets",
        "one-signature-twice targets",
        "revoked-keys targets",
        "revoked-keys timestamp",
        "root-signed-by-one-old-key",
    ];
    assert_refused(&cases, "not signed by enough trusted keys").await;
}

#[tokio::test]
async fn mixed_and_truncated_metadata_is_refused() {
    let cases = ["mixed snapshot", "mixed targets", "truncated timestamp", "truncated snapshot", "truncated targets"];
    assert_refused(&cases, "is refused").await;
    assert_refused(&["root-with-wrong-version"], "is refused").await;
}

#[tokio::test]
async fn keys_can_be_replaced() {
    assert_accepted(&["new-keys root", "new-keys targets", "new-keys-twice", "new-keys-and-lower-version timestamp"])
        .await;
    assert_accepted(&["algorithm ecdsa", "algorithm rsa"]).await;
}

#[tokio::test]
async fn naming_the_first_root_again_does_not_bring_revoked_keys_back() {
    let fixture = Fixture::new("new-keys timestamp");
    fixture.download(fixture.source("after"), &[]).await.unwrap();
    let err = fixture.download(fixture.source("before"), &[]).await.unwrap_err();
    assert!(err.contains("not signed by enough trusted keys"), "{err}");
}

#[tokio::test]
async fn a_delegated_role_signs_only_its_own_paths() {
    assert_accepted(&["delegated pro*"]).await;
    let fixture = known("delegated other*").await;
    assert!(fixture.download(fixture.source("after"), &[]).await.is_err());
}

#[tokio::test]
async fn odd_names_disturb_nothing_and_never_become_paths() {
    let fixture = known("odd-names").await;
    fixture.download(fixture.source("after"), &[]).await.unwrap();
    let repository = Repository::open(fixture.source("after"), &fixture.trust()).await.unwrap();
    assert!(repository.target("../escape").is_err() && repository.target("a b/ü?#%").is_err());
}

#[tokio::test]
async fn a_program_without_root_keys_trusts_nothing() {
    let fixture = Fixture::new("plain");
    let opened = Repository::open(fixture.source("after"), &Trust { root_file: None, ..fixture.trust() }).await;
    assert!(matches!(opened, Err(ReleaseError::NoRootKeys)), "{opened:?}");
}
