use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::challenge::ChallengeKind;
use crate::record::KeyPem;

fn managed(domain: &str) -> CertificateRecord {
    CertificateRecord::new(domain.parse().unwrap(), "id".into(), DateTime::UNIX_EPOCH)
}

fn domains(names: &[&str]) -> BTreeSet<Domain> {
    names.iter().map(|name| name.parse().unwrap()).collect()
}

async fn open(dir: &Path) -> FileSystemStore {
    FileSystemStore::open(dir.to_owned()).await.unwrap()
}

/// Waits until the store's contents satisfy `done`, and returns them.
async fn until(store: &FileSystemStore, done: impl Fn(&Contents) -> bool) -> Contents {
    let limit = std::time::Instant::now() + Duration::from_secs(20);
    loop {
        let contents = store.read().await.unwrap();
        if done(&contents) {
            return contents;
        }
        assert!(std::time::Instant::now() < limit, "{contents:?}");
        store.changed().await;
    }
}

#[tokio::test]
async fn one_process_writes_and_all_see_it() {
    let dir = tempfile::tempdir().unwrap();
    let (one, two) = (open(dir.path()).await, open(dir.path()).await);
    let lease = one.try_acquire_lease().await.unwrap().expect("nobody else has it");
    assert!(two.try_acquire_lease().await.unwrap().is_none(), "one orders");
    let domain = "a.example.com".parse().unwrap();
    lease.put(&managed("a.example.com")).await.unwrap();
    let kind = ChallengeKind::Http01;
    let challenge = Challenge { domain, kind, token: "t".into(), key_authorization: "k".into() };
    lease.put_challenge(&challenge).await.unwrap();
    let contents = until(&two, |contents| !contents.challenges.is_empty()).await;
    assert_eq!(*contents.certificates[&challenge.domain], managed("a.example.com"));
    lease.remove_challenge(&challenge.domain).await.unwrap();
    lease.remove_challenge(&challenge.domain).await.unwrap();
    lease.remove(&challenge.domain).await.unwrap();
    until(&two, |contents| contents.challenges.is_empty() && contents.certificates.is_empty()).await;
    drop(lease);
    assert!(two.try_acquire_lease().await.unwrap().is_some(), "the next one takes over");
}

#[tokio::test]
async fn a_record_that_is_replaced_again_and_again_is_seen_in_its_last_state() {
    let dir = tempfile::tempdir().unwrap();
    let (writer, reader) = (open(dir.path()).await, open(dir.path()).await);
    let lease = writer.try_acquire_lease().await.unwrap().expect("nobody else has it");
    let domain: Domain = "a.example.com".parse().unwrap();
    for n in 0..50 {
        lease.put(&CertificateRecord { id: n.to_string(), ..managed("a.example.com") }).await.unwrap();
        // Within the resolution of time stamps, and of the same length.
        assert_eq!(reader.read().await.unwrap().certificates[&domain].id, n.to_string());
    }
}

#[tokio::test]
async fn only_domains_of_live_processes_are_desired() {
    let dir = tempfile::tempdir().unwrap();
    let (one, two) = (open(dir.path()).await, open(dir.path()).await);
    one.announce(&domains(&["a.example.com", "b.example.com"])).await.unwrap();
    two.announce(&domains(&["b.example.com", "c.example.com"])).await.unwrap();
    let all = domains(&["a.example.com", "b.example.com", "c.example.com"]);
    until(&one, |contents| contents.desired == all).await;
    drop(two);
    until(&one, |contents| contents.desired == domains(&["a.example.com", "b.example.com"])).await;
    // A process that was killed leaves its file; it counts for a while only.
    let old = DesiredDomains { announced_at: Utc::now() - TimeDelta::days(1), domains: domains(&["d.example.com"]) };
    write(dir.path().join(DESIRED).join("dead.json"), &old).await.unwrap();
    assert!(!one.read().await.unwrap().desired.contains(&"d.example.com".parse().unwrap()));
}

#[tokio::test]
async fn a_corrupt_record_is_moved_aside_and_affects_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    let lease = store.try_acquire_lease().await.unwrap().expect("nobody else has it");
    lease.put(&managed("good.example.com")).await.unwrap();
    let certificates = dir.path().join(CERTIFICATES);
    for (name, text) in [("bad.example.com", "{"), ("half.example.com", ""), ("strange.example.com", "{\"domain\": 1}")]
    {
        std::fs::write(certificates.join(format!("{name}.json")), text).unwrap();
    }
    // A temporary file is not a record.
    std::fs::write(certificates.join(".good.example.com.json.5f2c"), "{").unwrap();
    let contents = store.read().await.unwrap();
    assert_eq!(contents.certificates.keys().map(Domain::as_str).collect::<Vec<_>>(), ["good.example.com"]);
    assert!(certificates.join("bad.example.com.damaged").exists());
}

#[tokio::test]
async fn only_the_owner_reads() {
    let dir = tempfile::tempdir().unwrap();
    let inside = dir.path().join("new/acme");
    let store = open(&inside).await;
    let lease = store.try_acquire_lease().await.unwrap().expect("nobody else has it");
    lease.put(&managed("a.example.com")).await.unwrap();
    let account = Account { directory: "https://ca".into(), key: KeyPem::new("K".into()), url: None, email: None };
    lease.put_account(&account).await.unwrap();
    assert_eq!(lease.account("https://ca").await.unwrap(), Some(account));
    assert_eq!(lease.account("https://other").await.unwrap(), None);
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    for part in [ACCOUNTS, CERTIFICATES, CHALLENGES, DESIRED] {
        assert_eq!(mode(&inside.join(part)), 0o700);
        for file in std::fs::read_dir(inside.join(part)).unwrap() {
            assert_eq!(mode(&file.unwrap().path()), 0o600);
        }
    }
}

#[tokio::test]
async fn the_error_names_a_directory_that_cannot_be_created() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let err = FileSystemStore::open(file.path().join("sub")).await.err().unwrap();
    assert!(err.to_string().contains(file.path().to_str().unwrap()), "{err}");
}
