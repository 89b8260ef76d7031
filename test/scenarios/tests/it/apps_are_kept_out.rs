//! The platform's internal APIs refuse the jobs of apps, and the components that have no business there.

use flynn_harness::{ClusterOptions, wait_until};
use flynn_identity::{Allow, Rule};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, User, block_on, server, under_load};
use flynn_types::controller::{App, Release};
use http::Method;
use serde_json::json;

use crate::apps_are_isolated::{
    apps_reach_only_what_they_are_linked_to, isolating_lists_the_connections_that_would_fail, wait_until_tables,
};
use crate::keys_are_rotated::{the_certificate_is_replaced, the_key_is_replaced};

/// Defines `ask METHOD IP PORT PATH`, which prints the status of the response. The pipe keeps the connection open.
const ASK: &str = r#"ask() {
    mkfifo /tmp/request; exec 3<>/tmp/request; rm /tmp/request
    printf '%s %s HTTP/1.0\r\nContent-Length: 0\r\n\r\n' $1 $4 >&3
    echo "$1 $2:$3$4 $(timeout 20 nc $2 $3 <&3 | head -n 1 | cut -d ' ' -f 2)"
}"#;

#[test]
fn three_hosts_keep_apps_out_of_the_platform_and_change_their_keys() {
    let platform = Platform::up(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    let user = User::at(&platform).unwrap();
    let shop = platform.create_app("shop").unwrap();
    let release = platform.release(&shop, &server("shop")).unwrap();
    platform.set_release(&shop, &release).unwrap();
    platform.scale(&shop, &release, "web", 3).unwrap();
    platform.wait_until_converged(CHANGE_TIMEOUT).unwrap();

    apps_reach_only_what_they_are_linked_to(&platform, &user);
    // The APIs must hold without the firewall.
    user.flynn(["cluster", "network", "open"]).unwrap();
    wait_until_tables(&platform, false);
    every_endpoint_follows_its_rule(&platform, &release);
    only_hosts_write_logs(&platform, &user, &shop);
    apps_cannot_change_the_roster_of_hosts(&user);
    the_state_is_for_root_alone(&platform);
    isolating_lists_the_connections_that_would_fail(&platform, &user);
    let ((), load) = under_load(&platform, "shop", || {
        the_certificate_is_replaced(&platform, &user);
        the_key_is_replaced(&platform, &user);
    });
    assert!(load.succeeded > 10 && load.failed.is_empty(), "{load:?}");
    platform.cluster.down().unwrap();
}

pub(crate) fn addresses(platform: &Platform, service: &str) -> Vec<String> {
    let instances = block_on(Node::of(platform.cluster.host(0)).discoverd().instances(service)).unwrap();
    assert!(instances.len() > 1, "{service} runs on the caller's host and on another");
    instances.iter().map(|instance| instance.host_port().unwrap().0.to_owned()).collect()
}

/// Returns the arguments of `ask` for every endpoint of every instance, and who may call it.
fn endpoints(platform: &Platform) -> Vec<(String, Rule)> {
    let apis = [
        ("postgres-api", 80, flynn_postgres::provider::rules()),
        ("postgres", 5433, flynn_sirenia::api::rules::<flynn_postgres::WalPosition>()),
        ("logaggregator", 80, flynn_logaggregator::rules()),
        ("controller-scheduler", 80, flynn_scheduler::driver::rules()),
    ];
    let mut endpoints = Vec::new();
    for (service, port, rules) in apis {
        for ip in addresses(platform, service) {
            let request = |rule: &Rule| format!("{} {ip} {port} {}", rule.method, rule.path.replace(['{', '}'], ""));
            endpoints.extend(rules.iter().map(|rule| (request(rule), rule.clone())));
        }
    }
    endpoints
}

/// Checks that exactly the endpoints for anyone answer, or all of them if the caller `is_admitted`. Such a caller only
/// reads; the scenarios of deployments and databases cover the rest.
fn check(endpoints: &[(String, Rule)], caller: &str, is_admitted: bool, run: impl Fn(&str) -> String) {
    let asked: Vec<_> = endpoints.iter().filter(|(_, rule)| !is_admitted || rule.method == Method::GET).collect();
    let script: Vec<_> = asked.iter().map(|(request, _)| format!("ask {request}")).collect();
    let output = run(&format!("{ASK}\n{}", script.join("\n")));
    let lines: Vec<_> = output.lines().filter(|line| line.contains(':')).collect();
    assert_eq!(lines.len(), asked.len(), "{caller}: {output}");
    for (line, (_, rule)) in lines.into_iter().zip(asked) {
        let expected = if is_admitted || rule.allow == Allow::Anyone { " 200" } else { " 403" };
        assert!(line.trim_end().ends_with(expected), "{caller} should get{expected}: {line}");
    }
}

fn every_endpoint_follows_its_rule(platform: &Platform, release: &Release) {
    let endpoints = endpoints(platform);
    let tools = json!({"name": "tools", "meta": {"flynn-system-app": "true"}});
    platform.call(Method::POST, "/apps", tools).unwrap();
    // A one-off job of the controller's app is neither its web process nor its worker.
    for (app, is_admitted) in [("shop", false), ("gitreceive", false), ("controller", false), ("tools", true)] {
        check(&endpoints, app, is_admitted, |script| {
            platform.run_in_terminal(app, release, &["/bin/sh", "-c", script], 24, 80).unwrap().read_to_end().unwrap()
        });
    }
    check(&endpoints, "a host", true, |script| {
        platform
            .cluster
            .host(1)
            .output(["busybox", "sh", "-c", &script.replace("/tmp/request", "/run/request")])
            .unwrap()
    });
}

fn only_hosts_write_logs(platform: &Platform, user: &User<'_>, shop: &App) {
    let send = |text: &str| {
        let line = format!("<14>1 2027-01-01T00:00:00Z elsewhere {} web.1 ID1 [flynn seq=\"1\"] {text}", shop.id);
        let send_to = |ip: String| format!("printf '%s' '{} {line}' | timeout 5 nc {ip} 514; ", line.len());
        addresses(platform, "logaggregator").into_iter().map(send_to).collect::<String>() + "true"
    };
    assert_eq!(user.flynn(["-a", "shop", "run", "sh", "-c", &send("from a job")]).unwrap().status, 0);
    platform.cluster.host(0).output(["busybox", "sh", "-c", &send("from a host")]).unwrap();
    let log = wait_until(CHANGE_TIMEOUT, "the host's line is in the log", || {
        let log = platform.buffered_log(shop).unwrap();
        if log.contains("from a host") { Ok(log) } else { Err(log) }
    });
    assert!(!log.unwrap().contains("from a job"));
}

fn apps_cannot_change_the_roster_of_hosts(user: &User<'_>) {
    let script = format!("{ASK}\nip=${{DISCOVERD#http://}}; ask PUT ${{ip%:*}} 1111 /services/flynn-hosts/meta");
    let output = user.flynn(["-a", "shop", "run", "sh", "-c", &script]).unwrap();
    assert!(output.text().trim_end().ends_with(" 403"), "{output:?}");
}

fn the_state_is_for_root_alone(platform: &Platform) {
    let state = platform.cluster.host(0).dir().join("state");
    for file in ["host-state.redb", "discoverd.redb"] {
        let listed = platform.cluster.host(0).output(["stat", "-c", "%a", &state.join(file).display().to_string()]);
        assert_eq!(listed.unwrap().trim(), "600", "{file}");
    }
}
