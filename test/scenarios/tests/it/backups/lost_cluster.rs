//! All three hosts are destroyed, and the cluster comes back from its bucket.

use std::collections::BTreeMap;

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, DatabaseApp, Platform, User};
use http::Method;
use serde_json::Value;

use super::store::Store;
use super::{UNRESTORABLE, assert_files, assert_rows, manual, note_time, shop, wait_for_ranges, write_numbers};
use crate::databases::{cluster, psql, wait_for_output};
use crate::users_push_code::{Repository, assert_contains};

const ONE_OF_EVERYTHING: &str = "flynn create -r '' blog; flynn link blog; flynn cluster network allow 192.168.7.0/24
    flynn volume add web /small --size 32MB
    flynn resource add redis; flynn redis redis-cli SET fish cod; flynn pg limit connections=70
    flynn resource add mysql; flynn mysql console -- -e 'CREATE TABLE fish SELECT 7'
    flynn -a notes resource add redis --cache --memory 128MB
    flynn -a notes redis redis-cli EVAL 'for i = 1, 75 do redis.call(\"SETRANGE\", i, 1000000, \"x\") end' 0
    flynn cron add @yearly echo report; flynn route add http --basic-auth ann:s3cret staff.shop.test; flynn route add tcp
    flynn team create web; flynn team quota web jobs=50; flynn access move web; flynn access protect; flynn token create deployer
    flynn user invite --team web ann@example.com; flynn meta set owner=ann; flynn notification add --topics schedule-failed slack https://chat.test/
    flynn cluster log-sink add syslog syslog://127.0.0.1:5140";

/// Paths with these parts tell of hosts, jobs and the past, or make a backup. Every other list must come back, also a new one.
const NOT_COMPARED: [&str; 19] = [
    "/usage",
    "jobs",
    "/hosts",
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

#[test]
fn a_cluster_comes_back_from_its_bucket_with_everything_that_the_api_lists() {
    lose_and_restore(|platform, shop, _| {
        wait_for_ranges(shop, "postgres", 1);
        write_numbers(shop, 101, 105);
        stop_primary(platform, shop, "flynn-postgres-17");
        restore_the_first_seconds_after_a_failover(shop, || {});
    });
}

fn stop_primary(platform: &Platform, shop: &Repository<'_>, server: &str) {
    wait_until(CHANGE_TIMEOUT, server, || platform.check_instance(server)).unwrap();
    let primary = platform.instance(server).unwrap().primary.unwrap();
    shop.run(&format!("flynn-host stop {}", primary.meta["FLYNN_JOB_ID"]));
}

/// Writes the numbers from 106 to 110, and goes back to that moment after `later`.
fn restore_the_first_seconds_after_a_failover(shop: &Repository<'_>, later: impl FnOnce()) {
    wait_for_output(shop, "flynn pg psql -- -qAtc 'CREATE TEMP TABLE probe ()' -c 'SELECT 1' 2>&1", "1");
    write_numbers(shop, 106, 110);
    let time = note_time(shop);
    psql(shop, "shop", "DELETE FROM orders");
    later();

    shop.run(&format!("flynn resource restore --at {time} --as BEFORE; flynn resource info postgres >info"));
    assert_eq!(shop.run("grep -c Restorable info"), "1\n", "the archive has a gap");
    shop.run("flynn resource promote BEFORE");
}

/// `earlier` happens before the last backup, and writes the numbers up to 110.
fn lose_and_restore(earlier: fn(&Platform, &Repository<'_>, &Store)) {
    let options = || ClusterOptions { hosts: 3, ..ClusterOptions::default() };
    let platform = cluster(options(), DatabaseApp::IMAGES, None);
    let (user, store) = (User::at(&platform).unwrap(), Store::start());
    let shop = shop(&platform, &user);
    shop.run("flynn create -r '' notes; flynn -a notes resource add postgres");
    psql(&shop, "notes", "CREATE TABLE notes AS SELECT 'first' AS title");
    shop.run(&(store.credentials_for(&platform) + &manual("Set a destination")));
    earlier(&platform, &shop, &store);

    shop.run(ONE_OF_EVERYTHING);
    psql(&shop, "notes", &format!("UPDATE notes SET title = 'second'; {UNRESTORABLE}"));
    let output = shop.refused("flynn backup run");
    assert!(output.contains("of notes (unproven)") && output.matches("Left out: a good copy").count() == 1, "{output}");
    let before = wait_until(CHANGE_TIMEOUT, "the scratch servers of the proof leave no volume", || {
        let lists = lists(&platform);
        if lists["/volumes"][2].is_null() { Ok(lists) } else { Err(lists["/volumes"].to_string()) }
    });
    let (before, key) = (before.unwrap(), shop.run("cat backup-key.txt"));
    platform.cluster.down().unwrap();

    let platform = Platform::hosts_with_engines(options(), DatabaseApp::IMAGES).unwrap();
    let (folder, images) = (platform.cluster.dir().display().to_string(), platform.images.display());
    std::fs::write(format!("{folder}/backup-key.txt"), crate::users_push_code::utf16(&key)).unwrap();
    let peers: Vec<_> = platform.cluster.hosts().map(|host| host.ip().to_string()).collect();
    let command = manual("The whole cluster").trim().replace("10.0.0.1,10.0.0.2,10.0.0.3", &peers.join(","));
    let line =
        format!("cd {folder}; {}{command} --images {images} --state bootstrap.json", store.credentials_for(&platform));
    let output = platform.cluster.host(0).command_in("sh").unwrap().args(["-ec", &line]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let user = User::at(&platform).unwrap();
    let shell = Repository::new(&platform, &user, "shell");
    assert_rows(&shell, "shop", 110);
    assert_files(&platform, &shell, "shop", 110);
    let others = "export FLYNN_APP=shop; flynn redis redis-cli GET fish; flynn mysql console -- -Ne 'SELECT * FROM fish'; flynn pg info";
    assert_contains(&shell.run(others), &["cod\n7\n", "of 70"]);
    assert_eq!(psql(&shell, "notes", "TABLE notes"), "first");
    assert_eq!(shell.run("flynn -a notes redis redis-cli DBSIZE"), "0\n");

    let after = lists(&platform);
    let changed: Vec<_> = before
        .iter()
        .filter(|(path, list)| after[*path] != **list)
        .map(|(path, list)| format!("{path}\n{list}\n{}", after[path]))
        .collect();
    assert!(before.len() > 30 && changed.is_empty(), "{}", changed.join("\n"));
    platform.cluster.down().unwrap();
}

fn failovers_spoil_one_backup_but_leave_no_gap(platform: &Platform, shop: &Repository<'_>, store: &Store) {
    wait_for_ranges(shop, "postgres", 1);
    write_numbers(shop, 101, 105);
    let output = store.back_up_with(shop, |_| {
        for server in ["flynn-postgres-17", "postgres"] {
            stop_primary(platform, shop, server);
        }
        wait_for_output(shop, "sleep 1; flynn-host status | grep -o 'backup is not good'", "backup is not good");
    });
    assert_contains(&output, &["is not good (unproven)", "a failover"]);

    restore_the_first_seconds_after_a_failover(shop, || {
        stop_primary(platform, shop, "flynn-postgres-17");
        wait_until(CHANGE_TIMEOUT, "the second failover", || platform.check_instance("flynn-postgres-17")).unwrap();
    });
}

mod slow {
    use super::*;

    #[test]
    fn a_cluster_comes_back_after_failovers_and_a_restore_to_a_time() {
        lose_and_restore(failovers_spoil_one_backup_but_leave_no_gap);
    }
}
