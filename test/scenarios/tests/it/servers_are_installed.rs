//! An operator installs Flynn on a fresh server, updates it step by step, and removes it.

use std::time::Duration;

use flynn_documents::blocks;
use flynn_harness::wait_until;
use flynn_scenarios::{CHANGE_TIMEOUT, Servers, User, under_load};
use flynn_types::image::Artifact;
use http::Method;
use serde_json::Value;

use crate::users_push_code::{Repository, assert_contains};

pub(crate) const FIRST: &str = "v20270101.0";
pub(crate) const SECOND: &str = "v20270201.0";

const PRODUCTION_PAGE: &str = include_str!("../../../../docs/operations/production.md");
/// Lists everything that an installation could leave behind.
const TRACES: &str = "find / -xdev -path /tmp -prune -o \\( ! -type d -o -name '*flynn*' \\) -print | sort; \
                      nft list ruleset; ip -brief link; cut -d ' ' -f 5 /proc/self/mountinfo";

#[test]
fn an_operator_installs_updates_pins_and_removes_flynn() {
    let mut servers = Servers::boot(1).unwrap();
    servers.platform.client_delay = Duration::from_millis(100);
    let (platform, host) = (&servers.platform, servers.platform.cluster.host(0));
    let run = |line: &str| servers.run(0, line).unwrap();
    let refused = |line: &str| servers.refused(0, line).unwrap();
    let installer = format!("{FIRST}/install-flynn");
    let bundle = format!("{FIRST}/flynn-{FIRST}.tar");
    servers.release(FIRST).unwrap();
    run(&format!("! command -v cc cargo; cd {FIRST}; sha256sum --check SHA256SUMS"));
    let fresh = run(TRACES);

    run(&format!("sed 's/Restart database/Restore database/' {bundle} >changed.tar"));
    assert_contains(&refused(&format!("{installer} --tarball changed.tar")), &["wrong checksum"]);
    assert_eq!(run(TRACES), fresh);

    run("mkdir /var/lib/flynn; mount -t tmpfs -o size=100m full /var/lib/flynn");
    assert_contains(&refused(&format!("{installer} --tarball {bundle} --skip-checks")), &["No space left"]);
    run("test ! -e /usr/local/bin/flynn-host; umount /var/lib/flynn");

    assert_contains(&servers.install(0, FIRST).unwrap(), &["This server can run Flynn", "flynn-host bootstrap"]);
    assert_eq!(run("env -i PATH=/usr/bin:/bin flynn version").trim(), FIRST);
    servers.bootstrap().unwrap();
    let user = User::at(platform).unwrap();
    let app = Repository::new(platform, &user, "shop");
    let deploy = |content: &str| {
        app.commit("index.html", content);
        app.run("git push flynn main");
        platform.wait_for_response("shop", content, CHANGE_TIMEOUT).unwrap();
    };
    app.run("flynn create shop; flynn resource add postgres; flynn pg psql -- -c 'CREATE TABLE orders AS SELECT 4711'");
    deploy("first");

    // A second run repairs.
    run(
        "rm /usr/local/bin/flynn /etc/systemd/system/flynn-host.service; truncate -s 9 /var/lib/flynn/releases/v*/flynn",
    );
    run(&format!("{installer} --tarball {bundle}; flynn version; test -s /etc/systemd/system/flynn-host.service"));

    servers.release(SECOND).unwrap();
    let text: String = blocks(PRODUCTION_PAGE).into_iter().map(|block| block.text).collect();
    let downloads: Vec<_> = text.lines().filter(|line| line.starts_with("flynn-host download")).collect();
    let [download, pin] = downloads[..] else { panic!("{downloads:?}") };
    assert_contains(&run(pin), &["download complete", &format!("pinned to {FIRST}")]);
    assert_contains(&run("flynn-host update"), &[FIRST]);
    assert_contains(&run(download), &[&format!("{FIRST} is installed")]);
    assert_contains(&refused(&format!("flynn-host update --tarball {SECOND}/flynn-{SECOND}.tar")), &["pinned"]);
    assert_contains(&refused(&format!("flynn-host download --tarball {bundle}")), &["is older than"]);

    let ((), load) = under_load(platform, "shop", || {
        assert_contains(&run(&format!("{download} --version latest")), &[&format!("{SECOND} is installed")]);
        host.stop_daemon().unwrap();
        host.start_daemon().unwrap();
        assert_eq!(servers.wait_for_one_version().unwrap(), SECOND);
    });
    assert!(load.failed.is_empty(), "{:?}", load.failed);
    assert_contains(&app.run("flynn pg psql -- -c 'TABLE orders'"), &["4711"]);
    assert_contains(&app.run("flynn -a flynn-postgres-17 run flynn-system --version"), &[&SECOND[1..]]);
    deploy("second");
    assert_contains(&refused(&format!("flynn-host update --version {FIRST}")), &["may be unable to read"]);

    let updated =
        run(&format!("export HOME=$PWD; cp {FIRST}/flynn-linux-x86_64 client; ./client update; ./client version"));
    assert_eq!(updated, format!("Updated from {FIRST} to {SECOND}\n{SECOND}\n"));

    old_releases_are_deleted(&servers, &app);

    let question = refused(&format!("{installer} --remove"));
    assert_contains(&question, &["postgres of the app shop", "/var/lib/flynn/volumes/", "nothing was removed"]);
    platform.wait_for_response("shop", "second", CHANGE_TIMEOUT).unwrap();
    run(&format!("echo yes | {installer} --remove"));
    assert_eq!(run(TRACES), fresh);
    assert_eq!(
        run("cat /proc/[0-9]*/comm | grep -E 'flynn-(host|init|system)|containerinit|postgres|nginx' || true"),
        ""
    );
    servers.platform.cluster.down().unwrap();
}

/// The app's first push was built on the stack of the first release.
fn old_releases_are_deleted(servers: &Servers, app: &Repository<'_>) {
    let third = "v20270301.0";
    servers.release(third).unwrap();
    servers.run(0, &format!("flynn-host update --tarball {third}/flynn-{third}.tar")).unwrap();

    let pruned = wait_until(CHANGE_TIMEOUT, "the first release is deleted", || {
        let files = servers.run(0, "find /var/lib/flynn/releases").unwrap();
        if files.contains(FIRST) { Err(files) } else { Ok(files) }
    });
    assert_contains(&pruned.unwrap(), &[&format!("{SECOND}/flynn-host"), &format!("{third}/flynn-host")]);

    let releases = servers.platform.call(Method::GET, "/apps/shop/releases", Value::Null).unwrap();
    for id in releases.as_array().unwrap().iter().filter_map(|release| release["artifacts"][0].as_str()) {
        let stack = servers.platform.call(Method::GET, &format!("/artifacts/{id}"), Value::Null).unwrap();
        for layer in serde_json::from_value::<Artifact>(stack).unwrap().mountspecs() {
            servers.run(0, &format!("test -e {}", layer.url.trim_start_matches("file://"))).unwrap();
        }
    }
    assert_contains(&app.run("flynn-host status"), &["Release signed until: 20"]);
}

/// A story of `one_command_makes_a_cluster`. The first server runs Flynn, and the second does not.
pub(crate) fn an_installed_host_refuses_strangers_until_they_are_allowed(servers: &Servers) {
    let (host, neighbour) = (servers.platform.cluster.host(0), servers.platform.cluster.host(1));
    // An address for documentation, which exists only in the neighbour's network namespace.
    let public = "203.0.113.7";
    servers.run(1, &format!("ip address add {public}/32 dev lo")).unwrap();
    servers.run(0, &format!("ip route add {public} via {}", neighbour.ip())).unwrap();
    let reaches = |source: &str| {
        ["1111/ping", "1113/host/status"].map(|path| {
            let line = format!("curl --silent --fail --max-time 5 --interface {source} http://{}:{path}", host.ip());
            servers.command(1, &line).unwrap().output().unwrap().status.success()
        })
    };
    let wait_for = |expected: bool| {
        let check = || Some(reaches(public)).filter(|seen| *seen == [expected; 2]).ok_or("not yet");
        wait_until(CHANGE_TIMEOUT, "the firewall follows", check).unwrap();
    };
    assert_eq!(reaches(public), [false; 2]);
    assert_contains(&servers.run(0, "flynn-host allow 203.0.113.0/24").unwrap(), &["203.0.113.0/24"]);
    wait_for(true);
    servers.run(0, "flynn-host allow --remove 203.0.113.0/24").unwrap();
    wait_for(false);
    servers.run(0, "nft flush ruleset").unwrap();
    wait_for(false);
    servers.run(1, &format!("ip address delete {public}/32 dev lo")).unwrap();
}
