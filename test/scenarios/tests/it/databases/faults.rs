//! An app keeps working while the peers of its databases are replaced, and while their hosts fail.

use flynn_harness::{ClusterOptions, repeats};
use flynn_scenarios::{DatabaseApp, Fault, User};

use super::{IMAGES, cluster};

const FAULTS: [Fault; 3] = [Fault::PowerCut, Fault::Partition, Fault::Drain];

/// The manual's promises for a lost host, in seconds.
const MAX_PAUSE: f64 = 20.0;
const MAX_LOCKED: f64 = 30.0;

#[expect(clippy::print_stderr, reason = "the pauses are a result")]
fn cut_power(app: &DatabaseApp<'_>, host: usize) {
    let pauses = app.strike_host(Fault::PowerCut, host).unwrap();
    eprintln!("host {host} without power: {pauses:.1?}");

    let factor = f64::from(flynn_test_support::timeout::factor());
    for (name, seconds) in &pauses {
        let limit = if name == "locks" { MAX_LOCKED } else { MAX_PAUSE };
        assert!(*seconds < limit * factor, "{name} has waited for {seconds:.1} s: {pauses:.1?}");
    }
}

#[expect(clippy::print_stderr, reason = "the pauses are a result")]
fn replace_peers(app: &DatabaseApp<'_>, provider: &str) {
    app.wait_until_whole().unwrap();
    let pauses = app.check_undisturbed_by(|| app.replace_peers(provider)).unwrap();
    eprintln!("a new release of {provider}: {pauses:.1?}");
}

#[test]
fn an_app_without_timeouts_goes_on_when_the_primary_of_each_engine_loses_its_host() {
    let options = ClusterOptions { hosts: 3, disk_bytes: Some(8 << 30), ..ClusterOptions::default() };
    let images = [IMAGES, &["mongodb"]].concat();
    let platform = cluster(options, &images, None);
    let user = User::at(&platform).unwrap();
    let app = DatabaseApp::start(&platform, &user).unwrap();

    for provider in ["postgres", "redis", "mysql"] {
        replace_peers(&app, provider);
    }

    // Primaries that share a host are struck by the same power cut.
    let mut remaining: Vec<_> = app.instances.keys().copied().collect();
    assert_eq!(remaining.len(), images.len(), "{remaining:?}");
    let mut has_spared_postgres = false;
    while let Some(provider) = remaining.pop() {
        app.wait_until_whole().unwrap();
        let host = app.host_of_primary(provider).unwrap();
        remaining.retain(|other| app.host_of_primary(other).unwrap() != host);
        has_spared_postgres |= app.host_of_primary("postgres").unwrap() != host;
        cut_power(&app, host);
    }

    // Only a primary that survives can keep the locks of a lost job.
    if !has_spared_postgres {
        app.wait_until_whole().unwrap();
        cut_power(&app, (app.host_of_primary("postgres").unwrap() + 1) % 3);
    }

    app.wait_until_whole().unwrap();
    platform.cluster.down().unwrap();
}

mod slow {
    use super::*;

    #[test]
    #[expect(clippy::print_stderr, reason = "the pauses are a result")]
    fn an_app_keeps_working_through_new_releases_drains_and_lost_hosts() {
        let platform = cluster(
            ClusterOptions { hosts: 3, disk_bytes: Some(8 << 30), ..ClusterOptions::default() },
            &[IMAGES, &["mongodb"]].concat(),
            None,
        );
        let user = User::at(&platform).unwrap();
        let app = DatabaseApp::start(&platform, &user).unwrap();

        for provider in app.instances.keys() {
            replace_peers(&app, provider);
        }

        let providers: Vec<_> = app.instances.keys().collect();
        for round in 0..repeats() {
            let (fault, provider) =
                (FAULTS[round % FAULTS.len()], providers[(round + round / FAULTS.len()) % providers.len()]);
            eprintln!("{fault:?} at the primary of {provider}: {:.1?}", app.strike(fault, provider).unwrap());
        }
        app.wait_until_whole().unwrap();
        platform.cluster.down().unwrap();
    }
}
