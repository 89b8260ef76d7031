//! `flynn cluster restore`: apps come back into the cluster that wrote the backup, and into others.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, CommandOutput, Platform, User};
use http::Method;
use serde_json::Value;

use crate::databases::wait_for_output;
use crate::released_state_opens::samples_of;
use crate::users_push_code::{Repository, assert_contains};

/// Another cluster's domain.
const OTHER_DOMAIN: &str = "other.localhost";

fn succeeds(user: &User<'_>, words: &[&str]) -> CommandOutput {
    let output = user.flynn(words.iter().copied()).unwrap();
    assert_eq!(output.status, 0, "{words:?}: {output:?}");
    output
}

/// Fetches a domain's front page over HTTP.
fn fetch(platform: &Platform, domain: &str) -> Result<String, String> {
    let host = format!("Host: {domain}");
    let url = format!("http://{}/", platform.cluster.host(0).ip());
    let response = platform.cluster.host(0).output(["curl", "-sSf", "-m", "10", "-H", &host, &url]);
    response.map(|text| text.trim().to_owned()).map_err(|err| format!("{err:#}"))
}

fn wait_for_page(platform: &Platform, domain: &str, text: &str) {
    wait_until(CHANGE_TIMEOUT, &format!("{domain} answers {text}"), || match fetch(platform, domain) {
        Ok(response) if response == text => Ok(()),
        other => Err(other),
    })
    .unwrap();
}

fn rows(user: &User<'_>, app: &str, table: &str) -> String {
    let query = format!("SELECT count(*) FROM {table}");
    succeeds(user, &["-a", app, "pg", "psql", "--", "-qAtc", &query]).text().trim().to_owned()
}

/// Bootstraps a single-host cluster with this domain.
fn cluster_of(domain: &str) -> Platform {
    let platform = Platform::hosts(ClusterOptions::default()).unwrap();
    let names = ["controller", "git", "images"].map(|name| format!("{name}.{domain}")).join(" ");
    let add_hosts = format!("echo {} {names} >>/etc/hosts", platform.cluster.host(0).ip());
    platform.cluster.host(0).output(["sh", "-c", &add_hosts]).unwrap();
    let output = platform.bootstrap_command().unwrap().env("CLUSTER_DOMAIN", domain).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    platform
}

fn resolve_git_host(platform: &Platform, user: &User<'_>, dir: &Path, domain: &str) {
    let resolve = format!("git.{domain}:443:{}", platform.cluster.host(0).ip());
    let line = format!("git config --global --add http.curloptResolve {resolve}");
    assert!(user.shell(dir, &line).unwrap().status().unwrap().success());
}

#[test]
fn a_backup_is_restored_into_its_own_cluster_and_into_another() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let user = User::at(&platform).unwrap();
    let site = Repository::new(&platform, &user, "site");
    site.commit("index.html", "before\n");
    site.run("flynn create site; flynn deployment min-uptime 0; git push -q flynn main");
    platform.wait_for_response("site", "before", CHANGE_TIMEOUT).unwrap();
    succeeds(&user, &["-a", "site", "resource", "add", "postgres"]);
    succeeds(&user, &["-a", "site", "env", "set", "COLOUR=red"]);
    site.run("flynn pg psql -- -qc 'CREATE TABLE fish AS SELECT generate_series(1, 100) n'");
    succeeds(&user, &["-a", "site", "scale", "web=2"]);
    succeeds(&user, &["-a", "site", "route", "add", "http", "-s", "site-web", "www.site.test"]);
    site.run("flynn cron add @yearly echo report; flynn route add http --basic-auth ann:s3cret staff.site.test");
    site.run("flynn create -r '' vault; flynn -a vault route remove vault.demo.localhost");
    site.run("flynn team create web; flynn access move web; flynn access protect; flynn token create deployer");
    site.run("flynn resource add postgres --as BIRDS; flynn pg psql --resource BIRDS -- -c 'CREATE TABLE owls ()'");
    site.run("flynn env set QUEUE=$(flynn env get DATABASE_URL)");
    site.run(&format!("{}; flynn route add http --compress -c ../cert -k ../key beta.site.test", certificate("First")));
    // A restore watches the app for this long, which leaves time to interrupt it.
    site.run("flynn deployment min-uptime 10");
    let backup = platform.cluster.dir().join("cluster.tar");
    succeeds(&user, &["cluster", "backup", "-q", "--file", backup.to_str().unwrap()]);

    a_backup_for_a_recipient_needs_its_key(&platform, &user);
    everything_changes(&platform, &user, &site);
    nothing_changes_without_confirmation(&platform, &user, &backup);
    a_second_restore_of_the_app_is_refused(&site, &backup);
    start_a_push_with_an_endless_migration(&site);
    a_restore_is_interrupted(&platform, &user, &backup);
    a_half_restored_app_takes_no_changes(&site);
    site.run("flynn maintenance on; flynn cron remove 1; flynn cron add @monthly echo report; flynn run -d sleep 1000");
    let restored = succeeds(&user, &["cluster", "restore", "-q", "-y", "--file", backup.to_str().unwrap()]);
    assert_eq!(site.run("flynn maintenance; flynn cron | grep -c report; flynn ps -q -t run"), "on\n1\n");
    the_restore_has_ended_the_push(&site);
    site.run("flynn maintenance off");
    let left = ", which an earlier restore has left unfinished";
    assert_contains(&restored.stderr, &["site REPLACES the app and its", left, "site: replaced"]);
    wait_for_page(&platform, "site.demo.localhost", "before");
    wait_for_page(&platform, "www.site.test", "before");
    assert_eq!(rows(&user, "site", "fish"), "100");
    assert_eq!(succeeds(&user, &["-a", "site", "env", "get", "COLOUR"]).text(), "red\n");
    wait_for_page(&platform, "since.demo.localhost", "since");
    no_live_data_was_lost(&user, &site, &restored.stderr);
    a_newer_password_and_certificate_have_stayed(&platform);
    // The repository was restored too, so this push resends the later commits.
    site.commit("index.html", "after\n");
    site.run("flynn deployment min-uptime 0; git push -q flynn main");
    platform.wait_for_response("site", "after", CHANGE_TIMEOUT).unwrap();

    another_team_has_taken_the_name(&site, &backup);
    into_another_cluster(&backup, &site);
}

/// Returns the command that writes `../cert` and `../key` for `beta.site.test`.
fn certificate(organization: &str) -> String {
    format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ../key -out ../cert \
         -subj /O={organization}/CN=beta.site.test -addext subjectAltName=DNS:beta.site.test"
    )
}

fn a_newer_password_and_certificate_have_stayed(platform: &Platform) {
    let host = platform.cluster.host(0);
    let request = format!("curl -skv --resolve beta.site.test:443:{} https://beta.site.test/ 2>&1", host.ip());
    assert_contains(&host.output(["sh", "-c", &request]).unwrap(), &["O=Renewed", "Unauthorized"]);
}

/// Returns while the release command runs. The push writes its output, and at last its status, to the file `../push`.
fn start_a_push_with_an_endless_migration(site: &Repository<'_>) {
    site.commit("Procfile", "web: /runner/static .\nrelease: sleep 1000\n");
    site.run("(set +e; git push flynn main; echo status $?) >../push 2>&1 </dev/null &");
    wait_for_output(site, "flynn ps -t release | grep -c ' up '", "1");
    site.run("git reset -q --hard HEAD~");
}

fn a_half_restored_app_takes_no_changes(site: &Repository<'_>) {
    let state = "flynn -a site resource | wc -l";
    let before = site.run(state);

    let changes = [
        "env set COLOUR=green",
        "resource add postgres --as LATE",
        "resource attach BIRDS --as OWLS",
        "volume add web /data",
        "rename late",
    ];
    for change in changes {
        assert_contains(&site.refused(&format!("flynn {change}")), &["the restore of site is unfinished"]);
    }

    assert_eq!(site.run(state), before);
}

fn the_restore_has_ended_the_push(site: &Repository<'_>) {
    wait_for_output(site, "tail -n 1 ../push", "status 1");
    assert_contains(&site.run("cat ../push"), &["a restore of the app has stopped this push"]);
}

fn no_live_data_was_lost(user: &User<'_>, site: &Repository<'_>, output: &str) {
    assert_contains(output, &["BIRDS STAYS as it is", "use it: aviary", "stays attached as OLD_"]);
    assert_eq!(rows(user, "aviary", "wrens"), "0");
    site.run("flynn pg psql --resource BIRDS -- -c 'TABLE wrens'");

    // The interrupted restore may have left a second replaced database.
    let old_rows = site.run(
        "for old in $(flynn resource -w | grep -oE 'OLD_[0-9A-F]{8}' | sort -u); do
           flynn pg psql --resource $old -- -Atc 'SELECT tablename FROM pg_tables WHERE tableowner = user'
         done",
    );
    assert_contains(&old_rows, &["birds"]);
    assert_eq!(site.run("flynn env get QUEUE"), site.run("flynn env get DATABASE_URL"));
}

fn another_team_has_taken_the_name(site: &Repository<'_>, backup: &Path) {
    site.run("flynn delete -y -r ''; flynn team create other; flynn create -r '' --team other site");

    let refused = site.refused(&format!("flynn cluster restore -q -y --file {}", backup.display()));
    assert_contains(&refused, &["site is REFUSED", "another team (other)", "--app site --as NAME"]);
    let namesake = site.run("flynn -a site resource; flynn -a site cron; flynn -a site route");
    assert!(["postgres", "echo report", "www.site.test"].iter().all(|text| !namesake.contains(text)), "{namesake}");
}

fn a_backup_for_a_recipient_needs_its_key(platform: &Platform, user: &User<'_>) {
    let [file, identity] =
        ["cluster.age", "key.txt"].map(|name| platform.cluster.dir().join(name).display().to_string());
    let key = age::pq::Identity::generate();
    std::fs::write(&identity, age::secrecy::ExposeSecret::expose_secret(&key.to_string())).unwrap();
    let recipient = &key.to_public().to_string();
    succeeds(user, &["cluster", "backup", "-q", "--file", &file, "--recipient", recipient]);
    let refused = user.flynn(["cluster", "restore", "--check", "--file", &file]).unwrap();
    assert_contains(&refused.stderr, &["is encrypted", "--identity"]);
    let checked = succeeds(user, &["cluster", "restore", "--check", "--file", &file, "--identity", &identity]);
    assert_contains(&checked.stderr, &["This is a complete backup"]);
}

/// Changes every part of the app, and creates other apps that are not in the backup. One of them shares a database.
fn everything_changes(platform: &Platform, user: &User<'_>, site: &Repository<'_>) {
    site.commit("index.html", "changed\n");
    site.run("flynn deployment min-uptime 0; git push -q flynn main");
    site.run("flynn pg psql -- -qc 'DROP TABLE fish' -c 'CREATE TABLE birds ()'");
    succeeds(user, &["-a", "site", "env", "set", "COLOUR=blue"]);
    succeeds(user, &["-a", "site", "scale", "web=1"]);
    let routes = succeeds(user, &["-a", "site", "route"]).text();
    let route = routes.lines().find(|line| line.contains("www.site.test"));
    let route = route.and_then(|line| line.split_whitespace().find(|word| word.starts_with("http/")));
    succeeds(user, &["-a", "site", "route", "remove", route.unwrap()]);
    site.run(&certificate("Renewed"));
    site.run("flynn route update beta.site.test --basic-auth bob:s3cret -c ../cert -k ../key");
    let since = Repository::new(platform, user, "since");
    since.commit("index.html", "since\n");
    since.run("flynn create since; git push -q flynn main");
    site.run("flynn create -r '' --team web aviary; flynn -a aviary resource attach site/BIRDS");
    site.run("flynn -a aviary pg psql -- -qc 'CREATE TABLE wrens ()'");
    wait_for_page(platform, "site.demo.localhost", "changed");
}

fn nothing_changes_without_confirmation(platform: &Platform, user: &User<'_>, backup: &Path) {
    let file = backup.to_str().unwrap();
    let checked = succeeds(user, &["cluster", "restore", "--check", "--file", file]);
    assert!(checked.stderr.starts_with("This is a complete backup of the cluster demo.localhost.\n"), "{checked:?}");
    for (input, status, message) in
        [("", 1, "nothing was changed: no confirmation was entered"), ("no\n", 0, "Nothing was changed.")]
    {
        let output = user.flynn_with(["cluster", "restore", "-q", "--file", file], input.as_bytes()).unwrap();
        assert_contains(&output.stderr, &["site REPLACES the app and its", "database", message]);
        assert_eq!(output.status, status);
    }
    assert_eq!(rows(user, "site", "birds"), "0");
    wait_for_page(platform, "site.demo.localhost", "changed");
}

/// A session that holds the app's lock stands in for the first restore, whose timing a test cannot choose.
fn a_second_restore_of_the_app_is_refused(site: &Repository<'_>, backup: &Path) {
    let psql = "flynn -a postgres pg psql -- -d postgres -Atq";
    let locks = "pg_locks WHERE locktype = 'advisory' AND classid = hashtext('flynn-restore')::oid";
    let hold = "SELECT pg_advisory_lock(hashtext('flynn-restore'), hashtext('site')), pg_sleep(600)";
    site.run(&format!("{psql} -c \"{hold}\" >/dev/null 2>&1 </dev/null &"));
    wait_for_output(site, &format!("{psql} -c \"SELECT count(*) FROM {locks}\""), "1");

    let refusal = site.refused(&format!("flynn cluster restore -q -y --file {}", backup.display()));
    assert_contains(&refusal, &["Nothing was changed: another restore is working on the app site"]);
    site.run(&format!("{psql} -c \"SELECT pg_terminate_backend(pid) FROM {locks}\""));
}

/// Kills the restore job while the app is half replaced.
fn a_restore_is_interrupted(platform: &Platform, user: &User<'_>, backup: &Path) {
    let mut restore = user.command(["cluster", "restore", "-q", "-y", "--file", backup.to_str().unwrap()]).unwrap();
    let restore = restore.stderr(Stdio::piped()).spawn().unwrap();
    wait_until(CHANGE_TIMEOUT, "the app is being replaced", || {
        let app = platform.call(Method::GET, "/apps/site", Value::Null).map_err(|err| format!("{err:#}"))?;
        if app["meta"]["flynn-restore-unfinished"].is_string() { Ok(()) } else { Err(app.to_string()) }
    })
    .unwrap();
    let jobs = platform.call(Method::GET, "/apps/postgres/jobs", Value::Null).unwrap();
    let is_restore = |job: &&Value| job["state"] == "up" && job["args"][1] == "restore";
    let job = jobs.as_array().unwrap().iter().find(is_restore).unwrap_or_else(|| panic!("no restore in {jobs}"));
    // The client waits for as long as a job may take to stop.
    succeeds(user, &["-a", "postgres", "kill", job["id"].as_str().unwrap()]);
    let output = restore.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert_contains(&stderr, &["the restore was interrupted", "type the same command again"]);
}

fn into_another_cluster(backup: &Path, site: &Repository<'_>) {
    let platform = cluster_of(OTHER_DOMAIN);
    let user = User::at(&platform).unwrap();
    let dir: PathBuf = platform.cluster.dir();
    resolve_git_host(&platform, &user, &dir, OTHER_DOMAIN);
    let own = Repository::new(&platform, &user, "own");
    own.commit("index.html", "own\n");
    own.run("flynn create own; git push -q flynn main");
    let restored = succeeds(&user, &["cluster", "restore", "-q", "-y", "--file", backup.to_str().unwrap()]);
    assert_contains(&restored.stderr, &["site is new here", "site: restored"]);
    for domain in ["site.other.localhost", "site.demo.localhost", "www.site.test"] {
        wait_for_page(&platform, domain, "before");
    }
    wait_for_page(&platform, "own.other.localhost", "own");
    assert!(!succeeds(&user, &["-a", "vault", "route"]).text().contains("localhost"));
    assert_eq!(rows(&user, "site", "fish"), "100");
    assert_eq!(succeeds(&user, &["-a", "site", "env", "get", "COLOUR"]).text(), "red\n");
    // A user who has the code can push to the new cluster.
    let moved = Repository::new(&platform, &user, "moved");
    moved.run(&format!("git pull -q {}; flynn -a site remote add -y", site.dir().display()));
    assert_contains(&moved.run("flynn cron; flynn releases"), &["echo report", "Set COLOUR"]);
    let access = moved.run("flynn access; flynn token; flynn audit --team web --since 1d");
    assert_contains(&access, &["protected app site belongs to the team web", " deployer ", "Create the token"]);
    moved.run("flynn pg psql --resource BIRDS -- -c 'TABLE owls'");
    assert_contains(&fetch(&platform, "staff.site.test").unwrap_err(), &["401"]);
    moved.commit("index.html", "moved\n");
    moved.run("flynn deployment min-uptime 0; git push -q flynn main");
    wait_for_page(&platform, "site.other.localhost", "moved");
    assert_eq!(rows(&user, "site", "fish"), "100");
}

#[test]
fn a_backup_of_c1e8124_is_restored() {
    restore_the_backup_of("c1e8124");
}

#[test]
fn a_backup_of_e66fa25_is_restored() {
    restore_the_backup_of("e66fa25");
}

/// `shop` was pushed; `box` uses an image that only the old host has.
fn restore_the_backup_of(release: &str) {
    let backup = samples_of(release).join("cluster-backup.tar");
    let platform = cluster_of(OTHER_DOMAIN);
    let user = User::at(&platform).unwrap();
    let restored = succeeds(&user, &["cluster", "restore", "-q", "-y", "--file", backup.to_str().unwrap()]);
    assert_contains(&restored.stderr, &["shop is new here", "shop: restored", "box: restored"]);
    for domain in ["shop.other.localhost", "shop.demo.localhost", "www.shop.test"] {
        wait_for_page(&platform, domain, &format!("written by {release}"));
    }
    assert_eq!(rows(&user, "shop", "orders"), "1000");
    let shop = succeeds(&user, &["-a", "shop", "env"]).text();
    assert_contains(&shop, &["COLOUR=red", r#"NOTE=with spaces, "quotes" and ü"#]);
}
