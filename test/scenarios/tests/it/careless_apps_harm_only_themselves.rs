//! One app does everything wrong, beside another that serves requests and writes to its database.

use std::time::Duration;

use flynn_harness::{ClusterOptions, Host, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, Report, User, busybox, under_load, while_writing};
use flynn_types::controller::App;
use http::Method;
use serde_json::{Value, json};

use crate::users_push_code::{Repository, assert_contains};

/// Each write has a new connection. Beside them, one connection stays open, which a restart of the server would end.
const WELL_BEHAVED: &str = r#"
(psql -c 'SELECT pg_sleep(600)'; echo FAILED) &
while sleep 0.2; do psql -qc 'INSERT INTO orders VALUES (1)' && echo written || echo FAILED; done"#;

/// Tries to open more connections than the server has. They end after ten minutes, like all loads here.
/// Each pgbench has one connection, because one that is refused a connection closes its others.
const LEAK: &str = r#"echo '\sleep 600 s' >/tmp/idle
for i in $(seq 600); do pgbench -n -c 1 -t 1 -f /tmp/idle & sleep 0.1; done; sleep 600"#;
const OPEN_TRANSACTION: &str = "psql -c BEGIN -c 'ALTER TABLE things ADD more int' -c 'SELECT pg_sleep(600)'";
const FORK: &str = "timeout 600 sh -c 'while :; do (while :; do sleep 600 & done) 2>&1; sleep 1; done'";
const FLOOD: &str = "yes $(seq 200) | head -c 300000000; echo; echo flooded; sleep 600";

/// Needs more than two gigabytes.
const LARGE_QUERY: &str = "SELECT length(json_agg(repeat(md5(n::text), 30))::text) FROM generate_series(1, 700000) n";
const ENDLESS_INSERT: &str =
    "INSERT INTO things SELECT repeat('x', 1000) FROM (SELECT generate_series(1, 10000000)) rows";

/// Creates an app with a database, whose process types are shell scripts in the image of PostgreSQL.
fn create_app(platform: &Platform, shell: &Repository<'_>, name: &str, scripts: &[(&str, &str)]) -> App {
    let app = platform.create_app(name).unwrap();
    let artifacts = platform.call(Method::GET, "/apps/postgres/release", Value::Null).unwrap()["artifacts"].take();
    let processes: Value =
        scripts.iter().map(|(kind, script)| (*kind, json!({"args": ["bash", "-c", script]}))).collect();
    let release = platform.call(
        Method::POST,
        "/releases",
        json!({"app_id": app.id, "artifacts": artifacts, "processes": processes}),
    );
    platform.set_release(&app, &serde_json::from_value(release.unwrap()).unwrap()).unwrap();
    shell.run(&format!("flynn -a {name} resource add postgres"));
    app
}

fn psql(app: &str, statement: &str) -> String {
    format!("flynn -a {app} pg psql -- -Atc \"{statement}\"")
}

fn wait_for_output(shell: &Repository<'_>, line: &str, text: &str) {
    let found = wait_until(CHANGE_TIMEOUT, &format!("{line} prints {text}"), || {
        let (_, output) = shell.attempt(line);
        if output.contains(text) { Ok(()) } else { Err(output) }
    });
    found.unwrap();
}

fn start_script(platform: &Platform, name: &str, script: &str) {
    let app = platform.create_app(name).unwrap();
    let process = json!({"args": ["sh", "-c", script]});
    let release = platform.release_of(&app, busybox(), process).unwrap();
    platform.set_release(&app, &release).unwrap();
    platform.scale(&app, &release, "web", 1).unwrap();
}

fn the_promised_extensions_work(shell: &Repository<'_>) {
    let statements =
        "CREATE EXTENSION earthdistance CASCADE; CREATE EXTENSION pg_stat_statements; CREATE EXTENSION pgstattuple;
        CREATE TABLE sample AS SELECT 1;
        SELECT round(earth_distance(ll_to_earth(0, 0), ll_to_earth(0, 90))), round(point(0, 0) <@> point(90, 0)),
            (SELECT proowner::regrole::text = quote_ident(current_user) FROM pg_proc WHERE proname = 'earth'),
            EXISTS (TABLE pg_stat_statements), (pgstattuple('sample')).tuple_count";
    wait_for_output(shell, &psql("orders", statements), "10018803|6218|t|t|1");
}

fn the_server_gets_the_memory_of_a_small_host(shell: &Repository<'_>) {
    let server_memory = || {
        serde_json::from_str::<Value>(&shell.run("flynn -a orders pg info --json")).unwrap()["server_memory_bytes"]
            .as_u64()
            .unwrap()
    };
    let host_memory = shell.run("awk '/MemTotal/ { print $2 }' /proc/meminfo").trim().parse::<u64>().unwrap() << 10;
    assert_eq!(server_memory() >> 20, (host_memory / 4).max(1 << 30) >> 20);

    shell.run("flynn -a postgres limit set postgres memory=1200MB; flynn -a postgres env set BACKUP_LOCK_TIMEOUT=3");
    assert_eq!(server_memory(), 1200 << 20);
}

fn it_leaks_connections(shell: &Repository<'_>, host: Host<'_>) {
    shell.run("flynn -a careless scale leak=1");
    let warning = Report::wait_for_warning(host, "the database of careless has used up its connections").unwrap();

    wait_for_output(shell, "flynn -a careless pg info", "100 of 100");
    wait_for_output(shell, &psql("careless", "SELECT 1"), "too many connections for role");

    // With a higher limit, the app still cannot take the connections of the platform.
    assert_contains(&shell.refused("flynn -a careless pg limit size=20"), &["at least 1MB"]);
    assert_contains(&shell.run(&warning.command().replace("NUMBER", "1000")), &["of 400"]);
    shell.run("flynn -a careless scale leak=0");
    Report::wait_until_warning_is_gone(host, "its connections").unwrap();
}

#[expect(clippy::print_stderr, reason = "the manual quotes these figures")]
fn it_runs_large_queries(shell: &Repository<'_>, host: Host<'_>) {
    assert_contains(&shell.refused(&psql("careless", LARGE_QUERY)), &["out of memory"]);

    let twenty = format!(
        r#"flynn -a careless run bash -c 'for i in $(seq 20); do psql -c "{LARGE_QUERY}" 2>&1 | head -n 1 & done; wait'"#
    );
    let output = shell.run(&twenty);
    let out_of_memory = output.matches("out of memory").count();
    eprintln!("{out_of_memory} of 20 queries ran out of memory");
    assert_eq!(out_of_memory + output.matches("canceling statement").count(), 20, "{output}");
    Report::wait_for_warning(host, "the database of careless has queries that need more memory").unwrap();
}

fn it_leaves_a_transaction_open(shell: &Repository<'_>) {
    shell.run("flynn -a careless scale transaction=1");
    wait_for_output(
        shell,
        &psql("careless", "SELECT mode FROM pg_locks WHERE relation = 'things'::regclass"),
        "AccessExclusiveLock",
    );

    let failure = shell.refused("flynn cluster backup --quiet --file backup.tar");
    assert_contains(&failure, &["waiting up to 3 s for a transaction of the app careless", "locked for 3 s"]);

    let advice = failure.lines().find_map(|line| line.split_once("type: ")).unwrap().1;
    shell.run(&format!(
        "flynn -a careless scale transaction=0; {advice}; flynn cluster backup --quiet --file backup.tar"
    ));
}

fn it_forks_and_floods_its_log(platform: &Platform, shell: &Repository<'_>) {
    start_script(platform, "forker", FORK);
    start_script(platform, "flooder", FLOOD);
    wait_for_output(shell, "flynn -a forker log -n 5; flynn -a forker ps -a", "can't fork");
    wait_for_output(shell, "flynn -a flooder log -n 1", "flooded");
    shell.run("flynn -a forker scale web=0; flynn -a flooder scale web=0");
}

#[expect(clippy::print_stderr, reason = "the manual quotes these figures")]
fn it_fills_the_disk(shell: &Repository<'_>, host: Host<'_>) {
    let file = host.dir().join("state/fill").display().to_string();
    let free_megabytes = format!("df -m --output=avail {file} | tail -n 1");
    shell.run(&format!("touch {file}; fallocate -l $(($({free_megabytes}) - 700))M {file}"));
    let insert = psql("careless", "INSERT INTO things VALUES ('one')");

    assert_contains(
        &shell.refused(&psql("careless", "SELECT count(*) FROM generate_series(1, 1000000000)")),
        &["canceling statement"],
    );
    shell.refused(&psql("careless", ENDLESS_INSERT));
    wait_for_output(shell, &insert, "takes no writes, because it was filling the server's disk");
    eprintln!("{} MB of a reserve of 512 MB are left", shell.run(&free_megabytes).trim());
    Report::wait_for_warning(host, "the database of careless takes no writes").unwrap();

    shell.run(&psql("careless", "SELECT count(*) FROM things; TRUNCATE things"));
    Report::wait_until_warning_is_gone(host, "takes no writes").unwrap();
    shell.run(&format!("{insert}; flynn -a careless delete -y --purge"));

    Report::wait_for_warning(host, "% full").unwrap();
    shell.run(&format!("rm {file}"));
    Report::wait_until_warning_is_gone(host, "% full").unwrap();
}

mod slow {
    use super::*;

    #[test]
    fn a_careless_app_takes_nothing_from_another_app_or_from_the_api() {
        let mut platform =
            Platform::up(ClusterOptions { disk_bytes: Some(4 << 30), ..ClusterOptions::default() }).unwrap();
        platform.client_delay = Duration::from_millis(100);
        let host = platform.cluster.host(0);
        let user = User::at(&platform).unwrap();
        let shell = Repository::new(&platform, &user, "shell");

        let shop = create_app(&platform, &shell, "orders", &[("writer", WELL_BEHAVED)]);
        create_app(&platform, &shell, "careless", &[("leak", LEAK), ("transaction", OPEN_TRANSACTION)]);
        the_promised_extensions_work(&shell);
        the_server_gets_the_memory_of_a_small_host(&shell);
        shell.run(&psql("careless", "CREATE TABLE things (name text) WITH (autovacuum_enabled = off)"));
        shell.run(&format!("{}; flynn -a orders scale writer=1", psql("orders", "CREATE TABLE orders (id int)")));
        platform.start_shop(&Platform::image("slugrunner").unwrap(), 1).unwrap();

        let (((), requests), api_writes) = while_writing(&platform, &shop, &[0], |_| {
            under_load(&platform, "shop", || {
                it_leaks_connections(&shell, host);
                it_runs_large_queries(&shell, host);
                it_leaves_a_transaction_open(&shell);
                it_forks_and_floods_its_log(&platform, &shell);
                it_fills_the_disk(&shell, host);
            })
        });

        assert!(requests.failed.is_empty(), "{:?}", requests.failed);
        assert_eq!(api_writes.failures, [""; 0]);
        assert_eq!(api_writes.lost(&platform, &shop).unwrap(), [0_u64; 0]);
        let log = shell.run("flynn -a orders log");
        assert!(log.contains("written") && !log.contains("FAILED"), "{log}");
        platform.cluster.down().unwrap();
    }
}
