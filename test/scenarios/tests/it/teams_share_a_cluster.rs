//! Follows a team through a real cluster, a browser and an OpenID Connect server. `test/cases/team` has the steps.

use flynn_harness::ClusterOptions;
use flynn_scenarios::{Platform, User};

use crate::documented_commands_work::prepare;

#[test]
fn a_team_works_without_the_clusters_key() {
    let platform = Platform::hosts(ClusterOptions::default()).unwrap();
    let printed = platform.bootstrap().unwrap();
    let link = printed.lines().find(|line| line.contains("/invitation#")).expect(&printed);
    let user = User::at(&platform).unwrap();
    let dir = platform.cluster.dir().join("work");
    prepare(&platform, &user, &dir);

    let script = flynn_test_support::checkout::path("test/cases/team");
    let text = std::fs::read_to_string(&script).unwrap();
    let steps: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("step_")?.split('(').next()).collect();
    assert!(!steps.is_empty());
    for step in steps {
        let line = format!("ADDRESS={} LINK='{link}' {} {step}", platform.cluster.host(0).ip(), script.display());
        let output = user.shell(&dir, &line).unwrap().output().unwrap();
        assert!(output.status.success(), "{step}:\n{}", String::from_utf8_lossy(&output.stdout));
    }
}

#[test]
fn every_endpoint_of_the_image_receiver_has_a_row() {
    for rule in flynn_docker_receive::rules() {
        let row = format!("{} images {}\n", rule.method, rule.path);
        assert!(include_str!("../../../cases/team-receivers").contains(&row), "{row}");
    }
}
