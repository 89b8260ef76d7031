//! What `git push` says is what visitors of the app see: a site that runs is never lost by it, and a push that is refused has
//! changed nothing.

use std::time::Instant;

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Person, Platform};

use crate::people_push_code::{Repository, assert_contains};

/// Compiles until the app has got other jobs.
const WAITS: &str = "jobs() { getent hosts shop-web.discoverd; }
before=$(jobs); echo building; while [ \"$(jobs)\" = \"$before\" ]; do sleep 0.1; done";
/// A hook of the client, which runs when git has read what there is, and before it sends anything.
const COLLEAGUE: &str = "#!/bin/sh
set -e
unset $(git rev-parse --local-env-vars)
cd ../colleague
echo three >site/index.html
git -c user.name=C -c user.email=c@localhost commit -qam three
git push -q origin main
";

/// Text as PowerShell's `>` writes it.
fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn answer(platform: &Platform, name: &str) -> String {
    platform.get(name, "/").unwrap().text().trim().to_owned()
}

#[test]
fn what_a_push_says_is_what_visitors_see() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let person = Person::at(&platform).unwrap();
    an_app_that_listens_at_home_is_told_within_seconds(&platform, &person);
    let site = Repository::new(&platform, &person, "shop");
    site.run("flynn create shop");
    a_procfile_from_windows_is_read(&platform, &site);
    a_push_never_removes_the_site(&platform, &site);
    what_is_set_during_a_build_stays(&site);
    a_push_that_git_would_refuse_deploys_nothing(&platform, &site);
    other_branches_come_and_go(&site);
}

fn an_app_that_listens_at_home_is_told_within_seconds(platform: &Platform, person: &Person<'_>) {
    let app = Repository::new(platform, person, "home");
    app.run("flynn create home");
    app.commit("index.html", "hello\n");
    app.commit("Procfile", "web: PORT=127.0.0.1:$PORT /runner/static .\n");
    let begin = Instant::now();
    let said = app.push_until("'It must listen on'", "");
    assert_contains(&said, &["the app listens on 127.0.0.1:8080. It must listen on 0.0.0.0"]);
    assert!(begin.elapsed() < CHANGE_TIMEOUT / 2, "{:?}", begin.elapsed());
    // Whoever has read that interrupts the push, mends the code and pushes again.
    app.commit("Procfile", "web: /runner/static .\n");
    let said = wait_until(CHANGE_TIMEOUT / 2, "the next push is taken", || match app.attempt("git push flynn main") {
        (true, said) => Ok(said),
        (false, said) => Err(said),
    });
    assert_contains(&said.unwrap(), &["Application deployed"]);
    platform.wait_answer("home", "hello", CHANGE_TIMEOUT).unwrap();
}

fn a_procfile_from_windows_is_read(platform: &Platform, site: &Repository<'_>) {
    site.commit("index.html", "the default\n");
    site.write("Procfile", &utf16("web: /runner/static site\r\n"));
    site.commit("site/index.html", "as the Procfile says\n");
    assert_contains(&site.run("git push flynn main"), &["Procfile declares types -> web", "Application deployed"]);
    platform.wait_answer("shop", "as the Procfile says", CHANGE_TIMEOUT).unwrap();
}

fn a_push_never_removes_the_site(platform: &Platform, site: &Repository<'_>) {
    let before = site.run("git ls-remote flynn");
    site.commit("Procfile", "worker: sleep 1000\n");
    let said = site.refused("git push flynn main");
    assert_contains(&said, &["the new code has no process type `web`", "run `flynn scale web=0` first"]);
    site.commit("Procfile", "web /runner/static site\n");
    let said = site.refused("git push flynn main");
    assert_contains(&said, &["no line of the Procfile is of the form `type: command`, such as line 1"]);
    assert_eq!(site.run("git ls-remote flynn"), before);
    assert_eq!(answer(platform, "shop"), "as the Procfile says");

    // Whoever means it says so. Other types go as at Heroku, and the push says that.
    site.commit("Procfile", "worker: sleep 1000\n");
    let said = site.run("flynn scale web=0; git push flynn main; flynn scale worker=1");
    assert_contains(&said, &["Application deployed", "No `worker` job runs: `flynn scale worker=1` starts one"]);
    site.commit("Procfile", "web: /runner/static site\n");
    let said = site.run("git push flynn main; flynn scale web=1");
    assert_contains(&said, &["The new code has no process type `worker`: what runs of it stops (1)"]);
    platform.wait_answer("shop", "as the Procfile says", CHANGE_TIMEOUT).unwrap();
}

fn what_is_set_during_a_build_stays(site: &Repository<'_>) {
    site.pack("site/waits.tgz", WAITS);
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
    platform.wait_answer("shop", "one", CHANGE_TIMEOUT).unwrap();
    site.run("git clone -q $(git remote get-url flynn) ../colleague; git switch -qc work");
    site.commit("site/index.html", "two\n");
    site.run("git tag -am second v2");
    let said = site.refused("git push flynn v2:refs/heads/main");
    assert_contains(&said, &["git push flynn 'TAG^{commit}:main'", "[remote rejected] v2 -> main"]);
    assert_eq!(answer(platform, "shop"), "one");

    // Somebody else pushes in the middle of this push.
    site.write(".git/hooks/pre-push", COLLEAGUE.as_bytes());
    let said = site.refused("chmod +x .git/hooks/pre-push; git push flynn work:main");
    assert_contains(&said, &["Another push has changed main since this one began"]);
    assert_eq!(answer(platform, "shop"), "three");
    // A branch cannot be below another one.
    let said = site.refused("rm .git/hooks/pre-push; git push -f flynn work:main work:refs/heads/main/next");
    assert_contains(&said, &["cannot be changed", "refs/heads/main"]);
    assert_eq!(answer(platform, "shop"), "three");

    let said = site.run("git push -f flynn 'v2^{commit}:main' v2");
    assert_contains(&said, &["Application deployed", "[new tag]"]);
    platform.wait_answer("shop", "two", CHANGE_TIMEOUT).unwrap();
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
