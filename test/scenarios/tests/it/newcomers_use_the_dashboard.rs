//! Drives a real browser through a newcomer's first hour. `dashboard/e2e` has the steps.

use flynn_harness::ClusterOptions;
use flynn_scenarios::{DatabaseApp, Platform, User};

const SCRIPT: &str = "dashboard/e2e/first-hour";

#[test]
fn a_newcomer_deploys_breaks_and_mends_an_app_in_the_browser() {
    let platform = Platform::hosts_with_engines(ClusterOptions::with_empty_disk(), DatabaseApp::IMAGES).unwrap();
    let printed = platform.bootstrap().unwrap();
    let link = printed.lines().find(|line| line.contains("/invitation#")).expect(&printed);

    let mut browser = User::at(&platform)
        .unwrap()
        .browser_script(flynn_test_support::checkout::path(SCRIPT).to_str().unwrap(), link)
        .unwrap();
    let output = browser.output().unwrap();

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stderr, output.stdout].concat()));
}
