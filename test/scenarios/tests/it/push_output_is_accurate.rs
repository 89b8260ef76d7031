//! The output of `git push` matches what the app's visitors see. A push never takes a running site down, and a refused
//! push changes nothing.

use std::time::Instant;

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User};

use crate::users_push_code::{Repository, assert_contains, utf16};

/// A build that runs until the app's jobs have been replaced.
const WAITING_BUILD: &str = "jobs() { getent hosts shop-web.discoverd; }
before=$(jobs); echo building; while [ \"$(jobs)\" = \"$before\" ]; do sleep 0.1; done";
/// A pre-push hook that makes a competing push after git has read the remote refs, and before it sends anything.
const COMPETING_PUSH: &str = "#!/bin/sh
set -e
unset $(git rev-parse --local-env-vars)
cd ../colleague
echo three >site/index.html
git -c user.name=C -c user.email=c@localhost commit -qam three
git push -q origin main
";

fn front_page(platform: &Platform, name: &str) -> String {
    platform.get(name, "/").unwrap().text().trim().to_owned()
}

#[test]
fn push_output_matches_what_visitors_see() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let user = User::at(&platform).unwrap();
    listening_on_loopback_is_reported_within_seconds(&platform, &user);
    let site = Repository::new(&platform, &user, "shop");
    site.run("flynn create shop");
    a_procfile_from_windows_is_read(&platform, &site);
    a_push_never_removes_the_site(&platform, &site);
    env_changes_during_a_build_are_preserved(&site);
    a_push_that_git_would_refuse_deploys_nothing(&platform, &site);
    other_branches_come_and_go(&site);
}

fn listening_on_loopback_is_reported_within_seconds(platform: &Platform, user: &User<'_>) {
    let app = Repository::new(platform, user, "home");
    app.run("flynn create home");
    app.commit("index.html", "hello\n");
    app.commit("Procfile", "web: PORT=127.0.0.1:$PORT /runner/static .\n");
    let started_at = Instant::now();
    let output = app.push_until("'It must listen on'", "");
    assert_contains(&output, &["the app listens on 127.0.0.1:8080. It must listen on 0.0.0.0"]);
    assert!(started_at.elapsed() < CHANGE_TIMEOUT / 2, "{:?}", started_at.elapsed());
    // The user interrupts the push, fixes the code and pushes again.
    app.commit("Procfile", "web: /runner/static .\n");
    let output =
        wait_until(CHANGE_TIMEOUT / 2, "the next push is taken", || match app.attempt("git push flynn main") {
            (true, output) => Ok(output),
            (false, output) => Err(output),
        });
    assert_contains(&output.unwrap(), &["Application deployed"]);
    platform.wait_for_response("home", "hello", CHANGE_TIMEOUT).unwrap();
}

fn a_procfile_from_windows_is_read(platform: &Platform, site: &Repository<'_>) {
    site.commit("index.html", "the default\n");
    site.write("Procfile", &utf16("web: /runner/static site\n"));
    site.commit("site/index.html", "as the Procfile says\n");
    assert_contains(&site.run("git push flynn main"), &["Procfile declares types -> web", "Application deployed"]);
    platform.wait_for_response("shop", "as the Procfile says", CHANGE_TIMEOUT).unwrap();
}

fn a_push_never_removes_the_site(platform: &Platform, site: &Repository<'_>) {
    let before = site.run("git ls-remote flynn");
    site.commit("Procfile", "worker: sleep 1000\n");
    let output = site.refused("git push flynn main");
    assert_contains(&output, &["the new code has no process type `web`", "run `flynn scale web=0` first"]);
    site.commit("Procfile", "web /runner/static site\n");
    let output = site.refused("git push flynn main");
    assert_contains(&output, &["no line of the Procfile is of the form `type: command`, such as line 1"]);
    assert_eq!(site.run("git ls-remote flynn"), before);
    assert_eq!(front_page(platform, "shop"), "as the Procfile says");

    // Removing `web` requires scaling it to 0 first. Other types are removed as on Heroku, and the push reports it.
    site.commit("Procfile", "worker: sleep 1000\n");
    let output = site.run("flynn scale web=0; git push flynn main; flynn scale worker=1");
    assert_contains(&output, &["Application deployed", "No `worker` job runs: `flynn scale worker=1` starts one"]);
    site.commit("Procfile", "web: /runner/static site\n");
    let output = site.run("git push flynn main; flynn scale web=1");
    assert_contains(&output, &["The new code has no process type `worker`: what runs of it stops (1)"]);
    platform.wait_for_response("shop", "as the Procfile says", CHANGE_TIMEOUT).unwrap();
}

fn env_changes_during_a_build_are_preserved(site: &Repository<'_>) {
    site.add_buildpack("site/waits.tgz", WAITING_BUILD);
    site.run("git push flynn main; flynn env set BUILDPACK_URL=http://shop-web.discoverd:8080/waits.tgz");
    site.commit("site/index.html", "one\n");
    site.run(
        "git push flynn main >../push 2>&1 & pushed=$!
        until grep building ../push; do kill -0 $pushed; sleep 0.1; done
        flynn env set COLOUR=red
        wait $pushed || { cat ../push; exit 1; }",
    );
    assert_eq!(site.run("flynn env get COLOUR; flynn env unset BUILDPACK_URL >/dev/null 2>&1"), "red\n");
}

fn a_push_that_git_would_refuse_deploys_nothing(platform: &Platform, site: &Repository<'_>) {
    platform.wait_for_response("shop", "one", CHANGE_TIMEOUT).unwrap();
    site.run("git clone -q $(git remote get-url flynn) ../colleague; git switch -qc work");
    site.commit("site/index.html", "two\n");
    site.run("git tag -am second v2");
    let output = site.refused("git push flynn v2:refs/heads/main");
    assert_contains(&output, &["git push flynn 'TAG^{commit}:main'", "[remote rejected] v2 -> main"]);
    assert_eq!(front_page(platform, "shop"), "one");

    // Another user pushes during this push.
    site.write(".git/hooks/pre-push", COMPETING_PUSH.as_bytes());
    let output = site.refused("chmod +x .git/hooks/pre-push; git push flynn work:main");
    assert_contains(&output, &["Another push has changed main since this one began"]);
    assert_eq!(front_page(platform, "shop"), "three");
    // A branch cannot be below another one.
    let output = site.refused("rm .git/hooks/pre-push; git push -f flynn work:main work:refs/heads/main/next");
    assert_contains(&output, &["cannot be changed", "refs/heads/main"]);
    assert_eq!(front_page(platform, "shop"), "three");

    let output = site.run("git push -f flynn 'v2^{commit}:main' v2");
    assert_contains(&output, &["Application deployed", "[new tag]"]);
    platform.wait_for_response("shop", "two", CHANGE_TIMEOUT).unwrap();
    assert_contains(&site.run("git push flynn 'v2^{commit}:main' v2"), &["Everything up-to-date"]);
}

fn other_branches_come_and_go(site: &Repository<'_>) {
    site.commit("site/index.html", "three\n");
    site.run("git push flynn work:main work:old");
    assert_contains(&site.refused("git push -f flynn work^:old"), &["a change to the master or main branch"]);
    assert_contains(&site.refused("git push flynn :main"), &["The branch main is what runs"]);
    assert_contains(&site.run("git push flynn :old :v2"), &["[deleted]"]);
    let left = site.run("git ls-remote flynn");
    assert!(left.contains("refs/heads/main") && !left.contains("old") && !left.contains("v2"), "{left}");
}

mod slow {
    use super::*;

    #[test]
    fn a_push_outlives_the_replacement_of_its_router_and_its_receiver() {
        let platform = Platform::up(ClusterOptions::default()).unwrap();
        let user = User::at(&platform).unwrap();
        let site = Repository::new(&platform, &user, "shop");
        site.run("flynn create shop");
        site.commit("index.html", "one\n");
        // The command takes longer than other jobs get for stopping.
        site.commit("Procfile", "release: echo migrating; sleep 60\nweb: /runner/static .\n");

        let output = site.run(
            "git push flynn main >../push 2>&1 & pushed=$!
            until grep -q migrating ../push; do kill -0 $pushed; sleep 0.1; done
            flynn -a router env set TRIAL=1 & replaced=$!
            flynn -a gitreceive env set TRIAL=1
            wait $replaced
            wait $pushed || { cat ../push; exit 1; }
            cat ../push",
        );

        assert_contains(&output, &["Still waiting for the release command", "Application deployed"]);
    }
}
