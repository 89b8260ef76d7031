//! A team promotes from a staging app that sleeps, and reviews pull requests in previews. `test/cases/pipeline/steps` has the commands.

use std::collections::BTreeMap;

use flynn_harness::ClusterOptions;
use flynn_scenarios::{DatabaseApp, Platform, User, under_load};
use flynn_test_support::{checkout, install};

use crate::projects_are_applied::run_step;

#[test]
fn a_build_is_promoted_under_load_and_pull_requests_of_a_real_gitea_get_previews() {
    let (gitea, library) = (install::gitea(), install::node_postgres());
    let platform = Platform::hosts_with_engines(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES).unwrap();
    platform.bootstrap().unwrap();

    let host = platform.cluster.host(0);
    let arguments = [host.ip().to_string(), platform.cluster.dir().display().to_string(), gitea.display().to_string()];
    let program = checkout::path("test/cases/pipeline/gitea");
    let _gitea =
        host.start_program("gitea", &program, &arguments.each_ref().map(String::as_str), &BTreeMap::new()).unwrap();

    let user = User::at(&platform).unwrap();
    let run = |step: &str| run_step(&platform, &user, "test/cases/pipeline/steps", step);
    run(&format!("first_promotion '{}'", library.display()));
    let ((), load) = under_load(&platform, "shop", || run("promote_and_roll_back"));
    assert!(load.succeeded > 0 && load.failed.is_empty(), "{load:?}");

    run("sleep_and_scale");
    for step in [
        "connect_gitea",
        "open_and_update_a_pull_request",
        "approve_a_fork",
        "restore_all_apps",
        "close_the_pull_requests",
        "preview_a_project",
        "preview_a_fork_of_a_project_and_close_both",
    ] {
        run(step);
    }
}
