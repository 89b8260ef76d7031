use super::*;
use crate::backend::records::Record;

const LOCAL: &str = "http://127.0.0.1:1";

/// The settings of a guide's reader, whose bucket is at an address of this machine.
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

fn known(records: &[Record], used: &[&str]) -> StoredBackends {
    StoredBackends { records: records.to_vec(), used: used.iter().map(|name| (*name).to_owned()).collect() }
}

#[test]
fn names_of_contents_never_come_to_mean_another_place() {
    let (a, b, moved) = (settings("a", LOCAL, "x"), settings("b", LOCAL, "x"), settings("a", "http://[::1]:2", "x"));
    let rotated = settings("a", LOCAL, "y");
    for (case, known, settings, same_store, name, must_answer) in [
        ("the first one", known(&[], &[]), &a, false, "s3", true),
        ("a restart", known(&[record("s3", &a, true)], &["s3"]), &a, false, "s3", false),
        ("a restart without files", known(&[record("s3", &a, true)], &[]), &a, false, "s3", false),
        ("an update from a version without records", known(&[], &["s3"]), &a, false, "s3", false),
        ("other keys", known(&[record("s3", &a, true)], &["s3"]), &rotated, false, "s3", true),
        ("the default again", known(&[record("s3", &a, false)], &["s3"]), &a, false, "s3", true),
        ("another bucket", known(&[record("s3", &a, true)], &["s3"]), &b, false, "s3-2", true),
        ("another bucket instead of an empty one", known(&[record("s3", &a, true)], &[]), &b, false, "s3-2", true),
        (
            "a restart with the other bucket",
            known(&[record("s3", &a, false), record("s3-2", &b, true)], &["s3", "s3-2"]),
            &b,
            false,
            "s3-2",
            false,
        ),
        ("a restart when all has moved", known(&[record("s3-2", &b, true)], &["s3-2"]), &b, false, "s3-2", false),
        (
            "back to the first bucket",
            known(&[record("s3", &a, false), record("s3-2", &b, true)], &["s3", "s3-2"]),
            &a,
            false,
            "s3",
            true,
        ),
        ("the same store at another address", known(&[record("s3", &a, true)], &["s3"]), &moved, true, "s3", true),
        ("another store", known(&[record("s3", &a, true)], &["s3"]), &moved, false, "s3-2", true),
    ] {
        let same_stores = if same_store { ["s3".to_owned()].into() } else { BTreeSet::new() };
        let used = used(settings, &known, &same_stores);
        let answers: Vec<_> = used.changed.iter().map(String::as_str).collect();
        let expected = if must_answer { vec![name] } else { vec![] };
        assert_eq!((&*used.default, answers), (name, expected), "{case}");
        let recorded = known.used.into_iter().chain([name.to_owned()]).collect::<BTreeSet<_>>();
        assert!(used.backends.keys().eq(&recorded), "{case}: those with contents are used, too");
    }
}

#[test]
fn a_backend_that_nobody_needs_is_not_used() {
    let both = [
        ("BACKEND_A", "backend=s3 bucket=a endpoint=http://127.0.0.1:1 access_key_id=i secret_access_key=s"),
        ("BACKEND_B", "backend=local path=/b"),
    ];
    let of = |default: &str| read(&[&both[..], &[("DEFAULT_BACKEND", default)]].concat());
    for (default, with_contents, expected) in [
        ("postgres", &[][..], &[][..]),
        ("postgres", &["a"], &["a"]),
        ("b", &[], &["b"]),
        ("b", &["a", "gone"], &["a", "b"]),
    ] {
        let used = used(&of(default), &known(&[], with_contents), &BTreeSet::new());
        let names: Vec<_> = used.backends.keys().map(String::as_str).collect();
        assert_eq!((&*used.default, &names[..]), (default, expected));
    }
}
