//! An operator replaces the cluster's secret and the database's password. No secret ever reaches a log.

use std::collections::BTreeSet;
use std::time::Duration;

use flynn_harness::{ClusterOptions, Host, wait_until};
use flynn_membership::api::{NEXT_SECRET_PATH, SECRET_PATH};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, Report, User, block_on, registers, under_load};
use flynn_types::discoverd::MEMBERSHIP_SERVICE;
use http::Method;
use serde_json::{Value, json};

use crate::operators_make_mistakes::follow_advice;
use crate::users_push_code::{Repository, assert_contains};

fn secret_of(host: Host<'_>) -> String {
    serde_json::from_slice(&std::fs::read(host.dir().join("state/cluster-secret.json")).unwrap()).unwrap()
}

/// Writes from inside the host's network, because a host that does not lead redirects to the leader's address.
fn write_document(host: Host<'_>, service: &str, value: &Value) {
    let client = registers::client_on(host, &[host]).with_retry_timeout(CHANGE_TIMEOUT);
    host.in_network(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(client.document::<Value>(service).update(|_| Some(value.clone()))).unwrap();
    })
    .unwrap();
}

/// Each deployment changes the upstream of standbys, as a drain does.
fn the_database_gets_a_new_password(shop: &Repository<'_>, host: Host<'_>) {
    let old = shop.run("flynn -a postgres env get PGPASSWORD");
    shop.run("flynn cluster rotate-database-password");

    Report::wait_until_replicated(host).unwrap();
    let refusal =
        shop.refused(&format!("echo {} | flynn -a postgres run sh -c 'PGPASSWORD=$(cat) psql -l'", old.trim()));
    assert_contains(&refusal, &["password authentication failed"]);
    shop.run("flynn -a postgres pg psql -- -l; flynn create --remote '' other; flynn -a other resource add postgres");
}

fn no_rotation_begins_during_an_update(shop: &Repository<'_>, host: Host<'_>) {
    let update = flynn_update::Update::to("v20270101.0".parse().unwrap());
    write_document(host, flynn_cluster_client::UPDATE_SERVICE, &json!({"update": update}));
    assert_contains(&shop.refused("flynn-host rotate-secret"), &["nothing was changed", "v20270101.0"]);
    write_document(host, flynn_cluster_client::UPDATE_SERVICE, &json!({}));
}

/// Sends the requests of two commands that are killed: the first after one host has switched, the second much sooner.
fn hosts_follow_one_that_has_switched(platform: &Platform) {
    let put = |host: Host<'_>, path: &str, body: &Value| -> Value {
        block_on(flynn_http::Client::new(&host.url(1113).unwrap()).send_json(Method::PUT, path, body)).unwrap()
    };
    let mut next = Value::Null;
    for host in platform.cluster.hosts() {
        next = put(host, NEXT_SECRET_PATH, &next);
    }
    let id = serde_json::from_value::<flynn_membership::NextSecret>(next.clone()).unwrap().id();
    put(platform.cluster.host(2), SECRET_PATH, &json!(id));

    let followed =
        || platform.cluster.hosts().all(|host| next["secret"] == secret_of(host)).then_some(()).ok_or("not yet");
    wait_until(CHANGE_TIMEOUT, "all hosts have the next secret", followed).unwrap();
    Report::wait_until_replicated(platform.cluster.host(0)).unwrap();
    put(platform.cluster.host(1), NEXT_SECRET_PATH, &Value::Null);
}

fn a_wide_network_is_locked_out(shop: &Repository<'_>, host: Host<'_>) {
    write_document(host, MEMBERSHIP_SERVICE, &json!({"has_secret": true, "join_networks": ["192.168.128.0/17"]}));
    let output = follow_advice(shop, host, "every machine in 192.168.128.0/17 may join");
    assert_contains(
        &output,
        &["finishing an interrupted rotation", "The cluster has a new secret", "flynn cluster rotate-key"],
    );

    let key_ids = "SELECT DISTINCT split_part(value, ':', 3) FROM releases, jsonb_each_text(env) WHERE value LIKE 'flynn:encrypted:%'";
    let stored = shop.run(&format!("flynn -a controller pg psql -- -Atc \"{key_ids}\""));
    assert_contains(
        &shop.run("curl -sS http://127.0.0.1:1113/host/secret"),
        &[&format!(r#""current":"{}""#, stored.trim())],
    );
}

/// Returns the token with which the host has rejoined.
fn a_host_misses_the_rotation(platform: &Platform, shop: &Repository<'_>) -> String {
    let (host, absent) = (platform.cluster.host(0), platform.cluster.host(2));
    let new_token = || host.output(["flynn-host", "join-token"]).unwrap().trim().to_owned();
    absent.output(["flynn-host", "init", "--join-token", &new_token()]).unwrap();
    absent.kill().unwrap();
    wait_until(CHANGE_TIMEOUT, "the command names the absent host", || {
        let (_, output) = shop.attempt("flynn-host rotate-secret </dev/null");
        if output.contains("These hosts are down: host3") { Ok(()) } else { Err(output) }
    })
    .unwrap();
    shop.run("flynn-host rotate-secret --yes");

    // Neither the old secret nor a token that was made from it lets the host in.
    absent.start().unwrap();
    assert!(absent.output(["curl", "-sf", "-m", "3", &format!("http://{}:1113/host/status", host.ip())]).is_err());
    assert_ne!(secret_of(absent), secret_of(host));

    let token = new_token();
    absent.output(["flynn-host", "init", "--join-token", &token]).unwrap();
    absent.restart_daemon().unwrap();
    Report::wait_until_replicated(host).unwrap();
    assert_eq!(secret_of(absent), secret_of(host));
    token
}

fn no_log_has_a_secret(platform: &Platform, mut secrets: BTreeSet<String>) {
    let keys = block_on(Node::of(platform.cluster.host(0)).discoverd().database_keys()).unwrap();
    secrets.extend(keys.iter().map(|key| key.expose().clone()));
    for release in platform.call(Method::GET, "/releases", Value::Null).unwrap().as_array().unwrap() {
        let variables = release["env"].as_object().into_iter().flatten();
        for (_, value) in variables.filter(|(name, _)| name.ends_with("KEY") || name.ends_with("PASSWORD")) {
            // Of a private key, any line is too much.
            secrets.extend(value.as_str().unwrap().lines().filter(|line| line.len() >= 16).map(str::to_owned));
        }
    }
    assert!(secrets.len() > 15, "{secrets:?}");

    let mut logs = String::new();
    for host in platform.cluster.hosts() {
        for file in std::fs::read_dir(host.dir().join("log")).unwrap() {
            logs += &String::from_utf8_lossy(&std::fs::read(file.unwrap().path()).unwrap_or_default());
        }
    }
    assert!(logs.contains("primary_conninfo"), "the logs of the database are among these files");
    let leaks: Vec<_> = logs.lines().filter(|line| secrets.iter().any(|secret| line.contains(secret))).collect();
    assert_eq!(leaks, [""; 0]);
}

mod slow {
    use super::*;

    #[test]
    fn secrets_change_while_an_app_keeps_answering_and_none_is_logged() {
        let mut platform = Platform::up(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
        platform.client_delay = Duration::from_millis(100);
        let host = platform.cluster.host(0);
        let user = User::at(&platform).unwrap();
        let shop = Repository::new(&platform, &user, "shop");
        shop.commit("index.html", "shop");
        shop.run("flynn create shop; flynn resource add postgres; flynn env set SHOP_KEY=the-key-of-the-shop; git push flynn main");
        shop.run("flynn scale web=3; flynn pg limit connections=77; flynn cluster backup --file ../before.tar");
        Report::wait_until_replicated(host).unwrap();
        let mut secrets = BTreeSet::from([secret_of(host)]);

        let ((), load) = under_load(&platform, "shop", || {
            the_database_gets_a_new_password(&shop, host);
            no_rotation_begins_during_an_update(&shop, host);
            hosts_follow_one_that_has_switched(&platform);
            a_wide_network_is_locked_out(&shop, host);
        });
        assert!(load.failed.is_empty(), "{:?}", load.failed);
        assert!(secrets.insert(secret_of(host)));

        secrets.insert(a_host_misses_the_rotation(&platform, &shop));
        shop.run(
            "flynn pg limit connections=5; flynn env unset SHOP_KEY; flynn cluster restore -y --file ../before.tar",
        );
        assert_eq!(shop.run("flynn env get SHOP_KEY").trim(), "the-key-of-the-shop");
        assert_contains(&shop.run("flynn pg info"), &["of 77"]);
        shop.run("flynn cluster backup --file ../after.tar; flynn cluster restore -y --file ../after.tar");

        secrets.insert(secret_of(host));
        no_log_has_a_secret(&platform, secrets);
        platform.cluster.down().unwrap();
    }
}
