//! Stories of visitors who come through the guide's load balancer, or whose requests cross a link that loses packets.

use flynn_harness::wait_until;
use flynn_scenarios::{CHANGE_TIMEOUT, KEY, Platform};

use crate::users_push_code::{Repository, assert_contains};

/// More than one address has free attempts to log in.
const WRONG_PASSWORDS: usize = 32;

/// Sends a request through the load balancer, and returns the status.
fn visit(platform: &Platform, url: &str, options: &str) -> String {
    let curl = "curl --silent --insecure --max-time 30 --output /dev/null --write-out '%{http_code}'";
    platform.cluster.run_at_hub(&format!("{curl} {options} {url}; true")).unwrap()
}

fn wait_for_status(platform: &Platform, url: &str, expected: &str) {
    let check = || Some(visit(platform, url, "")).filter(|status| status != expected).map_or(Ok(()), Err);
    wait_until(CHANGE_TIMEOUT, &format!("{url} answers {expected}"), check).unwrap();
}

fn log_in(platform: &Platform, email: &str) -> String {
    let origin = format!("https://{}", Platform::domain("dashboard"));
    let options = format!(
        r#"--header 'Origin: {origin}' --header 'Connection: x-flynn-shared-address' --http1.1 \
        --header 'Content-Type: application/json' --data '{{"email": "{email}", "password": "a wrong password"}}'"#
    );
    visit(platform, &format!("{origin}/auth/login"), &options)
}

/// `app` serves `name`, and is open only to the private network afterwards.
pub(crate) fn a_load_balancer_opens_nothing_private(platform: &Platform, app: &Repository<'_>, name: &str) {
    let _balancer = platform.cluster.start_balancer().unwrap();
    let [site, status, api] = [name, "status", "controller"].map(Platform::domain);
    wait_for_status(platform, &format!("http://{site}/"), "200");

    assert_eq!(visit(platform, &format!("http://{status}/metrics"), ""), "401");
    assert_eq!(visit(platform, &format!("http://{status}/metrics"), "--header 'X-Forwarded-For: 10.99.0.11'"), "401");
    let with_key = |scheme: &str| visit(platform, &format!("{scheme}://{api}/apps"), &format!("--user :{KEY}"));
    assert_eq!(["http", "https"].map(with_key), ["403", "200"]);

    for number in 0..WRONG_PASSWORDS {
        assert_eq!(log_in(platform, &format!("person{number}@example.com")), "401");
    }
    let guesses: Vec<_> = (0..6).map(|_| log_in(platform, "victim@example.com")).collect();
    assert_eq!(guesses[4..], ["401", "429"]);

    app.run(&format!("flynn route update {site} --allow 10.0.0.0/8"));
    wait_for_status(platform, &format!("http://{site}/"), "403");
    // The cluster's own hosts are private clients, also at another host's router.
    let other = platform.cluster.host(1).ip();
    for (domain, path) in [(&site, "/"), (&status, "/metrics")] {
        app.run(&format!("curl --silent --show-error --fail --output /dev/null --header Host:{domain} {other}{path}"));
    }

    the_status_of_an_updated_cluster_names_the_setting(platform, app);
}

fn the_status_of_an_updated_cluster_names_the_setting(platform: &Platform, app: &Repository<'_>) {
    app.run("flynn -a router env unset PRIVATE_CLIENTS");

    // Each router learns of the load balancer by its next health check.
    let report = wait_until(CHANGE_TIMEOUT, "the load balancer is refused, and reported", || {
        let status = visit(platform, &format!("http://{}/metrics", Platform::domain("status")), "");
        let (_, report) = app.attempt("flynn-host status");
        if status == "401" && report.contains("load balancers") { Ok(report) } else { Err((status, report)) }
    });
    assert_contains(&report.unwrap(), &["may be load balancers: 10.99.0.1;", "env set PRIVATE_CLIENTS="]);
}

/// The app has one job, so the router of one of the first two hosts reaches it over the link.
pub(crate) fn lost_packets_fail_no_request(platform: &Platform, name: &str) {
    platform.cluster.drop_packets(3).unwrap();

    // For a request to upgrade, the router opens a new connection, as it does for a POST to a quiet app.
    let headers = format!("-H 'Host: {}' -H 'Connection: upgrade' -H 'Upgrade: none'", Platform::domain(name));
    let curl = format!(
        "curl --silent --parallel --parallel-max 8 {headers} --write-out '%{{http_code}}\\n' --output /dev/null"
    );
    let statuses = platform.cluster.run_at_hub(&format!("{curl} 'http://10.99.0.{{11,12}}/?[1-100]'"));
    platform.cluster.drop_packets(0).unwrap();

    assert_eq!(statuses.unwrap(), "200\n".repeat(200));
}
