//! Two of three hosts are gone for good, or the peers of one database server are.

use flynn_harness::{ClusterOptions, Daemon, Host, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, DatabaseApp, Platform, Report, User, busybox, server};
use flynn_types::discoverd::Instance;
use http::Method;
use serde_json::{Value, json};

use crate::hosts_come_and_go::wait_until_retired;
use crate::users_push_code::{Repository, assert_contains};

const POSTGRES: &str = "flynn-postgres-17";
const COUNT_ORDERS: &str = "flynn pg psql -- -Atc 'SELECT count(*) FROM orders'";
const LIST_INSTANCES: &str = "for engine in POSTGRES MYSQL REDIS; do flynn env get FLYNN_$engine; done";
/// Two are enough, unless a primary that restarts quickly keeps its role.
const MAX_FAILOVERS: usize = 10;

/// The survivor's role in a database server. In the order of replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Primary,
    Sync,
    Async,
}

impl Role {
    /// Returns the survivor's role in MySQL's instance. In all other servers, it has `self`.
    fn in_mysql(self) -> Self {
        match self {
            Self::Primary => Self::Sync,
            Self::Sync => Self::Async,
            Self::Async => Self::Primary,
        }
    }
}

fn three_of_five_hosts(disk_bytes: Option<u64>) -> Platform {
    let args = vec!["--peer-ips".to_owned(), "10.99.0.11,10.99.0.12,10.99.0.13".to_owned()];
    let daemon = Daemon { args, omitted: vec!["--peer-ips".to_owned()], ..Daemon::default() };
    let options = ClusterOptions { hosts: 5, daemon, disk_bytes, start_daemons: false, ..ClusterOptions::default() };
    let platform = Platform::hosts_with_engines(options, DatabaseApp::IMAGES).unwrap();
    platform.cluster.hosts().skip(3).for_each(|host| host.kill().unwrap());
    platform.cluster.start_daemons().unwrap();
    platform.bootstrap().unwrap();
    platform
}

/// Starts an app that has a volume on each host.
fn start_diary(platform: &Platform) {
    let app = platform.create_app("diary").unwrap();
    let mut web = Platform::web(&app, &server("diary"));
    web["volumes"] = json!([{"path": "/data"}]);
    let release = platform.release_of(&app, busybox(), web).unwrap();
    platform.set_release(&app, &release).unwrap();
    platform.scale(&app, &release, "web", 3).unwrap();
}

fn wait_until_instances_are_replicated(platform: &Platform, shop: &Repository<'_>) {
    for name in shop.run(LIST_INSTANCES).lines() {
        wait_until(CHANGE_TIMEOUT, name, || platform.check_instance(name)).unwrap();
    }
}

/// Returns the primary, the sync and the async of an instance, once they are healthy.
fn wait_for_three_peers(platform: &Platform, instance: &str) -> Vec<Instance> {
    let peers = wait_until(CHANGE_TIMEOUT, instance, || {
        let state = platform.instance(instance)?;
        let peers: Vec<_> = state.primary.into_iter().chain(state.sync).chain(state.asyncs).collect();
        for peer in &peers {
            let (ip, port) = peer.host_port().unwrap();
            let url = format!("http://{ip}:{}/.well-known/status", port + 1);
            let host = platform.cluster.host(platform.host_of(peer));
            host.output(["curl", "-fsS", "--max-time", "2", &url]).map_err(|err| format!("{err:#}"))?;
        }
        if peers.len() == 3 { Ok(peers) } else { Err(format!("{peers:?}")) }
    });
    peers.unwrap()
}

/// Stops the primary of an instance until the survivor's peer has this role. Each failover moves the other peers up by one.
fn give_role(platform: &Platform, shop: &Repository<'_>, instance: &str, survivor: Host<'_>, role: Role) {
    for _ in 0..MAX_FAILOVERS {
        let peers = wait_for_three_peers(platform, instance);
        if platform.cluster.host(platform.host_of(&peers[role as usize])).id() == survivor.id() {
            return;
        }
        shop.run(&format!("flynn-host stop {}", peers[0].meta["FLYNN_JOB_ID"]));
    }
    panic!("the peer of {instance} on {} does not become the {role:?}", survivor.id());
}

fn lose_all_but(role: Role) {
    let platform = three_of_five_hosts(None);
    let cluster = &platform.cluster;
    let peers = Report::wait_until_replicated(cluster.host(0)).unwrap().peers;
    let survivor = cluster.host_named(&peers[role as usize].host).unwrap();
    let lost: Vec<_> = cluster.hosts().take(3).filter(|host| host.id() != survivor.id()).collect();
    platform.use_router_of(cluster.hosts().position(|host| host.id() == survivor.id()).unwrap());

    let user = User::on(&platform, survivor).unwrap();
    let shop = Repository::new(&platform, &user, "shop");
    shop.commit("index.html", "before");
    shop.run("flynn create shop; flynn resource add postgres; git push flynn main");
    shop.run("flynn pg psql -- -c 'CREATE TABLE orders AS SELECT generate_series(1, 1000) n'");
    shop.run(
        "flynn resource add redis; flynn redis redis-cli SET n 7
        flynn resource add mysql; flynn mysql console -- -e 'CREATE TABLE t AS SELECT 8 n'",
    );
    for instance in shop.run(LIST_INSTANCES).lines() {
        let role = if instance.contains("mariadb") { role.in_mysql() } else { role };
        give_role(&platform, &shop, instance, survivor, role);
    }
    start_diary(&platform);
    leave_the_code_to_the_other_hosts(&shop, survivor);
    assert_contains(&shop.refused("flynn-host recover --yes"), &["nothing was changed", "still has a majority"]);

    lost.iter().for_each(|host| host.kill().unwrap());
    recover(&shop, survivor, role);

    assert_eq!(shop.run(COUNT_ORDERS).trim(), "1000");
    shop.run("flynn redis redis-cli INCR n; flynn mysql console -- -e 'UPDATE t SET n = n + 1'");
    shop.run("flynn pg psql -- -c 'INSERT INTO orders VALUES (1001)'; flynn cluster backup --file ../backup.tar");
    shop.commit("index.html", "after");
    shop.run("git push flynn main");
    platform.wait_for_response("shop", "after", CHANGE_TIMEOUT).unwrap();

    cluster.hosts().skip(3).for_each(|host| host.start().unwrap());
    shop.run(Report::wait_for_warning(survivor, "has a single peer").unwrap().command());
    Report::wait_until_replicated(survivor).unwrap();
    Report::wait_until_warning_is_gone(survivor, "has a single peer").unwrap();
    wait_until_instances_are_replicated(&platform, &shop);
    assert_eq!(shop.run("flynn redis redis-cli GET n; flynn mysql console -- -Ne 'SELECT n FROM t'"), "8\n9\n");

    // Together, the two would be a majority of the old cluster.
    for host in &lost {
        host.boot().unwrap();
        host.launch_daemon().unwrap();
    }
    lost.iter().copied().for_each(wait_until_retired);
    let report = Report::wait_until_replicated(survivor).unwrap();
    assert_eq!(report.hosts_in("active"), [survivor.id().as_str(), "host4", "host5"]);
    assert_eq!(shop.run(COUNT_ORDERS).trim(), "1001");
    platform.wait_for_response("shop", "after", CHANGE_TIMEOUT).unwrap();
    platform.cluster.down().unwrap();
}

/// Each file is on two of the three hosts, by chance. This makes the worst case certain, and waits until all peers know it.
fn leave_the_code_to_the_other_hosts(shop: &Repository<'_>, survivor: Host<'_>) {
    let forget = format!(
        "DELETE FROM copies USING volumes WHERE copies.volume_id = volumes.volume_id AND host = '{}'",
        survivor.id()
    );
    shop.run(&format!("flynn -a blobstore pg psql -- -c \"{forget}\""));

    let caught_up = wait_until(CHANGE_TIMEOUT, "no peer lags", || {
        let (_, status) = shop.attempt("flynn-host status");
        if status.matches(" 0 bytes").count() == 3 { Ok(()) } else { Err(status) }
    });
    caught_up.unwrap();
}

#[expect(clippy::print_stderr, reason = "shown when the test fails")]
fn recover(shop: &Repository<'_>, survivor: Host<'_>, role: Role) {
    let advice = Report::wait_for_warning(survivor, "no majority").unwrap();
    let preview = shop.refused(&format!("echo no | {}", advice.command()));
    eprintln!("{preview}");
    assert_contains(
        &preview,
        &["diary: the volume /data of web", "shop: its code", "shop: its git repository", "nothing was changed"],
    );
    for (provider, server, role) in [("postgres", POSTGRES, role), ("mysql", "flynn-mariadb-11", role.in_mysql())] {
        let is_listed = preview.contains(&format!("shop: perhaps the latest rows of its {provider} database"));
        assert_eq!(is_listed, role == Role::Async, "{preview}");

        let rows = if is_listed { "the rows that had reached it" } else { "every acknowledged row" };
        assert_contains(&preview, &[&format!("the {role:?} of {server}, with {rows} (used by shop)").to_lowercase()]);
    }
    assert!(!preview.contains(&format!("{POSTGRES}: the volume")), "{preview}");

    match role {
        Role::Primary => {
            let interrupted = "flynn-host recover --yes >../steps & until grep -q 'the only one' ../steps; do kill -0 $!; sleep 0.1; done; kill $!";
            shop.run(interrupted);
        }
        // A restart would make the peers declare themselves, and hide whether the recovery names them as the leaders.
        Role::Sync => {}
        // A disaster may well take the survivor's power too.
        Role::Async => {
            survivor.kill().unwrap();
            survivor.start().unwrap();
        }
    }

    let output = shop.run(&format!("echo yes | {}", advice.command()));
    eprintln!("{output}");
    assert_contains(&output, &["is now a cluster of one host", "shop: its code", "diary: the volume"]);
    assert_eq!(output.matches("latest rows of its mysql").count() == 2, role.in_mysql() == Role::Async, "{output}");
    Report::wait_until_warning_is_gone(survivor, "no majority").unwrap();
}

/// Kills the two hosts that have none of the platform's peers, but the primary and the sync of the apps' instance.
fn an_async_is_promoted(platform: &Platform, shop: &Repository<'_>) {
    let hosts: Vec<_> = wait_for_three_peers(platform, POSTGRES).iter().map(|peer| platform.host_of(peer)).collect();
    assert!(hosts.contains(&3) && hosts.contains(&4), "the emptiest hosts have no peers: {hosts:?}");
    let survivor = platform.cluster.host(hosts.into_iter().min().unwrap());
    give_role(platform, shop, POSTGRES, survivor, Role::Async);

    let promote = format!("flynn-host database promote {POSTGRES} {}", survivor.id());
    assert_contains(&shop.refused(&format!("{promote} -y")), &["nothing was changed", "still has its primary"]);
    platform.cluster.hosts().skip(3).for_each(|host| host.kill().unwrap());

    wait_for_remedy(platform, &promote);
    assert_contains(&shop.refused(&format!("flynn-host database give-up -y {POSTGRES}")), &["the async", "still runs"]);
    let output = shop.run(&format!("echo yes | {promote}"));
    assert_contains(&output, &["shop: perhaps the latest rows", "blog: perhaps", "takes writes again"]);

    wait_for_three_peers(platform, POSTGRES);
    shop.run("flynn pg psql -- -c 'INSERT INTO orders VALUES (1001)'");
    assert_eq!(shop.run(COUNT_ORDERS).trim(), "1001");
}

fn wait_for_remedy(platform: &Platform, command: &str) {
    let names_command = |report: &Report| report.warnings.iter().any(|warning| warning.remedy.ends_with(command));
    Report::wait_until(platform.cluster.host(0), command, names_command).unwrap();
}

/// The peers start again on empty volumes, as they do after their disks were replaced.
fn lose_all_peers(platform: &Platform, shop: &Repository<'_>) {
    let peers = wait_for_three_peers(platform, POSTGRES);
    let volumes = platform.call(Method::GET, &format!("/apps/{POSTGRES}/volumes"), Value::Null).unwrap();
    for volume in volumes.as_array().unwrap() {
        let path = format!("/volumes/{}/decommission", volume["id"].as_str().unwrap());
        platform.call(Method::PUT, &path, Value::Null).unwrap();
    }

    let kills: Vec<_> =
        peers.iter().map(|peer| format!("flynn-host signal {} 9 &", peer.meta["FLYNN_JOB_ID"])).collect();
    shop.run(&format!("{} wait", kills.join(" ")));
}

fn an_instance_is_given_up(platform: &Platform, shop: &Repository<'_>) {
    let give_up = format!("flynn-host database give-up {POSTGRES}");
    wait_for_remedy(platform, &give_up);

    // One app cannot wait for the operator.
    assert_contains(
        &shop.refused("flynn resource restore postgres --replace"),
        &["takes no writes", "add --dedicated"],
    );
    shop.run("flynn resource restore postgres --replace --dedicated --memory 512MB");
    assert_eq!(shop.run(COUNT_ORDERS).trim(), "1001");

    let output = shop.run(&format!("echo yes | {give_up}"));
    assert_contains(&output, &["blog: all data of its postgres database", "last good copy: 20", "takes writes again"]);

    // A backup in between must not take the lost database for an empty one.
    assert_contains(&shop.run("flynn backup run"), &["of blog, which was lost with its server"]);
    assert_contains(&shop.run("flynn -a blog resource restore postgres --replace"), &["The lost resource stays"]);
    assert_eq!(shop.run("flynn -a blog pg psql -- -Atc 'TABLE posts'").trim(), "hello");
    Report::wait_until_warning_is_gone(platform.cluster.host(0), POSTGRES).unwrap();
}

mod slow {
    use super::*;

    #[test]
    fn a_database_server_continues_on_its_async_and_is_later_replaced_from_backups() {
        // Backups need a tenth of the disk to be free, which the disk of the test machine may not be.
        let platform = three_of_five_hosts(Some(8 << 30));
        let user = User::at(&platform).unwrap();
        let shop = Repository::new(&platform, &user, "shop");
        shop.commit("index.html", "open");
        shop.run("flynn create shop; git push flynn main");

        // These two hosts will die, so they join after the code and the platform's peers have their places.
        platform.cluster.hosts().skip(3).for_each(|host| host.start().unwrap());
        let has_all_hosts = |report: &Report| report.hosts_in("active").len() == 5;
        Report::wait_until(platform.cluster.host(0), "five hosts are active", has_all_hosts).unwrap();
        shop.run(
            "flynn resource add postgres
            flynn pg psql -- -c 'CREATE TABLE orders AS SELECT generate_series(1, 1000) n'
            flynn create -r '' blog; flynn -a blog resource add postgres
            flynn -a blog pg psql -- -c \"CREATE TABLE posts AS SELECT 'hello' title\"",
        );

        an_async_is_promoted(&platform, &shop);
        shop.run("flynn backup run");
        lose_all_peers(&platform, &shop);
        an_instance_is_given_up(&platform, &shop);
        platform.cluster.down().unwrap();
    }

    #[test]
    fn the_host_of_the_primary_becomes_a_cluster_that_grows_again() {
        lose_all_but(Role::Primary);
    }

    #[test]
    fn the_host_of_the_sync_becomes_a_cluster_that_grows_again() {
        lose_all_but(Role::Sync);
    }

    #[test]
    fn the_host_of_the_async_becomes_a_cluster_that_grows_again() {
        lose_all_but(Role::Async);
    }
}
