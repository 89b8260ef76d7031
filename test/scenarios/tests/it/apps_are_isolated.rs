//! The network policy of a cluster of three hosts, on which `shop` has a job each. Stories of `apps_are_kept_out`.

use flynn_harness::wait_until;
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User, server};
use serde_json::Value;

use crate::apps_are_kept_out::addresses;
use crate::users_push_code::{Repository, assert_contains};

/// Waits until a job of the app connects to all of these addresses, or to none. It tries them concurrently.
fn expect(user: &User<'_>, app: &str, targets: &[String], is_reached: bool) {
    let attempt =
        |target: &String| format!("(nc -w 3 {} -e true 2>/dev/null && echo {target}) &", target.replace(':', " "));
    let script = format!("{} wait", targets.iter().map(attempt).collect::<String>());
    wait_until(CHANGE_TIMEOUT, &format!("{app} reaches {targets:?}: {is_reached}"), || {
        let output = user.flynn(["-a", app, "run", "sh", "-c", &script]).unwrap();
        let expected = if is_reached { targets.len() } else { 0 };
        if output.status == 0 && output.text().lines().count() == expected { Ok(()) } else { Err(output.text()) }
    })
    .unwrap();
}

fn at_port(ips: impl IntoIterator<Item = impl std::fmt::Display>, port: u16) -> Vec<String> {
    ips.into_iter().map(|ip| format!("{ip}:{port}")).collect()
}

pub(crate) fn wait_until_tables(platform: &Platform, exist: bool) {
    wait_until(CHANGE_TIMEOUT, &format!("all hosts have the tables: {exist}"), || {
        let tables: Vec<_> =
            platform.cluster.hosts().map(|host| host.output(["nft", "list", "tables"]).unwrap()).collect();
        if tables.iter().all(|it| it.contains("bridge flynn_isolation") == exist) { Ok(()) } else { Err(tables) }
    })
    .unwrap();
}

pub(crate) fn apps_reach_only_what_they_are_linked_to(platform: &Platform, user: &User<'_>) {
    let shell = Repository::new(platform, user, "links");
    let bank = platform.create_app("bank").unwrap();
    let release = platform.release(&bank, &server("bank")).unwrap();
    platform.set_release(&bank, &release).unwrap();
    platform.scale(&bank, &release, "web", 3).unwrap();
    // As on a kernel without `br_netfilter`, where the table of the family `ip` sees nothing within a host.
    for host in platform.cluster.hosts() {
        host.output(["sh", "-c", "echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables || true"]).unwrap();
    }
    let of = |service: &str, port| at_port(addresses(platform, service), port);
    let hosts = |port| at_port(platform.cluster.hosts().map(|host| host.ip()), port);
    let (shops, banks, router_apis) = (of("shop-web", 8080), of("bank-web", 8080), hosts(5000));

    expect(user, "shop", &[shops.clone(), of("postgres", 5432), hosts(80), hosts(443)].concat(), true);
    let components = [
        ("postgres", 5433),
        ("postgres-api", 80),
        ("logaggregator", 80),
        ("logaggregator", 514),
        ("controller", 80),
        ("controller-scheduler", 80),
        ("blobstore", 80),
        ("gitreceive", 5000),
        ("tarreceive", 80),
    ];
    let components = components.map(|(service, port)| of(service, port)).concat();
    let ports_of_hosts = [1111, 1113, 5002].map(hosts).concat();
    expect(user, "shop", &[banks.clone(), components, ports_of_hosts, router_apis.clone()].concat(), false);
    private_networks_are_in_the_rules(platform);

    shell.run("flynn -a shop link bank; flynn cluster network allow 10.99.0.0/24");
    expect(user, "shop", &[banks.clone(), router_apis.clone()].concat(), true);
    expect(user, "bank", &[shops.clone(), hosts(1113)].concat(), false);
    shell.run("flynn -a shop unlink bank; flynn link --public shop-web; flynn cluster network disallow 10.99.0.0/24");
    expect(user, "bank", &shops, true);
    expect(user, "shop", &[banks, router_apis].concat(), false);
    shell.run("flynn unlink --public shop-web");

    platform.cluster.host(1).output(["nft", "delete table bridge flynn_isolation"]).unwrap();
    wait_until_tables(platform, true);
}

/// Reads the rules instead of sending anything to those addresses.
fn private_networks_are_in_the_rules(platform: &Platform) {
    let ruleset = platform.cluster.host(0).output(["nft", "-j", "list", "ruleset"]).unwrap();
    let ruleset: Value = serde_json::from_str(&ruleset).unwrap();
    let rules = ruleset["nftables"].as_array().unwrap().iter().map(|item| &item["rule"]);
    let last = rules.rev().find(|rule| rule["family"] == "ip" && rule["chain"] == "from_app").unwrap();
    let networks = ["169.254.0.0", "10.0.0.0", "172.16.0.0", "192.168.0.0", "100.64.0.0"];
    assert_contains(&last["expr"][0].to_string(), &networks);
    // Nothing follows, so the internet is open.
    assert_eq!(last["expr"][1]["goto"]["target"], "restricted", "{last}");
}

/// Needs an open network, and isolates it.
pub(crate) fn isolating_lists_the_connections_that_would_fail(platform: &Platform, user: &User<'_>) {
    let shell = Repository::new(platform, user, "isolate");
    let host = platform.cluster.host(1).ip();
    let targets =
        ["bank-web.discoverd 8080", "shop-web.discoverd 8080", &format!("{host} 5000"), &format!("{host} 80")];
    let script = targets.map(|target| format!("sleep 1000 | nc {target} &")).concat();
    let job = shell.run(&format!("flynn -a shop run -d sh -c '{script} wait'"));
    let output = wait_until(CHANGE_TIMEOUT, "both connections are listed", || {
        let output = shell.run("echo no | flynn cluster network isolate | tr -s ' '");
        if output.lines().filter(|line| line.starts_with("shop ")).count() == 2 { Ok(output) } else { Err(output) }
    });
    let to_host = format!("shop {host}:5000 flynn cluster network allow {host}");
    assert_contains(&output.unwrap(), &["shop bank flynn -a shop link bank", &to_host, "Aborted"]);
    assert_contains(&shell.run("flynn cluster network"), &["The network is open"]);
    shell.run(&format!("flynn cluster network isolate -y; flynn -a shop kill {job}"));
    wait_until_tables(platform, true);
}
