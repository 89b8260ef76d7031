//! The platform's internal APIs refuse the jobs of apps, and the components that have no business there.

use std::time::Duration;

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, User, block_on, server, under_load};
use flynn_types::controller::App;
use http::Method;
use serde_json::Value;

use crate::apis_follow_their_rules::{
    ASK, components_change_only_their_own_service_and_see_only_the_keys_they_need, every_endpoint_follows_its_rule,
};
use crate::apps_are_isolated::{
    apps_reach_only_what_they_are_linked_to, isolating_lists_the_connections_that_would_fail, wait_until_tables,
};
use crate::components_are_confined::{
    a_router_cannot_respond_from_the_port_of_dns, a_router_has_none_of_its_hosts_rights,
    a_worker_has_no_password_of_the_controller,
};
use crate::keys_are_rotated::{the_certificate_is_replaced, the_key_is_replaced};

#[test]
fn three_hosts_keep_apps_out_of_the_platform_and_change_their_keys() {
    let mut platform = Platform::up(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    platform.client_delay = Duration::from_millis(100);
    let user = User::at(&platform).unwrap();
    let shop = platform.create_app("shop").unwrap();
    let release = platform.release(&shop, &server("shop")).unwrap();
    platform.set_release(&shop, &release).unwrap();
    platform.scale(&shop, &release, "web", 3).unwrap();
    platform.wait_until_converged(CHANGE_TIMEOUT).unwrap();

    a_router_has_none_of_its_hosts_rights(&platform);
    a_router_cannot_respond_from_the_port_of_dns(&platform);
    a_worker_has_no_password_of_the_controller(&platform, &user);
    apps_reach_only_what_they_are_linked_to(&platform, &user);
    // The APIs must hold without the firewall.
    user.flynn(["cluster", "network", "open"]).unwrap();
    wait_until_tables(&platform, false);
    every_endpoint_follows_its_rule(&platform, &release);
    components_change_only_their_own_service_and_see_only_the_keys_they_need(&platform);
    only_hosts_write_logs(&platform, &user, &shop);
    apps_change_only_their_own_services(&user);
    the_volumes_of_the_database_hold_no_secret(&platform, &user);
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

/// The requests are incomplete, so an admitted one gets 400.
fn apps_change_only_their_own_services(user: &User<'_>) {
    let services = ["flynn-hosts", "flynn-membership", "bank-web", "shop-web", "unclaimed"];
    let requests =
        services.map(|service| format!("ask PUT ${{ip%:*}} 1111 /services/{service}/instances/1\n")).concat();
    let roster = "ask PUT ${ip%:*} 1111 /services/flynn-hosts/meta";
    let script = format!("{ASK}\nip=${{DISCOVERD#http://}}\n{requests}{roster}");
    let output = user.flynn(["-a", "shop", "run", "sh", "-c", &script]).unwrap().text();
    let statuses: Vec<_> = output.lines().filter_map(|line| line.split_whitespace().nth(2)).collect();
    assert_eq!(statuses, ["403", "403", "403", "400", "400", "403"], "{output}");
}

fn the_volumes_of_the_database_hold_no_secret(platform: &Platform, user: &User<'_>) {
    let (name, secret) = ("VISIBLE_NAME", "a-secret-of-the-bank");
    assert_eq!(user.flynn(["-a", "bank", "env", "set", &format!("{name}={secret}")]).unwrap().status, 0);
    assert_eq!(user.flynn(["-a", "bank", "run", "sh", "-c", &format!("echo ${name}")]).unwrap().text().trim(), secret);
    let key = block_on(Node::of(platform.cluster.host(0)).discoverd().database_key()).unwrap().unwrap();
    let key_bytes: String = key.expose().as_bytes().chunks(2).map(|hex| format!("\\x{}", hex.escape_ascii())).collect();
    let controller = platform.call(Method::GET, "/apps/controller/release", Value::Null).unwrap();
    let controller_key = controller["env"]["AUTH_KEY"].as_str().unwrap();
    for host in platform.cluster.hosts() {
        // The server's own key for TLS is no secret of the controller.
        let files_with = |pattern: &str| {
            let data = format!("$(find {}/state/volumes -name pg_wal -printf '%h ')", host.dir().display());
            host.output([
                "sh",
                "-c",
                &format!("LC_ALL=C grep -rlsaP --exclude=server.key '{pattern}' {data} /dev/null || true"),
            ])
            .unwrap()
        };
        wait_until(CHANGE_TIMEOUT, "the peer has the release", || {
            Some(files_with(name)).filter(|it| !it.is_empty()).ok_or("no file")
        })
        .unwrap();
        assert_eq!(files_with(&[secret, controller_key, "PRIVATE KEY", key.expose(), &key_bytes].join("|")), "");
    }
}

fn the_state_is_for_root_alone(platform: &Platform) {
    let state = platform.cluster.host(0).dir().join("state");
    for file in ["host-state.redb", "discoverd.redb", "cluster-secret.json"] {
        let listed = platform.cluster.host(0).output(["stat", "-c", "%a", &state.join(file).display().to_string()]);
        assert_eq!(listed.unwrap().trim(), "600", "{file}");
    }
}
