//! People run a Compose file, a `flynn.toml` and a template. `test/cases/projects/steps` has their commands.

use std::collections::BTreeMap;
use std::time::Instant;

use flynn_harness::ClusterOptions;
use flynn_scenarios::{Platform, Report, User, under_load};
use flynn_test_support::checkout;

/// Runs `story` in a cluster with a registry and a git server. The story gets the link that invites an administrator.
///
/// The platform stays on the first host, so the second one gets the project's data, and can be drained.
fn in_cluster(story: impl FnOnce(&Platform, &User<'_>, &str)) {
    let mut options = ClusterOptions { hosts: 2, start_daemons: false, ..ClusterOptions::with_empty_disk() };
    options.daemon.omitted = vec!["--peer-ips".to_owned()];
    options.daemon.args = ["--peer-ips", "10.99.0.11"].map(str::to_owned).into();
    let platform = Platform::hosts_with_engines(options, &["valkey"]).unwrap();
    let (first, second) = (platform.cluster.host(0), platform.cluster.host(1));
    second.kill().unwrap();
    platform.cluster.start_daemons().unwrap();

    let printed = platform.bootstrap().unwrap();
    let link = printed.lines().find(|line| line.contains("/invitation#")).expect(&printed);
    second.start().unwrap();
    Report::wait_until(first, "both hosts are active", |report| report.hosts_in("active").len() == 2).unwrap();

    let arguments = [first.ip().to_string(), platform.cluster.dir().display().to_string()];
    let program = checkout::path("test/cases/projects/servers");
    let _servers = first.start_program("servers", &program, &[&arguments[0], &arguments[1]], &BTreeMap::new()).unwrap();
    story(&platform, &User::at(&platform).unwrap(), link);
}

fn run(platform: &Platform, user: &User<'_>, step: &str) {
    run_step(platform, user, "test/cases/projects/steps", step);
}

#[expect(clippy::print_stderr, reason = "shown when the test fails")]
pub(crate) fn run_step(platform: &Platform, user: &User<'_>, script: &str, step: &str) {
    let started_at = Instant::now();
    let output = user.run_step(&platform.cluster.dir(), script, step).unwrap();
    eprintln!("# {step}: {:.1?}\n{output}", started_at.elapsed());
}

#[test]
fn a_compose_file_is_applied_changed_drained_and_restored() {
    in_cluster(|platform, user, link| {
        run(platform, user, "first_apply");

        let change = || run(platform, user, "change_the_web_service");
        let (((), direct), proxied) = under_load(platform, "shop-proxy", || under_load(platform, "shop-web", change));
        for load in [direct, proxied] {
            assert!(load.succeeded > 0 && load.failed.is_empty(), "{load:?}");
        }

        for step in ["broken_change", "one_backend_is_down", "drain", "restore", "second_project", "follow_a_branch"] {
            run(platform, user, step);
        }
        run(platform, user, &format!("install_a_template '{}'", link.trim()));
    });
}

mod slow {
    use super::*;

    #[test]
    fn an_apply_finishes_although_its_controller_is_killed_at_every_step() {
        in_cluster(|platform, user, _| {
            run(platform, user, "first_apply");
            run(platform, user, "kill_the_controller_at_every_step");
        });
    }
}
