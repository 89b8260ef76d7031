use super::*;
use crate::backend::records::Record;

const LOCAL: &str = "http://127.0.0.1:1";

/// Returns settings as in the production guide, for a bucket on this machine.
fn settings(bucket: &str, endpoint: &str, secret: &str) -> Settings {
    read(&[
        ("BACKEND", "s3"),
        ("S3_BUCKET", bucket),
        ("S3_ENDPOINT", endpoint),
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", secret),
    ])
}

fn read(vars: &[(&str, &str)]) -> Settings {
    Settings::from_vars(vars.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))).unwrap()
}

fn record(name: &str, settings: &Settings, is_default: bool) -> Record {
    let definition = settings.backends.values().next().cloned();
    Record { name: name.to_owned(), definition, is_default }
}

fn stored(records: &[Record], used: &[&str]) -> StoredBackends {
    StoredBackends { records: records.to_vec(), used: used.iter().map(|name| (*name).to_owned()).collect() }
}

#[test]
fn recorded_backend_names_never_change_their_location() {
    let (a, b, moved) = (settings("a", LOCAL, "x"), settings("b", LOCAL, "x"), settings("a", "http://[::1]:2", "x"));
    let rotated = settings("a", LOCAL, "y");
    for (case, stored, settings, same_store, name, must_respond) in [
        ("the first one", stored(&[], &[]), &a, false, "s3", true),
        ("a restart", stored(&[record("s3", &a, true)], &["s3"]), &a, false, "s3", false),
        ("a restart without files", stored(&[record("s3", &a, true)], &[]), &a, false, "s3", false),
        ("an update from a version without records", stored(&[], &["s3"]), &a, false, "s3", false),
        ("other keys", stored(&[record("s3", &a, true)], &["s3"]), &rotated, false, "s3", true),
        ("the default again", stored(&[record("s3", &a, false)], &["s3"]), &a, false, "s3", true),
        ("another bucket", stored(&[record("s3", &a, true)], &["s3"]), &b, false, "s3-2", true),
        ("another bucket instead of an empty one", stored(&[record("s3", &a, true)], &[]), &b, false, "s3-2", true),
        (
            "a restart with the other bucket",
            stored(&[record("s3", &a, false), record("s3-2", &b, true)], &["s3", "s3-2"]),
            &b,
            false,
            "s3-2",
            false,
        ),
        ("a restart when all has moved", stored(&[record("s3-2", &b, true)], &["s3-2"]), &b, false, "s3-2", false),
        (
            "back to the first bucket",
            stored(&[record("s3", &a, false), record("s3-2", &b, true)], &["s3", "s3-2"]),
            &a,
            false,
            "s3",
            true,
        ),
        ("the same store at another address", stored(&[record("s3", &a, true)], &["s3"]), &moved, true, "s3", true),
        ("another store", stored(&[record("s3", &a, true)], &["s3"]), &moved, false, "s3-2", true),
    ] {
        let same_stores = if same_store { ["s3".to_owned()].into() } else { BTreeSet::new() };
        let used = active_backends(settings, &stored, &same_stores);
        let changed: Vec<_> = used.changed.iter().map(String::as_str).collect();
        let expected = if must_respond { vec![name] } else { vec![] };
        assert_eq!((&*used.default, changed), (name, expected), "{case}");
        let recorded = stored.used.into_iter().chain([name.to_owned()]).collect::<BTreeSet<_>>();
        assert!(used.backends.keys().eq(&recorded), "{case}: those with contents are used, too");
    }
}

#[test]
fn only_the_default_and_backends_with_blobs_are_active() {
    let both = [
        ("BACKEND_A", "backend=s3 bucket=a endpoint=http://127.0.0.1:1 access_key_id=i secret_access_key=s"),
        ("BACKEND_B", "backend=local path=/b"),
    ];
    let with_default = |default: &str| read(&[&both[..], &[("DEFAULT_BACKEND", default)]].concat());
    for (default, with_contents, expected) in [
        ("postgres", &[][..], &[][..]),
        ("postgres", &["a"], &["a"]),
        ("b", &[], &["b"]),
        ("b", &["a", "gone"], &["a", "b"]),
    ] {
        let used = active_backends(&with_default(default), &stored(&[], with_contents), &BTreeSet::new());
        let names: Vec<_> = used.backends.keys().map(String::as_str).collect();
        assert_eq!((&*used.default, &names[..]), (default, expected));
    }
}
