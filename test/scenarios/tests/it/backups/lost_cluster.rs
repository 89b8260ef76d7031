//! All hosts are destroyed, and the cluster comes back from its bucket.

use std::collections::BTreeMap;

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, DatabaseApp, Platform, User};
use http::Method;
use serde_json::Value;

use super::store::Store;
use super::{UNRESTORABLE, assert_files, assert_rows, manual, note_time, shop, wait_for_ranges, write_numbers};
use crate::databases::{cluster, psql, wait_for_output};
use crate::users_push_code::{Repository, assert_contains};

const SERVERS: [&str; 2] = ["flynn-postgres-17", "flynn-mariadb-11"];
const MYSQL: &str = "flynn -a shop mysql console -- -Ne";

const ONE_OF_EVERYTHING: &str = "flynn create -r '' blog; flynn link blog; flynn cluster network allow 192.168.7.0/24
    flynn volume add web /small --size 32MB
    flynn resource add redis; flynn redis redis-cli SET fish cod; flynn pg limit connections=70
    flynn resource add mysql; flynn mysql console -- -e 'CREATE TABLE orders (n int PRIMARY KEY) SELECT seq AS n FROM seq_1_to_100'
    flynn -a notes resource add redis --cache --memory 128MB
    flynn -a notes redis redis-cli EVAL 'for i = 1, 75 do redis.call(\"SETRANGE\", i, 1000000, \"x\") end' 0
    flynn cron add @yearly echo report; flynn route add http --basic-auth ann:s3cret staff.shop.test; flynn route add tcp
    flynn team create web; flynn team quota web jobs=50; flynn access move --force web; flynn access protect; flynn token create deployer
    flynn user invite --team web ann@example.com; flynn meta set owner=ann; flynn notification add --topics schedule-failed slack https://chat.test/
    flynn cluster log-sink add syslog syslog://127.0.0.1:5140";

/// Paths with these parts tell of hosts, jobs and the past, or make a backup. Every other list must come back, also a new one.
const NOT_COMPARED: [&str; 23] = [
    "/usage",
    "jobs",
    "/hosts",
    "/cluster/databases",
    "/cluster/maintenance",
    "/cluster/update",
    "/inventory",
    "/log",
    "metrics",
    "stats",
    "/events",
    "/timeline",
    "/audit",
    "/backup",
    "/problems",
    "/report",
    "summar",
    "/connections",
    "/encryption-key-id",
    "/.well-known",
    "/artifacts",
    "/domains",
    "/acme/lease",
];

/// Returns what each list of the API says about everything but the platform's own apps.
fn lists(platform: &Platform) -> BTreeMap<String, Value> {
    let get = |path: &str| platform.call(Method::GET, path, Value::Null).unwrap_or_else(|err| err.to_string().into());
    let apps: Vec<flynn_types::controller::App> = serde_json::from_value(get("/apps")).unwrap();
    let system: Vec<_> = apps.into_iter().filter(|app| app.is_system()).map(|app| app.id).collect();

    let mut lists = BTreeMap::from([("backup settings".to_owned(), get("/backups")["settings"].take())]);
    for (pattern, operations) in get("/openapi.json")["paths"].as_object().unwrap() {
        let path = pattern.replace("{app}", "shop").replace("{team}", "web");
        if operations["get"].is_null() || path.contains('{') || NOT_COMPARED.iter().any(|part| path.contains(part)) {
            continue;
        }

        let mut answer = get(&format!("{path}?active=true"));
        if let Value::Array(items) = &mut answer {
            // Every bootstrap prints a new link for the first administrator.
            items.retain(|item| path != "/invitations" || item["email"] != "");
            items.retain(|item| item["state"] != "destroyed" && !system.iter().any(|id| item.to_string().contains(id)));
            for item in items.iter_mut().filter_map(Value::as_object_mut) {
                // A restored volume is a new one on a new host.
                item.retain(|field, _| {
                    field != "updated_at"
                        && (!path.ends_with("/volumes") || ["app", "path", "job_type"].contains(&&**field))
                });
            }
            items.sort_by_key(Value::to_string);
        }
        lists.insert(path, answer);
    }
    lists
}

/// The bucket, as the operator reaches it from a cluster's first host.
struct Access<'a> {
    platform: &'a Platform,
    /// The line that exports the credentials.
    credentials: String,
}

impl<'a> Access<'a> {
    fn new(platform: &'a Platform, store: &Store) -> Self {
        Self { platform, credentials: store.credentials_for(platform) }
    }

    /// Runs the manual's command with more options. Returns whether it has succeeded, and its output.
    fn bootstrap(&self, key: &str, options: &str) -> (bool, String) {
        let cluster = &self.platform.cluster;
        let (folder, images) = (cluster.dir().display().to_string(), self.platform.images.display());
        std::fs::write(cluster.dir().join("backup-key.txt"), crate::users_push_code::utf16(key)).unwrap();

        let peers: Vec<_> = cluster.hosts().map(|host| host.ip().to_string()).collect();
        let command = manual("The whole cluster").trim().replace("10.0.0.1,10.0.0.2,10.0.0.3", &peers.join(","));
        let line =
            format!("cd {folder}; {}{command} --images {images} --state restore.json {options}", self.credentials);
        let output = cluster.host(0).command_in("sh").unwrap().args(["-ec", &line]).output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    #[track_caller]
    fn restore(&self, key: &str, options: &str) -> String {
        let (has_succeeded, output) = self.bootstrap(key, options);
        assert!(has_succeeded, "{output}");
        output
    }

    /// Waits until the bucket has all writes so far. The refusal of another time lists the times that the bucket has.
    fn wait_until_archived(&self, shop: &Repository<'_>, servers: &[&str]) {
        let (time, key) = (note_time(shop), shop.run("cat backup-key.txt"));
        let check = || {
            // The request starts the archiver's next round at once.
            shop.run("flynn backup configure --daily 7; sleep 2");
            let (has_succeeded, output) = self.bootstrap(&key, "--at 2001-01-01");
            assert!(!has_succeeded, "{output}");

            let has_time = |server: &&str| {
                let mut ranges = output.lines().filter_map(|line| line.trim().strip_prefix(&format!("{server}: ")));
                ranges.any(|range| range.split_once(" to ").is_some_and(|(_, end)| *end >= *time))
            };
            if servers.iter().all(has_time) { Ok(()) } else { Err(output) }
        };
        wait_until(CHANGE_TIMEOUT, &format!("the bucket has {time}"), check).unwrap();
    }
}

fn three_hosts() -> ClusterOptions {
    ClusterOptions { hosts: 3, ..ClusterOptions::default() }
}

/// Adds the app `notes`, whose database is in the same server as that of `shop`.
fn add_notes(shop: &Repository<'_>) {
    shop.run("flynn create -r '' notes; flynn -a notes resource add postgres");
    psql(shop, "notes", "CREATE TABLE notes AS SELECT 'first' AS title");
}

fn stop_primaries(platform: &Platform, shop: &Repository<'_>, servers: &[&str]) {
    for server in servers {
        wait_until(CHANGE_TIMEOUT, server, || platform.check_instance(server)).unwrap();
    }
    for server in servers {
        let primary = platform.instance(server).unwrap().primary.unwrap();
        shop.run(&format!("flynn-host stop {}", primary.meta["FLYNN_JOB_ID"]));
    }
}

/// Adds the rows up to this number to PostgreSQL and MySQL, as soon as each takes writes.
fn write_rows(shop: &Repository<'_>, last: u32) {
    let (first, count) = (last - 4, "SELECT count(*) FROM orders");
    let postgres = format!("INSERT INTO orders SELECT generate_series({first}, {last}) ON CONFLICT DO NOTHING");
    wait_for_output(shop, &format!("flynn -a shop pg psql -- -qAtc '{postgres}' -c '{count}'"), &last.to_string());

    let mysql = format!("INSERT IGNORE INTO orders SELECT seq FROM seq_{first}_to_{last}; {count}");
    wait_for_output(shop, &format!("{MYSQL} '{mysql}'"), &last.to_string());
}

fn lists_after_the_proofs(platform: &Platform) -> BTreeMap<String, Value> {
    let lists = wait_until(CHANGE_TIMEOUT, "the scratch servers of the proof leave no volume", || {
        let lists = lists(platform);
        if lists["/volumes"][2].is_null() { Ok(lists) } else { Err(lists["/volumes"].to_string()) }
    });
    lists.unwrap()
}

/// Checks all that [`ONE_OF_EVERYTHING`] has made, and the rows of both engines.
fn assert_everything(platform: &Platform, shell: &Repository<'_>, last_row: u32, before: &BTreeMap<String, Value>) {
    assert_rows(shell, "shop", last_row);
    let mysql = shell.run(&format!("{MYSQL} 'SELECT CONCAT_WS(\"|\", max(n), count(*)) FROM orders'"));
    assert_eq!(mysql, format!("{last_row}|{last_row}\n"));
    assert_contains(&shell.run("flynn -a shop redis redis-cli GET fish; flynn -a shop pg info"), &["cod\n", "of 70"]);
    assert_eq!(shell.run("flynn -a notes redis redis-cli DBSIZE"), "0\n");

    let after = lists(platform);
    let changed: Vec<_> = before
        .iter()
        .filter(|(path, list)| after[*path] != **list)
        .map(|(path, list)| format!("{path}\n{list}\n{}", after[path]))
        .collect();
    assert!(before.len() > 30 && changed.is_empty(), "{}", changed.join("\n"));
}

#[test]
fn a_cluster_comes_back_from_its_bucket_to_a_second_between_two_failovers() {
    let platform = cluster(three_hosts(), DatabaseApp::IMAGES, None);
    let (user, store) = (User::at(&platform).unwrap(), Store::start());
    let (shop, access) = (shop(&platform, &user), Access::new(&platform, &store));
    add_notes(&shop);
    shop.run(ONE_OF_EVERYTHING);
    shop.run(&(access.credentials.clone() + &manual("Set a destination")));
    ["postgres", "mysql"].iter().for_each(|resource| wait_for_ranges(&shop, resource, 1));

    write_rows(&shop, 105);
    stop_primaries(&platform, &shop, &SERVERS);
    write_rows(&shop, 110);
    psql(&shop, "notes", "UPDATE notes SET title = 'second'");
    let time = note_time(&shop);
    write_rows(&shop, 115);
    stop_primaries(&platform, &shop, &SERVERS);
    write_rows(&shop, 120);

    access.wait_until_archived(&shop, &SERVERS);
    let (before, key) = (lists_after_the_proofs(&platform), shop.run("cat backup-key.txt"));
    platform.cluster.down().unwrap();

    let platform = Platform::hosts_with_engines(three_hosts(), DatabaseApp::IMAGES).unwrap();
    let output = Access::new(&platform, &store).restore(&key, &format!("--at {time}"));
    assert_eq!(output.matches(&format!("replays its log up to {time}")).count(), 3, "{output}");
    assert_eq!(output.matches("replaying the log of flynn-postgres-17").count(), 1, "{output}");

    let user = User::at(&platform).unwrap();
    let shell = Repository::new(&platform, &user, "shell");
    assert_files(&platform, &shell, "shop", 100);
    assert_eq!(psql(&shell, "notes", "TABLE notes"), "second");
    assert_everything(&platform, &shell, 110, &before);
    platform.cluster.down().unwrap();
}

/// Writes the numbers from 101 to 110.
fn failovers_spoil_one_backup_but_leave_no_gap(platform: &Platform, shop: &Repository<'_>, store: &Store) {
    wait_for_ranges(shop, "postgres", 1);
    write_numbers(shop, 101, 105);
    let output = store.back_up_with(shop, |_| {
        stop_primaries(platform, shop, &["flynn-postgres-17", "postgres"]);
        wait_for_output(shop, "sleep 1; flynn-host status | grep -o 'backup is not good'", "backup is not good");
    });
    assert_contains(&output, &["is not good (unproven)", "a failover"]);

    wait_for_output(shop, "flynn pg psql -- -qAtc 'CREATE TEMP TABLE probe ()' -c 'SELECT 1' 2>&1", "1");
    write_numbers(shop, 106, 110);
    let time = note_time(shop);
    psql(shop, "shop", "DELETE FROM orders");
    stop_primaries(platform, shop, &["flynn-postgres-17"]);
    wait_until(CHANGE_TIMEOUT, "the second failover", || platform.check_instance("flynn-postgres-17")).unwrap();

    shop.run(&format!("flynn resource restore --at {time} --as BEFORE; flynn resource info postgres >info"));
    assert_eq!(shop.run("grep -c Restorable info"), "1\n", "the archive has a gap");
    shop.run("flynn resource promote BEFORE");
}

/// The next backup makes the cluster try the replays again.
fn pretend_that_trial_replays_have_failed(shop: &Repository<'_>) {
    wait_for_ranges(shop, "mysql", 1);
    for server in SERVERS {
        psql(shop, "controller", &format!("INSERT INTO replay_proofs VALUES ('{server}', now(), 'no room')"));
    }
    assert_eq!(shop.run("flynn backup 2>&1 | grep -c 'failed its trial replay: no room'"), "2\n");
}

mod slow {
    use super::*;

    #[test]
    fn a_cluster_comes_back_to_the_end_of_its_logs_and_a_database_that_does_not_replay_gets_its_copy() {
        let platform = cluster(three_hosts(), DatabaseApp::IMAGES, None);
        let (user, store) = (User::at(&platform).unwrap(), Store::start());
        let (shop, access) = (shop(&platform, &user), Access::new(&platform, &store));
        add_notes(&shop);
        shop.run(&(access.credentials.clone() + &manual("Set a destination")));
        failovers_spoil_one_backup_but_leave_no_gap(&platform, &shop, &store);

        shop.run(ONE_OF_EVERYTHING);
        psql(&shop, "notes", &format!("UPDATE notes SET title = 'second'; {UNRESTORABLE}"));
        pretend_that_trial_replays_have_failed(&shop);
        let output = shop.refused("flynn backup run");
        assert!(
            output.contains("of notes (unproven)") && output.matches("Left out: a good copy").count() == 1,
            "{output}"
        );
        wait_for_output(&shop, "sleep 1; flynn backup 2>&1 | grep 'trial replay'", "");

        shop.run(&format!("{MYSQL} 'INSERT INTO orders SELECT seq FROM seq_101_to_110'"));
        write_rows(&shop, 115);
        access.wait_until_archived(&shop, &SERVERS);
        let (before, key) = (lists_after_the_proofs(&platform), shop.run("cat backup-key.txt"));
        platform.cluster.down().unwrap();

        let platform = Platform::hosts_with_engines(three_hosts(), DatabaseApp::IMAGES).unwrap();
        let output = Access::new(&platform, &store).restore(&key, "");
        let mut notes = output.lines().filter(|line| line.contains("because its log was not replayed")).peekable();
        assert!(notes.peek().is_some() && notes.all(|line| line.contains("of notes has only its copy")), "{output}");

        let user = User::at(&platform).unwrap();
        let shell = Repository::new(&platform, &user, "shell");
        assert_files(&platform, &shell, "shop", 110);
        assert_eq!(psql(&shell, "notes", "TABLE notes"), "first");
        assert_everything(&platform, &shell, 115, &before);
        platform.cluster.down().unwrap();
    }

    /// Without the engines' images, the databases are in the platform's own server, as after an update.
    #[test]
    fn a_database_and_a_volume_that_are_newer_than_the_last_backup_come_back() {
        let platform = Platform::up(ClusterOptions::with_empty_disk()).unwrap();
        let (user, store) = (User::at(&platform).unwrap(), Store::start());
        let (shop, access) = (shop(&platform, &user), Access::new(&platform, &store));
        shop.run(&(access.credentials.clone() + &manual("Set a destination")));
        add_notes(&shop);
        shop.run("flynn volume add web /new");
        wait_for_output(&shop, "flynn exec web.1 sh -c 'grep -q /new /proc/mounts && echo cod | tee /new/fish'", "cod");

        let later = "UPDATE stored_backups SET created_at = created_at - interval '1 hour';
            UPDATE app_resources SET created_at = created_at - interval '20 minutes'";
        psql(&shop, "controller", later);
        let outcome = "sleep 2; flynn -a controller pg psql -- -Atc 'SELECT is_good, error FROM interim_copies'";
        wait_for_output(&shop, outcome, "t|");
        assert!(!shop.run("flynn backup").contains("interim"));

        write_numbers(&shop, 101, 110);
        psql(&shop, "notes", &format!("UPDATE notes SET title = 'second'; {UNRESTORABLE}"));
        access.wait_until_archived(&shop, &["postgres"]);
        let key = shop.run("cat backup-key.txt");
        platform.cluster.down().unwrap();

        let platform = Platform::hosts(ClusterOptions::with_empty_disk()).unwrap();
        assert_contains(&Access::new(&platform, &store).restore(&key, ""), &["of notes has only its copy of"]);

        let user = User::at(&platform).unwrap();
        let shell = Repository::new(&platform, &user, "shell");
        assert_rows(&shell, "shop", 110);
        assert_files(&platform, &shell, "shop", 100);
        assert_eq!(shell.run("flynn -a shop exec web.1 cat /new/fish"), "cod\n");
        assert_eq!(psql(&shell, "notes", "TABLE notes"), "first");
        platform.cluster.down().unwrap();
    }

    #[test]
    fn a_database_keeps_its_limits_when_it_is_restored_to_a_time_after_its_server_was_lost() {
        let platform = cluster(ClusterOptions::with_empty_disk(), &["postgres-17"], None);
        let (user, store) = (User::at(&platform).unwrap(), Store::start());
        let (shop, access) = (shop(&platform, &user), Access::new(&platform, &store));
        shop.run("flynn pg limit connections=70");
        shop.run(&(access.credentials.clone() + &manual("Set a destination")));
        wait_for_ranges(&shop, "postgres", 1);
        let time = note_time(&shop);
        access.wait_until_archived(&shop, &SERVERS[..1]);

        let volumes = platform.call(Method::GET, "/apps/flynn-postgres-17/volumes", Value::Null).unwrap();
        let decommission = format!("/volumes/{}/decommission", volumes[0]["id"].as_str().unwrap());
        platform.call(Method::PUT, &decommission, Value::Null).unwrap();
        stop_primaries(&platform, &shop, &SERVERS[..1]);
        wait_for_output(&shop, "flynn pg info >/dev/null 2>&1 || echo lost", "lost");

        shop.run(&format!("flynn resource restore postgres --at {time} --dedicated --memory 1GB --as LATER"));

        assert_contains(&shop.run("flynn pg info --resource LATER"), &[" of 70"]);
        platform.cluster.down().unwrap();
    }

    #[test]
    fn an_operator_gives_up_a_server_of_which_no_database_has_a_copy() {
        let images = &["postgres-17"];
        let platform = cluster(ClusterOptions::with_empty_disk(), images, None);
        let (user, store) = (User::at(&platform).unwrap(), Store::start());
        let shop = shop(&platform, &user);
        shop.run(&(store.credentials_for(&platform) + &manual("Set a destination")));
        let copy = shop.run("flynn -a shop backup copies | awk '/postgres/ { print $(NF - 2) \"/\" $1; exit }'");
        let key = shop.run("cat backup-key.txt");
        platform.cluster.down().unwrap();

        store.delete(&format!("production/items/{}.tar.age", copy.trim()));
        let (_, backup) = copy.trim().split_once('/').unwrap();
        let platform = Platform::hosts_with_engines(ClusterOptions::with_empty_disk(), images).unwrap();
        let output = Access::new(&platform, &store).restore(&key, &format!("--backup-id {backup}"));
        assert_contains(&output, &["not in the backup"]);

        let user = User::at(&platform).unwrap();
        let shell = Repository::new(&platform, &user, "shell");
        let give_up = "flynn-host database give-up flynn-postgres-17";
        wait_for_output(&shell, &format!("flynn-host status | grep -o '{give_up}'"), give_up);
        assert_contains(&shell.run(&format!("{give_up} -y")), &["takes writes again"]);

        shell.run("flynn -a shop resource remove -y postgres; flynn -a shop resource add postgres");
        assert_eq!(psql(&shell, "shop", "SELECT 1"), "1");
        platform.cluster.down().unwrap();
    }
}
