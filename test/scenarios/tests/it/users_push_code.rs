//! Users deploy by `git push`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use flynn_harness::{ClusterOptions, repeats, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Platform, User, seeded_rng, under_load};
use flynn_test_support::tokens::Authority;
use flynn_types::controller::{App, JobState};
use http::{Method, StatusCode};
use rand::seq::IteratorRandom as _;
use serde_json::Value;

use crate::platforms_survive::{Victim, kill};

/// How long the cluster may take to detect a dead host and take over its work.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(120);
/// A build that tries to reach discoverd, the host API and the blob store, and then hangs.
const PROBING_BUILD: &str = r#"
ask() { curl -s -m 3 -o /dev/null -w "%{http_code} " "$2" >"$TMPDIR/$1"; }
host=${DISCOVERD%:1111}
ask 1 $DISCOVERD/services/controller/instances & ask 2 $host:1113/host/jobs & ask 3 http://blobstore.discoverd/?dir=/ & wait
echo "answers: $(cat "$TMPDIR"/[123])"
env | grep KEY
echo hanging; sleep 1000"#;
/// A build that prints ten megabytes, then exhausts its memory and disk.
const EXHAUSTING_BUILD: &str =
    "echo \"has $MEMORY_AVAILABLE MB\"; yes $(head -c 999 /dev/zero | tr '\\0' .) | head -n 10000
tail /dev/zero; cat /dev/zero >~/big; exit 9";

/// Requests to the git and image servers: with and without a valid key, for existing and missing objects.
const REQUESTS: &str = r#"
ask() { curl -sk --resolve "*:443:$ADDRESS" -o ../answer -w '%{http_code} %header{www-authenticate}%{content_type}\n' "$@"; }
git=https://git.demo.localhost layer=https://images.demo.localhost/layer/$(printf %064d 0)
ask $git/.well-known/status
ask "$git/site.git/info/refs?service=git-upload-pack"
ask -u x:wrong "$git/site.git/info/refs?service=git-upload-pack"
ask $layer
ask() { command curl -sk --resolve "*:443:$ADDRESS" -u "x:$KEY" -o ../answer -w '%{http_code} %{content_type}\n' "$@"; }
ask $git/site.git/info/refs
ask $git/site.git/HEAD
ask -X POST $git/SITE.git/git-receive-pack
ask "$git/none.git/info/refs?service=git-upload-pack"
ask "$git/site/info/refs?service=git-receive-pack"
head -c 35 ../answer
ask $layer
ask --data-binary 'another layer' $layer
ask $layer
"#;
const EXPECTED_RESPONSES: &str = "200 application/json
401 Basictext/plain; charset=utf-8
401 Basictext/plain; charset=utf-8
401 
404 text/plain; charset=utf-8
403 text/plain; charset=utf-8
403 text/plain; charset=utf-8
404 text/plain; charset=utf-8
200 application/x-git-receive-pack-advertisement
001f# service=git-receive-pack
0000404 text/plain; charset=utf-8
400 application/json
404 text/plain; charset=utf-8
";

/// Text as PowerShell's `>` writes it.
pub(crate) fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// A user's git repository.
pub(crate) struct Repository<'a> {
    user: &'a User<'a>,
    pub(crate) dir: PathBuf,
}

impl<'a> Repository<'a> {
    /// Creates an empty repository.
    pub(crate) fn new(platform: &Platform, user: &'a User<'a>, name: &str) -> Self {
        let dir = platform.cluster.dir().join(name);
        std::fs::create_dir_all(&dir).unwrap();
        let repository = Self { user, dir };
        repository.run("git init -q -b main; git config user.name P; git config user.email p@localhost");
        repository
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Runs a command line that must succeed.
    pub(crate) fn run(&self, line: &str) -> String {
        let (succeeded, output) = self.attempt(line);
        assert!(succeeded, "{line}: {output}");
        output
    }

    pub(crate) fn attempt(&self, line: &str) -> (bool, String) {
        let output = self.user.shell(&self.dir, line).unwrap().output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Starts a push, runs `then` once it has printed `word`, and interrupts it. Returns the output of both.
    pub(crate) fn push_until(&self, word: &str, then: &str) -> String {
        self.run(&format!(
            ": >../push # clears the output of an earlier push
            setsid git push flynn main >../push 2>&1 & pid=$!
            until grep -q {word} ../push; do kill -0 $pid || {{ cat ../push; exit 1; }}; sleep 0.1; done
            {then}
            kill -- -$pid; cat ../push"
        ))
    }

    /// Runs a command line that must fail.
    pub(crate) fn refused(&self, line: &str) -> String {
        let (succeeded, output) = self.attempt(line);
        assert!(!succeeded, "{line}: {output}");
        output
    }

    /// Adds a buildpack whose compilation is this shell script.
    pub(crate) fn add_buildpack(&self, name: &str, compile: &str) {
        let bin = self.dir.join("../pack/bin");
        std::fs::create_dir_all(&bin).unwrap();
        for (hook, script) in [("detect", "echo ours"), ("release", "echo"), ("compile", compile)] {
            std::fs::write(bin.join(hook), format!("#!/bin/bash\n{script}\n")).unwrap();
        }
        self.run(&format!(
            "chmod +x ../pack/bin/*; tar -czf {name} -C ../pack bin; git add {name}; git commit -qm pack"
        ));
    }

    pub(crate) fn commit(&self, file: &str, content: &str) {
        self.write(file, content.as_bytes());
        self.run(&format!("git add -A; git commit -qm '{file}'"));
    }

    pub(crate) fn write(&self, file: &str, content: &[u8]) {
        let path = self.dir.join(file);
        std::fs::create_dir_all(path.parent().unwrap_or(Path::new("/"))).unwrap();
        std::fs::write(path, content).unwrap();
    }
}

pub(crate) fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

#[test]
fn a_push_deploys_an_app() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let user = User::at(&platform).unwrap();
    let site = Repository::new(&platform, &user, "site");
    site.commit("Procfile", "web: echo no config; exit 3\n");
    assert_contains(&site.run("flynn create site; git ls-remote flynn"), &["Created site"]);
    let key = "KEY=$(flynn -a controller env get AUTH_KEY)";
    let responses = site.run(&format!("ADDRESS={}; {key}{REQUESTS}", platform.cluster.host(0).ip()));
    assert_eq!(responses, EXPECTED_RESPONSES);
    let expected = "The push must include a change to the master or main branch to be deployed.";
    assert_contains(&site.refused("git push flynn main:other"), &[expected]);
    assert_contains(&site.refused("git push flynn main"), &["no config", "ERROR: Initial web job failed to start"]);

    site.run("flynn meta set git.branch=live");
    assert_contains(&site.refused("git push flynn main"), &["a change to the live branch"]);
    site.run("flynn meta unset git.branch; git rm -q Procfile");
    site.commit("film", "version https://git-lfs.github.com/spec/v1\noid sha256:4d7a\nsize 12345\n");
    site.commit("index.html", "one\n");
    let steps = [
        "Building site",
        "Git LFS has the content of 1 of the files, such as film",
        "Creating release",
        "Scaling initial release to web=1",
        "Initial web job started",
        "Application deployed",
        "http://site.demo.localhost",
        "* [new branch]      main -> main",
    ];
    assert_contains(&site.run("git push flynn main"), &steps);
    platform.wait_for_response("site", "one", CHANGE_TIMEOUT).unwrap();
    site.run("git tag one");

    // A failed release command prevents the deployment.
    site.commit("index.html", "two\n");
    site.commit("Procfile", "web: /runner/static .\nrelease: echo migrating; exit 7\n");
    let steps = ["migrating", "ERROR: the release command failed with exit status 7"];
    assert_contains(&site.refused("git push flynn main"), &steps);
    assert_eq!(platform.get("site", "/").unwrap().text(), "one\n");
    site.commit("Procfile", "web: /runner/static .\nrelease: echo migrated; sleep 1\n");
    site.add_buildpack("nosy.tgz", PROBING_BUILD);
    site.add_buildpack("greedy.tgz", EXHAUSTING_BUILD);
    a_deployment_continues_without_its_push(&platform, &site);
    let cloned = site.run("git clone -q $(git remote get-url flynn) ../copy; git -C ../copy log --format=%s");
    assert_eq!(cloned, site.run("git log --format=%s"));
    code_is_fetched_from_elsewhere(&platform, &site);
    tokens_push_only_with_permission(&platform, &site);
    system_apps_die_during_pushes(&platform, &site);

    crate::images_are_pushed::an_image_is_pushed(&platform, &user);
    crate::dockerfiles_are_built::a_dockerfile_is_built(&platform, &user);
    a_build_ends_with_its_push(&platform, &site);
    a_build_that_exceeds_its_limits_fails(&platform, &site);
    assert_contains(&site.run("flynn build"), &["  deployed  ", "  failed    "]);
    oversized_uploads_are_refused(&site);
}

fn oversized_uploads_are_refused(site: &Repository<'_>) {
    site.run("flynn -a gitreceive env set MAX_PUSH_SIZE=1MB & flynn -a tarreceive env set MAX_LAYER_SIZE=1MB; wait $!");
    site.run("head -c 40000000 /dev/urandom >big; git add big; git commit -qm big");
    assert_contains(&site.refused("git push flynn main"), &["pack exceeds maximum allowed size"]);
    let image = format!("mkdir -p ../big/one; mv big ../big/one; cd ../big; {}", crate::images_are_pushed::IMAGE);
    let output = site.refused(&format!("{image}flynn -a site docker push image.tar"));
    assert_contains(&output, &["the layer is longer than 1048576 bytes"]);
}

fn a_deployment_continues_without_its_push(platform: &Platform, site: &Repository<'_>) {
    site.push_until("migrated", "");
    platform.wait_for_response("site", "two", CHANGE_TIMEOUT).unwrap();
    site.run("timeout 30 sh -c 'until git ls-remote flynn main | grep $(git rev-parse main); do sleep 0.1; done'");
}

/// Deploys a submodule, and code fetched from a URL. Both use this app's own repository.
fn code_is_fetched_from_elsewhere(platform: &Platform, site: &Repository<'_>) {
    let key = site.run("flynn -a controller env get AUTH_KEY");
    let url = format!("http://x:{}@gitreceive.discoverd:5000/site.git", key.trim());
    site.run("git switch -qc nested; mkdir own; git update-index --add --cacheinfo 160000,$(git rev-parse one),own");
    std::fs::write(site.dir.join(".gitmodules"), format!("[submodule \"own\"]\npath = own\nurl = {url}\n")).unwrap();
    site.run("git add .gitmodules; git commit -qm nested; flynn create -r '' fetched");
    let refused = site.refused("git push $(git remote get-url flynn | sed s/site/fetched/) nested:main");
    assert_contains(&refused, &["cannot fetch from gitreceive.discoverd: the network rules keep fetched away"]);
    assert_eq!(platform.api(Method::PUT, "/network/public-services/gitreceive", None).unwrap().status, StatusCode::OK);
    assert_contains(&site.run("git push $(git remote get-url flynn | sed s/site/fetched/) nested:main"), &["deployed"]);
    assert_eq!(platform.get("fetched", "/own/index.html").unwrap().text(), "one\n");
    let fetched =
        site.run(&format!("git switch -q main; flynn -a taffy run taffy fetched {url} main $(git rev-parse main)"));
    assert_contains(&fetched, &["Fetching main of", "Application deployed"]);
    assert_eq!(platform.get("fetched", "/own/index.html").unwrap().status, StatusCode::NOT_FOUND);
    assert_contains(&site.run("flynn -a fetched build again"), &["Application deployed"]);
}

/// Uses access tokens from a login server that the cluster trusts.
fn tokens_push_only_with_permission(platform: &Platform, site: &Repository<'_>) {
    let authority = Authority::default();
    site.run(&format!("flynn -a controller env set ACCESS_TOKEN_KEY={}", authority.public_key()));
    let id = platform.call(Method::GET, "/apps/site", Value::Null).unwrap()["id"].as_str().unwrap().to_owned();
    let remote = |permission: &str| {
        let token = authority.token(&[(&id, permission)]);
        format!("$(git remote get-url flynn | sed 's#//#//Bearer:{token}@#; s#/site#/{id}#')")
    };
    site.commit("index.html", "by token\n");
    assert_contains(&site.run(&format!("git ls-remote {}", remote("app:read"))), &["refs/heads/main"]);
    assert_contains(&site.refused(&format!("git push {} main", remote("app:read"))), &["Authentication failed"]);
    assert_contains(&site.run(&format!("git push {} main one", remote("app:deploy"))), &["Application deployed"]);
    assert_contains(&site.run("git ls-remote flynn"), &["refs/heads/main", "refs/tags/one"]);
    platform.wait_for_response("site", "by token", CHANGE_TIMEOUT).unwrap();
}

/// Kills one system app during a push, or more with `FLYNN_TEST_REPEAT`. The app stays up, the push reports its result,
/// and the next push works.
fn system_apps_die_during_pushes(platform: &Platform, site: &Repository<'_>) {
    let mut random = seeded_rng("users_push_code");
    let parts = [("controller", "web"), ("blobstore", "web"), ("gitreceive", "app")];
    for (app, kind) in parts.into_iter().sample(&mut random, repeats().div_ceil(10)) {
        site.commit("index.html", &format!("without {app}\n"));
        let ((succeeded, output), load) = under_load(platform, "site", || {
            std::thread::scope(|scope| {
                let pushed = scope.spawn(|| site.attempt("git push flynn main"));
                wait_until(CHANGE_TIMEOUT, "the build has begun", || match no_build(platform) {
                    Ok(()) => Err("there is none".to_owned()),
                    Err(_) => Ok(()),
                })
                .unwrap();
                kill(platform, Victim::Job(app, kind), &mut random);
                pushed.join().unwrap()
            })
        });
        assert!(load.failed.is_empty(), "{app}: {:?}", load.failed);
        if !succeeded {
            assert_reports_error(&output);
            wait_until(CHANGE_TIMEOUT, "the next push works", || match site.attempt("git push flynn main") {
                (true, _) => Ok(()),
                (false, output) => Err(output),
            })
            .unwrap();
        }
        platform.wait_for_response("site", &format!("without {app}"), CHANGE_TIMEOUT).unwrap();
    }
}

fn a_build_ends_with_its_push(platform: &Platform, site: &Repository<'_>) {
    // The app serves its own next buildpack.
    site.run(
        "flynn env set BUILDPACK_URL=http://site-web.discoverd:8080/nosy.tgz; git commit -q --allow-empty -m again",
    );
    let output = site.push_until("hanging", "git push flynn main && exit 1 || true");
    assert_contains(&output, &["Another push to this app", "answers: 000 000 000"]);
    assert!(!output.contains("KEY="), "{output}");
    wait_until(Duration::from_secs(10), "the build's job is down", || no_build(platform)).unwrap();
    // The receiver stores the log while the job exits. Until then, the last build is the one before.
    let log = wait_until(CHANGE_TIMEOUT, "the build's log is stored", || {
        let log = site.run("flynn build log");
        if log.contains("hanging") { Ok(log) } else { Err(log) }
    });
    assert_contains(&log.unwrap(), &["the client disconnected"]);
    // git clients wait forever if a truncated response looks complete.
    let output =
        site.push_until("hanging", "pkill -9 -f '[g]it receive-pack'; set +e; timeout 30 tail -f /dev/null --pid=$pid");
    assert_contains(&output, &["git was ended in the middle of this push", "fatal: "]);
}

fn no_build(platform: &Platform) -> Result<(), String> {
    let states = states_of_builds(platform)?;
    if states.contains(&Some(JobState::Up)) { Err(format!("{states:?}")) } else { Ok(()) }
}

fn states_of_builds(platform: &Platform) -> Result<Vec<Option<JobState>>, String> {
    let app = App { id: "site".into(), ..App::default() };
    let jobs = platform.jobs(&app).map_err(|err| format!("{err:#}"))?;
    Ok(jobs.iter().filter(|job| job.kind == "slugbuilder").map(|job| job.state).collect())
}

/// Needs three hosts. The user is on the first one, which stays up.
pub(crate) fn a_build_loses_its_host(platform: &Platform) {
    platform.use_router_of(0);
    let user = User::at(platform).unwrap();
    let site = Repository::new(platform, &user, "site");
    site.commit("index.html", "one\n");
    // Its output keeps data in flight, so that keep-alive probes cannot detect the loss.
    site.add_buildpack("slow.tgz", "for line in $(seq 100000); do echo working; sleep 0.01; done");
    site.run("flynn create site; git push flynn main");
    site.run("flynn env set BUILDPACK_URL=http://site-web.discoverd:8080/slow.tgz");
    site.commit("index.html", "two\n");
    let lost = loop {
        site.run("setsid sh -c 'echo $$ >../pid; git push flynn main; echo ended $?' >../push 2>&1 </dev/null &");
        let host = wait_until(CHANGE_TIMEOUT, "the build has begun", || host_of_build(platform)).unwrap();
        if host > 0 {
            break host;
        }
        site.run("kill -- -$(cat ../pid)");
        wait_until(CHANGE_TIMEOUT, "the build's job is down", || no_build(platform)).unwrap();
    };
    wait_until(CHANGE_TIMEOUT, "the build prints", || {
        Some(site.run("cat ../push")).filter(|it| it.contains("working")).ok_or("nothing")
    })
    .unwrap();
    let host = platform.cluster.host(lost);
    // The last output still arrives, but its acknowledgement does not.
    (0..3).filter(|other| *other != lost).for_each(|other| platform.cluster.cut_one_way(other, lost).unwrap());
    host.lose_power().unwrap();
    platform.cluster.heal().unwrap();
    platform.wait_for_response("site", "one", FAILOVER_TIMEOUT).unwrap();
    let output = wait_until(FAILOVER_TIMEOUT, "the push has ended", || {
        let output = site.run("grep -v working ../push");
        if output.contains("\nended ") { Ok(output) } else { Err(output) }
    });
    assert_reports_error(&output.unwrap());
    wait_until(FAILOVER_TIMEOUT, "the next push works", || {
        match site.attempt("flynn env unset BUILDPACK_URL; git push flynn main") {
            (true, _) => Ok(()),
            (false, output) => Err(output),
        }
    })
    .unwrap();
    platform.wait_for_response("site", "two", CHANGE_TIMEOUT).unwrap();
    site.run("flynn delete --yes");
    host.start().unwrap();
}

/// The number of the host where code is built.
fn host_of_build(platform: &Platform) -> Result<usize, String> {
    let app = App { id: "site".into(), ..App::default() };
    let jobs = platform.jobs(&app).map_err(|err| format!("{err:#}"))?;
    let build = jobs.iter().find(|job| job.kind == "slugbuilder" && job.state == Some(JobState::Up));
    let build = build.ok_or_else(|| format!("{jobs:?}"))?;
    platform.cluster.hosts().position(|host| host.id() == build.host_id).ok_or_else(|| build.host_id.clone())
}

/// Asserts that a failed push printed an error.
fn assert_reports_error(output: &str) {
    assert!(["ERROR: ", "fatal: ", "error: "].iter().any(|word| output.contains(word)), "{output}");
}

fn a_build_that_exceeds_its_limits_fails(platform: &Platform, site: &Repository<'_>) {
    site.run("flynn limit set slugbuilder memory=200MB temp_disk=300MB");
    site.run("flynn env set BUILDPACK_URL=http://site-web.discoverd:8080/greedy.tgz");
    let reasons = ["needed more memory", "filled its disk", "the build failed with exit status 9"];
    assert_contains(&site.refused("git push flynn main"), &reasons);
    let log = site.run("flynn build log");
    assert!(log.len() < 5_000_000, "{}", log.len());
    assert_contains(&log, &["has 200 MB", "bytes are left out", reasons[0], reasons[1]]);
    assert_eq!(platform.get("site", "/").unwrap().status, StatusCode::OK);
    // This includes jobs that exited while the controller was down, which are reconciled every 30 s.
    wait_until(CHANGE_TIMEOUT, "every build's job is down", || match states_of_builds(platform)? {
        states if states.iter().all(|state| *state == Some(JobState::Down)) => Ok(()),
        states => Err(format!("{states:?}")),
    })
    .unwrap();
}
