use super::*;

use crate::record::KeyPem;
use ChallengeKind::{Http01, TlsAlpn01};

fn settings() -> Settings {
    Settings {
        directory: "https://ca/dir".into(),
        email: None,
        roots: None,
        challenges: vec![Http01, TlsAlpn01],
        timing: Timing::default(),
    }
}

fn at(day: i64) -> DateTime<Utc> {
    DateTime::UNIX_EPOCH + TimeDelta::days(day)
}

fn managed() -> CertificateRecord {
    CertificateRecord::new("a.example.com".parse().unwrap(), "id".into(), at(0))
}

/// Returns a record whose certificate is valid from day 0.
fn issued(days: i64, challenge: ChallengeKind) -> CertificateRecord {
    let directory = settings().directory;
    let key = KeyPem::new("K".into());
    let issued =
        IssuedCertificate { chain: "C".into(), key, not_before: at(0), not_after: at(days), directory, challenge };
    CertificateRecord { issued: Some(issued), ..managed() }
}

fn open(directory: &str) -> OpenOrder {
    OpenOrder { directory: directory.into(), url: "u".into(), key: KeyPem::new("K".into()), challenge: Http01 }
}

fn refused(kind: ChallengeKind) -> Cause {
    Cause { message: format!("{kind} failed"), refused: Some(kind), ..Cause::default() }
}

fn minutes(from: DateTime<Utc>, to: DateTime<Utc>) -> i64 {
    (to - from).num_minutes()
}

#[test]
fn missing_certificates_are_ordered_and_open_orders_resume() {
    let ca = settings();
    assert_eq!(next_action(None, true, &ca, at(0)), Action::Order(Http01));
    assert_eq!(next_action(Some(&managed()), true, &ca, at(0)), Action::Order(Http01));
    let here = CertificateRecord { order: Some(open("https://ca/dir")), ..managed() };
    assert_eq!(next_action(Some(&here), true, &ca, at(0)), Action::Resume(open("https://ca/dir")));
    let elsewhere = CertificateRecord { order: Some(open("https://other/dir")), ..managed() };
    assert_eq!(next_action(Some(&elsewhere), true, &ca, at(0)), Action::Order(Http01));
}

#[test]
fn a_certificate_is_renewed_in_its_last_third_and_at_most_30_days_before_its_end() {
    // Lifetime in days, and the day of the renewal without jitter.
    for (life, day) in [(90, 60), (6, 4), (365, 335), (3, 2)] {
        let managed = issued(life, Http01);
        let Action::Wait(due) = next_action(Some(&managed), true, &settings(), at(0)) else { panic!("it is new") };
        assert!(due >= at(day) && due <= at(day) + (at(life) - at(day)) / 10, "{life}: {due}");
        assert_eq!(next_action(Some(&managed), true, &settings(), due), Action::Order(Http01));
    }
}

#[test]
fn a_certificate_is_renewed_when_its_authority_wants_it() {
    // The lifetime is 90 days, so the default renewal is between day 60 and day 63.
    for (what, window, directory, earliest, latest) in [
        ("as usual", Some((59, 61)), "https://ca/dir", 59, 61),
        ("it will be revoked", Some((5, 6)), "https://ca/dir", 5, 6),
        ("it is revoked", Some((-2, -1)), "https://ca/dir", -2, -1),
        ("too late to try again when something fails", Some((88, 89)), "https://ca/dir", 81, 81),
        ("a window that ends before it begins", Some((6, 5)), "https://ca/dir", 60, 63),
        ("no window", None, "https://ca/dir", 60, 63),
        ("another authority", Some((59, 61)), "https://other/dir", 0, 0),
    ] {
        let renewal = window.map(|(start, end)| RenewalWindow { start: at(start), end: at(end), explanation: None });
        let managed = CertificateRecord { renewal, ..issued(90, Http01) };
        let ca = Settings { directory: directory.into(), ..settings() };
        let due = renew_at(&managed.domain, managed.issued.as_ref().unwrap(), managed.renewal.as_ref(), &ca);
        assert!(due >= at(earliest) && due <= at(latest), "{what}: {due}");
        assert_eq!(next_action(Some(&managed), true, &ca, due), Action::Order(Http01), "{what}");
        if due > at(0) {
            assert_eq!(next_action(Some(&managed), true, &ca, at(0)), Action::Wait(due), "{what}");
        }
    }
}

#[test]
fn renewals_of_many_are_spread() {
    let due: BTreeSet<_> = (0..100)
        .map(|n| {
            due_at(&format!("a{n}.example.com").parse().unwrap(), &issued(90, Http01).issued.unwrap(), &settings())
        })
        .collect();
    assert!(due.len() > 95 && *due.last().unwrap() - *due.first().unwrap() > TimeDelta::days(2), "{due:?}");
}

#[test]
fn another_directory_means_another_certificate() {
    let ca = Settings { directory: "https://other/dir".into(), ..settings() };
    assert_eq!(next_action(Some(&issued(90, TlsAlpn01)), true, &ca, at(1)), Action::Order(TlsAlpn01));
}

#[test]
fn an_unused_certificate_stays_until_its_renewal_is_due() {
    let Action::Wait(due) = next_action(Some(&issued(90, Http01)), false, &settings(), at(1)) else {
        panic!("it is good")
    };
    assert_eq!(next_action(Some(&issued(90, Http01)), false, &settings(), due), Action::Remove);
    assert_eq!(next_action(Some(&managed()), false, &settings(), at(1)), Action::Remove);
}

#[test]
fn retry_delays_double_from_five_minutes_to_a_day() {
    let mut managed = managed();
    let cause = Cause { message: "unreachable".into(), ..Cause::default() };
    for delay in [5, 10, 20, 40, 80, 160, 320, 640, 1280, 1440, 1440] {
        let failure = next_failure(&managed, cause.clone(), &settings(), at(0));
        let waits = minutes(at(0), failure.retry_at);
        assert!(waits >= delay * 9 / 10 - 1 && waits <= delay, "{waits} of {delay}");
        managed.failure = Some(failure.clone());
        assert_eq!(next_action(Some(&managed), true, &settings(), at(0)), Action::Wait(failure.retry_at));
        assert_eq!(next_action(Some(&managed), true, &settings(), failure.retry_at), Action::Order(Http01));
    }
}

#[test]
fn retry_after_is_respected() {
    let asks = |hours: u64| Cause { retry_after: Some(Duration::from_secs(hours * 3600)), ..Cause::default() };
    let waits = |hours: u64| minutes(at(0), next_failure(&managed(), asks(hours), &settings(), at(0)).retry_at);
    assert_eq!((waits(3), waits(1_000_000)), (180, 7 * 24 * 60));
    assert!(waits(0) >= 4, "and never less than ours");
}

#[test]
fn the_other_challenge_is_tried_at_once_and_then_there_is_a_pause() {
    let ca = settings();
    let mut managed = managed();
    let first = next_failure(&managed, refused(Http01), &ca, at(0));
    assert_eq!((first.retry_at, first.count), (at(0), 0));
    managed.failure = Some(first);
    assert_eq!(next_action(Some(&managed), true, &ca, at(0)), Action::Order(TlsAlpn01));
    let second = next_failure(&managed, refused(TlsAlpn01), &ca, at(0));
    assert!(minutes(at(0), second.retry_at) >= 4 && second.count == 1, "{second:?}");
    assert_eq!(second.last_error, "tls-alpn-01 failed; before that: http-01 failed");
    let retry_at = second.retry_at;
    managed.failure = Some(second);
    assert_eq!(next_action(Some(&managed), true, &ca, retry_at), Action::Order(Http01), "a new round begins");
}

#[test]
fn a_challenge_that_is_not_offered_is_not_tried() {
    let ca = Settings { challenges: vec![TlsAlpn01], ..settings() };
    assert_eq!(next_action(None, true, &ca, at(0)), Action::Order(TlsAlpn01));
    assert!(minutes(at(0), next_failure(&managed(), refused(TlsAlpn01), &ca, at(0)).retry_at) >= 4);
    let due = issued(3, Http01);
    assert_eq!(next_action(Some(&due), true, &ca, at(3)), Action::Order(TlsAlpn01));
    assert_eq!(
        next_action(Some(&issued(3, TlsAlpn01)), true, &settings(), at(3)),
        Action::Order(TlsAlpn01),
        "it worked before"
    );
}

#[test]
fn a_failed_renewal_waits_too() {
    let mut managed = issued(90, Http01);
    managed.failure = Some(next_failure(&managed, Cause::default(), &settings(), at(80)));
    let Action::Wait(until) = next_action(Some(&managed), true, &settings(), at(80)) else {
        panic!("it has just failed")
    };
    assert_eq!(next_action(Some(&managed), true, &settings(), until), Action::Order(Http01));
}

#[test]
fn names_get_their_own_certificates_before_a_wildcard_that_cannot_be_renewed_ends() {
    let day = |number| DateTime::UNIX_EPOCH + TimeDelta::days(number);
    let issued = IssuedCertificate {
        chain: String::new(),
        key: KeyPem::new(String::new()),
        not_before: day(0),
        not_after: day(90),
        directory: String::new(),
        challenge: ChallengeKind::Dns01,
    };
    let failure = Failure {
        count: 1,
        last_error: String::new(),
        problem: None,
        last_error_at: day(60),
        retry_at: day(61),
        refused: BTreeSet::new(),
    };

    for (has_certificate, has_failed, now, expected) in [
        (false, false, 0, Coverage::Expected),
        (false, true, 0, Coverage::None),
        (true, false, 1, Coverage::Issued),
        (true, true, 74, Coverage::Issued),
        (true, true, 75, Coverage::None),
    ] {
        let wildcard = CertificateRecord {
            issued: has_certificate.then(|| issued.clone()),
            failure: has_failed.then(|| failure.clone()),
            ..CertificateRecord::new("*.example.com".parse().unwrap(), String::new(), day(0))
        };
        assert_eq!(coverage(Some(&wildcard), day(now)), expected, "{has_certificate} {has_failed} {now}");
    }
}
