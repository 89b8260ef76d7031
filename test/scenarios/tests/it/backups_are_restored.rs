//! `flynn cluster restore`: apps come back into the cluster that wrote the backup, and into others.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Person, Platform, Printed};
use http::Method;
use serde_json::Value;

use crate::people_push_code::{Repository, assert_contains};

/// What the release at c1e8124 wrote: a pushed app with a database, and one of an image.
const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../released/c1e8124/cluster-backup.tar");

/// Another cluster's domain.
const OTHER: &str = "other.localhost";

fn succeeds(person: &Person<'_>, words: &[&str]) -> Printed {
    let done = person.flynn(words.iter().copied()).unwrap();
    assert_eq!(done.status, 0, "{words:?}: {done:?}");
    done
}

/// What a domain answers over HTTP.
fn answer(platform: &Platform, domain: &str) -> Result<String, String> {
    let (host, url) = (format!("Host: {domain}"), format!("http://{}/", platform.cluster.host(0).ip()));
    let answer = platform.cluster.host(0).output(["curl", "-sSf", "-m", "10", "-H", &host, &url]);
    answer.map(|text| text.trim().to_owned()).map_err(|err| format!("{err:#}"))
}

fn answers(platform: &Platform, domain: &str, text: &str) {
    wait_until(CHANGE_TIMEOUT, &format!("{domain} answers {text}"), || match answer(platform, domain) {
        Ok(answer) if answer == text => Ok(()),
        other => Err(other),
    })
    .unwrap();
}

fn rows(person: &Person<'_>, app: &str, table: &str) -> String {
    let query = format!("SELECT count(*) FROM {table}");
    succeeds(person, &["-a", app, "pg", "psql", "--", "-qAtc", &query]).text().trim().to_owned()
}

/// A cluster of one host with this domain, and somebody who may push there.
fn cluster_of(domain: &str) -> Platform {
    let platform = Platform::hosts(ClusterOptions::default()).unwrap();
    let names = ["controller", "git", "images"].map(|name| format!("{name}.{domain}")).join(" ");
    let known = format!("echo {} {names} >>/etc/hosts", platform.cluster.host(0).ip());
    platform.cluster.host(0).output(["sh", "-c", &known]).unwrap();
    let output = platform.bootstrap_command().unwrap().env("CLUSTER_DOMAIN", domain).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    platform
}

fn reaches_git(platform: &Platform, person: &Person<'_>, folder: &Path, domain: &str) {
    let resolve = format!("git.{domain}:443:{}", platform.cluster.host(0).ip());
    let line = format!("git config --global --add http.curloptResolve {resolve}");
    assert!(person.shell(folder, &line).unwrap().status().unwrap().success());
}

#[test]
fn a_backup_is_restored_into_its_own_cluster_and_into_another() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let person = Person::at(&platform).unwrap();
    let site = Repository::new(&platform, &person, "site");
    site.commit("index.html", "before\n");
    site.run("flynn create site; git push -q flynn main");
    platform.wait_answer("site", "before", CHANGE_TIMEOUT).unwrap();
    succeeds(&person, &["-a", "site", "resource", "add", "postgres"]);
    succeeds(&person, &["-a", "site", "env", "set", "COLOUR=red"]);
    site.run("flynn pg psql -- -qc 'CREATE TABLE fish AS SELECT generate_series(1, 100) n'");
    succeeds(&person, &["-a", "site", "scale", "web=2"]);
    succeeds(&person, &["-a", "site", "route", "add", "http", "-s", "site-web", "www.site.test"]);
    let backup = platform.cluster.dir().join("cluster.tar");
    succeeds(&person, &["cluster", "backup", "-q", "--file", backup.to_str().unwrap()]);

    everything_changes(&platform, &person, &site);
    nothing_changes_without_an_answer(&platform, &person, &backup);
    a_restore_is_interrupted(&platform, &person, &backup);
    let restored = succeeds(&person, &["cluster", "restore", "-q", "-y", "--file", backup.to_str().unwrap()]);
    let left = "site REPLACES the app and its database, which an earlier restore has left unfinished";
    assert_contains(&restored.stderr, &[left, "site: replaced"]);
    answers(&platform, "site.demo.localhost", "before");
    answers(&platform, "www.site.test", "before");
    assert_eq!(rows(&person, "site", "fish"), "100");
    assert_eq!(succeeds(&person, &["-a", "site", "env", "get", "COLOUR"]).text(), "red\n");
    answers(&platform, "since.demo.localhost", "since");
    // The repository is that of the backup: what was pushed since comes again.
    site.commit("index.html", "after\n");
    site.run("git push -q flynn main");
    platform.wait_answer("site", "after", CHANGE_TIMEOUT).unwrap();

    into_another_cluster(&backup, &site);
}

/// Also another app comes, which the backup knows nothing of.
fn everything_changes(platform: &Platform, person: &Person<'_>, site: &Repository<'_>) {
    site.commit("index.html", "changed\n");
    site.run("git push -q flynn main");
    site.run("flynn pg psql -- -qc 'DROP TABLE fish' -c 'CREATE TABLE birds ()'");
    succeeds(person, &["-a", "site", "env", "set", "COLOUR=blue"]);
    succeeds(person, &["-a", "site", "scale", "web=1"]);
    let routes = succeeds(person, &["-a", "site", "route"]).text();
    let route = routes.lines().find(|line| line.contains("www.site.test"));
    let route = route.and_then(|line| line.split_whitespace().find(|word| word.starts_with("http/")));
    succeeds(person, &["-a", "site", "route", "remove", route.unwrap()]);
    let since = Repository::new(platform, person, "since");
    since.commit("index.html", "since\n");
    since.run("flynn create since; git push -q flynn main");
    answers(platform, "site.demo.localhost", "changed");
}

fn nothing_changes_without_an_answer(platform: &Platform, person: &Person<'_>, backup: &Path) {
    let file = backup.to_str().unwrap();
    let checked = succeeds(person, &["cluster", "restore", "--check", "--file", file]);
    assert!(checked.stderr.starts_with("This is a complete backup of the cluster demo.localhost.\n"), "{checked:?}");
    for (answer, status, said) in
        [("", 1, "nothing was changed: there was no answer"), ("no\n", 0, "Nothing was changed.")]
    {
        let asked = person.flynn_with(["cluster", "restore", "-q", "--file", file], answer.as_bytes()).unwrap();
        assert_contains(&asked.stderr, &["site REPLACES the app and its database", said]);
        assert_eq!(asked.status, status);
    }
    assert_eq!(rows(person, "site", "birds"), "0");
    answers(platform, "site.demo.localhost", "changed");
}

/// The job is killed in the moment in which the app is neither the old nor the new one.
fn a_restore_is_interrupted(platform: &Platform, person: &Person<'_>, backup: &Path) {
    let mut restore = person.command(["cluster", "restore", "-q", "-y", "--file", backup.to_str().unwrap()]).unwrap();
    let restore = restore.stderr(Stdio::piped()).spawn().unwrap();
    wait_until(CHANGE_TIMEOUT, "the app is being replaced", || {
        let app = platform.call(Method::GET, "/apps/site", Value::Null).map_err(|err| format!("{err:#}"))?;
        if app["meta"]["flynn-restore-unfinished"].is_string() { Ok(()) } else { Err(app.to_string()) }
    })
    .unwrap();
    let jobs = platform.call(Method::GET, "/apps/postgres/jobs", Value::Null).unwrap();
    let is_restore = |job: &&Value| job["state"] == "up" && job["args"][1] == "restore";
    let job = jobs.as_array().unwrap().iter().find(is_restore).unwrap_or_else(|| panic!("no restore in {jobs}"));
    platform
        .call(Method::DELETE, &format!("/apps/postgres/jobs/{}", job["id"].as_str().unwrap()), Value::Null)
        .unwrap();
    let ended = restore.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(1), "{said}");
    assert_contains(&said, &["the restore was interrupted", "type the same command again"]);
}

fn into_another_cluster(backup: &Path, site: &Repository<'_>) {
    let platform = cluster_of(OTHER);
    let person = Person::at(&platform).unwrap();
    let folder: PathBuf = platform.cluster.dir();
    reaches_git(&platform, &person, &folder, OTHER);
    let own = Repository::new(&platform, &person, "own");
    own.commit("index.html", "own\n");
    own.run("flynn create own; git push -q flynn main");
    let restored = succeeds(&person, &["cluster", "restore", "-q", "-y", "--file", backup.to_str().unwrap()]);
    assert_contains(&restored.stderr, &["site is new here", "site: restored"]);
    for domain in ["site.other.localhost", "site.demo.localhost", "www.site.test"] {
        answers(&platform, domain, "before");
    }
    answers(&platform, "own.other.localhost", "own");
    assert_eq!(rows(&person, "site", "fish"), "100");
    // Somebody who has the code goes on with it there.
    let moved = Repository::new(&platform, &person, "moved");
    moved.run(&format!("git pull -q {}; flynn -a site remote add -y", site.folder().display()));
    moved.commit("index.html", "moved\n");
    moved.run("git push -q flynn main");
    answers(&platform, "site.other.localhost", "moved");
    assert_eq!(rows(&person, "site", "fish"), "100");
}

/// Shop was pushed; box is of an image that only the old host has.
#[test]
fn a_backup_of_the_first_release_is_restored() {
    let platform = cluster_of(OTHER);
    let person = Person::at(&platform).unwrap();
    let restored = succeeds(&person, &["cluster", "restore", "-q", "-y", "--file", RELEASED]);
    assert_contains(&restored.stderr, &["shop is new here", "shop: restored", "box: restored"]);
    for domain in ["shop.other.localhost", "shop.demo.localhost", "www.shop.test"] {
        answers(&platform, domain, "written by c1e8124");
    }
    assert_eq!(rows(&person, "shop", "orders"), "1000");
    let shop = succeeds(&person, &["-a", "shop", "env"]).text();
    assert_contains(&shop, &["COLOUR=red", r#"NOTE=with spaces, "quotes" and ü"#]);
}
