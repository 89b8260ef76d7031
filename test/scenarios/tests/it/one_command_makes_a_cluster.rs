//! One command takes a fresh server to its dashboard, without any DNS. The rest of the operator's work happens in a real browser,
//! whose steps are in `dashboard/e2e/new-cluster.ts`.

use std::process::Command;

use flynn_harness::wait_until;
use flynn_pebble::{Options, Pebble, Program};
use flynn_scenarios::{CHANGE_TIMEOUT, KEY, Platform, Report, Servers, forward_port};
use flynn_test_buckets::{Bucket, CloudProvider};
use http::Method;
use serde_json::{Value, json};

use crate::servers_are_installed::{FIRST, SECOND, an_installed_host_refuses_strangers_until_they_are_allowed};
use crate::users_push_code::assert_contains;

const BROWSER_SCRIPT: &str = "dashboard/e2e/new-cluster";
/// Where Pebble looks for the challenges by HTTP.
const CHALLENGE_PORT: u16 = 8080;

/// Runs a command line in the repository of the first server's user.
fn as_user(servers: &Servers, line: &str) -> String {
    servers.run(0, &format!("mkdir -p user/shop; export HOME=$PWD/user; cd user/shop; {line}")).unwrap()
}

/// Pushes a new page, and waits until each of these names serves it.
fn push(servers: &Servers, page: &str, names: &[&str]) {
    as_user(servers, &format!("echo {page} >index.html; git add -A; git commit -qm {page}; git push flynn main"));

    let ip = servers.platform.cluster.host(0).ip();
    for name in names {
        let served = wait_until(CHANGE_TIMEOUT, name, || {
            let body = as_user(servers, &format!("curl --silent --header 'Host: {name}' http://{ip}/"));
            if body.trim() == page { Ok(()) } else { Err(body) }
        });
        served.unwrap();
    }
}

/// Starts a certificate authority in the first server's network. It validates at loopback, and the router listens elsewhere.
fn start_authority(servers: &Servers) -> (Pebble, Program) {
    let host = servers.platform.cluster.host(0);
    let (dist, ip) = (servers.dist(), host.ip());
    let started = host.in_network(|| {
        let pebble = Pebble::start(Options::new(CHALLENGE_PORT, 443));
        std::fs::write(dist.join("issuer.pem"), pebble.issuer_root()).unwrap();
        std::fs::copy(pebble.server_root(), dist.join("authority.pem")).unwrap();

        let addresses = [format!("TCP-LISTEN:{CHALLENGE_PORT},bind=127.0.0.1,fork"), format!("TCP:{ip}:80")];
        (pebble, Program(Command::new("socat").args(addresses).spawn().unwrap()))
    });
    started.unwrap()
}

fn go_through_the_checklist(servers: &Servers, link: &str, pebble: &Pebble, bucket: &Bucket, credentials: &[String]) {
    let mut browser = Command::new(flynn_test_support::checkout::path(BROWSER_SCRIPT));
    browser.arg(link).env("UPDATE", "yes");
    browser.env("ACME_DIRECTORY", pebble.directory().replace("localhost", "127.0.0.1"));
    browser.env("BACKUP_URL", format!("s3://{}/cluster", bucket.name));
    browser.envs(credentials.iter().filter_map(|assignment| assignment.split_once('=')));
    browser.env("KEY_FILE", servers.dist().join("backup-key.txt")).env("JOIN_FILE", servers.dist().join("join.txt"));
    servers.browse(&mut browser).unwrap();
}

fn a_second_server_joins_with_the_clusters_command(servers: &Servers) {
    let from_browser = std::fs::read_to_string(servers.dist().join("join.txt")).unwrap();
    assert_contains(&from_browser, &[&format!("flynn-{FIRST}.tar"), "--join-token"]);

    // Now that the cluster is updated, the command names the new bundle.
    let join = servers.platform.call(Method::POST, "/cluster/join-command", Value::Null).unwrap();
    let command = join["command"].as_str().unwrap().trim_start_matches("sudo ");
    assert_contains(&servers.run(1, &format!("cd {SECOND}; {command}")).unwrap(), &["has joined", "host1", "host2"]);
}

#[test]
fn a_server_without_a_domain_gets_an_app_and_then_a_domain_certificates_backups_and_an_update_in_the_browser() {
    let servers = Servers::boot(2).unwrap();
    servers.release(FIRST).unwrap();
    for (index, host) in servers.platform.cluster.hosts().enumerate() {
        // The hosts share the machine's cgroups, and have no default route from which to take their address.
        let config = json!({ "args": ["--external-ip", host.ip().to_string(), "--cgroup-root", host.cgroup()] });
        servers.run(index, &format!("mkdir -p /etc/flynn; echo '{config}' >/etc/flynn/host.json")).unwrap();
    }
    let (pebble, _relay) = start_authority(&servers);
    let ip = servers.platform.cluster.host(0).ip();

    let install = format!("bash -s -- --tarball {FIRST}/flynn-{FIRST}.tar --bootstrap <{FIRST}/install-flynn");
    let printed = servers.run(0, &format!("CONTROLLER_KEY={KEY} ACME_CA=$(cat authority.pem) {install}")).unwrap();
    let link = printed.lines().last().unwrap().trim();
    assert!(link.starts_with(&format!("https://{ip}/invitation#")), "{printed}");
    assert_contains(&servers.run(0, &install).unwrap(), &["belongs to a cluster already"]);
    assert!(!servers.run(0, "flynn-host status").unwrap().contains("flynn cluster backup"));

    let add_command = printed.lines().find(|line| line.starts_with("flynn cluster add")).unwrap();
    assert_eq!(servers.run(0, "flynn-host cli-add-command").unwrap().trim(), add_command);
    as_user(&servers, "git init -qb main; git config user.name P; git config user.email p@localhost");
    as_user(&servers, &format!("{add_command}; flynn create shop; flynn deployment min-uptime 0"));
    let first_name = format!("shop.{}.sslip.io", ip.to_string().replace('.', "-"));
    push(&servers, "first", &[&first_name]);
    assert_contains(&as_user(&servers, &format!("! flynn route add http {ip}/shop")), &["people log in"]);
    an_installed_host_refuses_strangers_until_they_are_allowed(&servers);

    servers.release(SECOND).unwrap();
    let bucket = Bucket::create(CloudProvider::S3, "checklist");
    let ((id, secret), endpoint) =
        (bucket.keys(), forward_port(&servers.platform.cluster.host(0), 9900, bucket.port()));
    let credentials = [
        format!("AWS_ACCESS_KEY_ID={id}"),
        format!("AWS_SECRET_ACCESS_KEY={secret}"),
        format!("S3_ENDPOINT=http://{endpoint}"),
    ];
    go_through_the_checklist(&servers, link, &pebble, &bucket, &credentials);

    // The server shares the disk of this machine, whose filling is no result of the test.
    let has_no_problem = |report: &Report| {
        report.healthy && report.warnings.iter().all(|warning| warning.problem.starts_with("the disk of"))
    };
    Report::wait_until(servers.platform.cluster.host(0), "the status has no warning", has_no_problem).unwrap();
    assert_contains(&servers.run(0, "flynn-host status").unwrap(), &[SECOND]);

    // The client, its pin and the repository's remote are still those of the first domain.
    let name = Platform::domain("shop");
    push(&servers, "second", &[&first_name, &name]);
    let trusting = format!("curl --silent --show-error --cacert issuer.pem --connect-to ::{ip}: https://{name}/");
    assert_eq!(
        wait_until(CHANGE_TIMEOUT, "the app has a certificate", || servers.run(0, &trusting)).unwrap(),
        "second\n"
    );

    // The cluster refuses any other key for the destination that it uses.
    let configure =
        format!("flynn backup configure --destination s3://{}/cluster --key-file ../../backup-key.txt", bucket.name);
    as_user(
        &servers,
        &format!("test -s ../../backup-key.txt; export {}; {configure}; flynn backup run", credentials.join(" ")),
    );
    assert!(bucket.objects() > 0);

    a_second_server_joins_with_the_clusters_command(&servers);
    servers.platform.cluster.down().unwrap();
}
