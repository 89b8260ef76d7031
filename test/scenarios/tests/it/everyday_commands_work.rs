//! Runs the test scripts of `test/cases` that need no languages, side by side in one cluster.

use flynn_harness::ClusterOptions;
use flynn_scenarios::{Platform, User};

use crate::documented_commands_work::prepare;

const SCRIPTS: [&str; 4] = ["app-data", "deployments", "heroku-habits", "remote-deploys"];

/// Runs each test of a script with a timeout of its own, and returns the output of those that fail.
pub(crate) fn failures_of(platform: &Platform, user: &User<'_>, script: &str) -> Vec<String> {
    let dir = flynn_test_support::checkout::path("test/cases");
    let text = std::fs::read_to_string(dir.join(script)).unwrap();
    let names: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("test_")?.split('(').next()).collect();
    assert!(!names.is_empty(), "{script} has no tests");

    let address = platform.cluster.host(0).ip();
    let failure_of = |name| {
        let output = user.shell(&dir, &format!("ADDRESS={address} ./{script} {name}")).unwrap().output().unwrap();
        (!output.status.success()).then(|| format!("{name}:\n{}", String::from_utf8_lossy(&output.stdout)))
    };
    names.into_iter().filter_map(failure_of).collect()
}

mod slow {
    use super::*;

    #[test]
    fn users_live_with_their_apps_after_the_first_push() {
        let platform = Platform::up(ClusterOptions::default()).unwrap();
        let user = User::at(&platform).unwrap();
        prepare(&platform, &user, &platform.cluster.dir().join("work"));

        let failures = std::thread::scope(|scope| {
            let threads = SCRIPTS.each_ref().map(|script| scope.spawn(|| failures_of(&platform, &user, script)));
            threads.map(|thread| thread.join().unwrap()).concat()
        });
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }
}
