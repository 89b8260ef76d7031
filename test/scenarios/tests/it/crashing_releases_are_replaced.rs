//! When an app's jobs crash or cannot start, a command that fixes it succeeds, and other commands report the reason.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, CommandOutput, Dependency, Platform, User, busybox, server, under_load};
use flynn_types::controller::{App, Release};
use http::{Method, StatusCode};
use serde_json::json;

use crate::users_push_code::{Repository, assert_contains};

/// Exits if the app already has a job, unless `ALONE=yes` is set. So only one of two jobs stays up.
const SINGLE_INSTANCE: &str = r#"
others() { wget -q -O - "$DISCOVERD/services/$FLYNN_APP_NAME-web/instances" | grep -q addr; }
[ "$ALONE" = yes ] || ! others || exit 3
mkdir /www; echo lonely >/www/index.html; exec httpd -f -p 8080 -h /www"#;

const REQUEST_INTERVAL: Duration = Duration::from_millis(50);

const STRATEGIES: [&str; 4] = ["one-by-one", "all-at-once", "one-down-one-up", "in-batches"];

/// Creates an app with this deployment strategy and a release that serves `replaced`.
fn app(platform: &Platform, strategy: &str, name: &str) -> App {
    let app = platform.create_app(name).unwrap();
    platform.call(Method::POST, &format!("/apps/{}", app.id), json!({"strategy": strategy})).unwrap();
    let first = platform.release(&app, &server("replaced")).unwrap();
    platform.set_release(&app, &first).unwrap();
    app
}

fn deploy(platform: &Platform, app: &App, release: &Release) {
    let deployment = platform.start_deploy(app, release).unwrap();
    assert_eq!(platform.wait_until_deployed(&deployment, CHANGE_TIMEOUT).unwrap(), "complete");
}

fn succeeds(user: &User<'_>, words: &[&str]) {
    let started = Instant::now();
    let printed = user.flynn(words.iter().copied()).unwrap();
    assert_eq!(printed.status, 0, "{words:?}: {printed:?}");
    assert!(
        started.elapsed() < Duration::from_secs(60) * flynn_test_support::timeout::factor(),
        "{words:?}: {:?}",
        started.elapsed()
    );
}

/// Sends requests to an app while `work` runs. After the first success, none may fail.
fn assert_stays_up_once_up(platform: &Platform, name: &str, work: impl FnOnce() + Send) {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            let mut succeeded = 0;
            while !stop.load(Ordering::Relaxed) {
                let response = platform.get(name, "/").map(|response| response.status);
                match response {
                    Ok(StatusCode::OK) => succeeded += 1,
                    bad => assert_eq!(succeeded, 0, "{name} answered well before {bad:?}"),
                }
                std::thread::sleep(REQUEST_INTERVAL);
            }
            succeeded
        });
        work();
        platform.wait_for_response(name, "replaced", CHANGE_TIMEOUT).unwrap();
        stop.store(true, Ordering::Relaxed);
        assert_ne!(client.join().unwrap(), 0, "{name}");
    });
}

#[test]
fn a_release_whose_jobs_begin_to_crash_is_replaced_by_a_new_one_and_by_the_one_before() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let user = User::at(&platform).unwrap();
    let dependency = Dependency::start(&platform).unwrap();
    let new = STRATEGIES.map(|strategy| (strategy, strategy, &["env", "set", "ALONE=yes"][..]));
    let back = ("one-by-one", "back", &["release", "rollback", "--yes"][..]);
    let apps = new.into_iter().chain([back]).map(|(strategy, name, words)| (words, app(&platform, strategy, name)));
    let apps: Vec<_> = apps.collect();
    std::thread::scope(|scope| {
        for (_, app) in &apps {
            scope.spawn(|| {
                let release = platform.release(app, Dependency::CLIENT).unwrap();
                deploy(&platform, app, &release); // nothing ran before
                platform.scale(app, &release, "web", 2).unwrap();
            });
        }
    });

    dependency.stop(apps.iter().map(|(_, app)| app)).unwrap();
    let (platform, user) = (&platform, &user);
    std::thread::scope(|scope| {
        for (words, App { name, .. }) in &apps {
            scope.spawn(move || {
                assert_stays_up_once_up(platform, name, || succeeds(user, &[&["-a", name], *words].concat()));
            });
        }
    });
}

#[test]
fn a_release_that_runs_in_part_is_replaced_without_a_failed_request() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let user = User::at(&platform).unwrap();
    for strategy in STRATEGIES {
        let app = app(&platform, strategy, strategy);
        let single_instance = platform.release(&app, SINGLE_INSTANCE).unwrap();
        deploy(&platform, &app, &single_instance);
        platform.scale(&app, &single_instance, "web", 1).unwrap();
        platform.wait_for_response(&app.name, "lonely", CHANGE_TIMEOUT).unwrap();
        let scaled = user.flynn(["-a", strategy, "scale", "web=2"]).unwrap();
        assert_ne!(scaled.status, 0, "{scaled:?}");
        let ((), load) = under_load(&platform, &app.name, || {
            succeeds(&user, &["-a", strategy, "env", "set", "ALONE=yes"]);
        });
        assert!(load.failed.is_empty() && load.succeeded > 0, "{strategy}: {load:?}");
    }
}

/// Asserts that the command fails within the range of `seconds`, with these `parts` in its stderr.
fn assert_fails_with(user: &User<'_>, words: &[&str], seconds: Range<u64>, parts: &[&str]) {
    let started = Instant::now();
    let CommandOutput { status, stderr, .. } = user.flynn(words.iter().copied()).unwrap();
    let took = started.elapsed();
    assert_eq!(status, 1, "{words:?}: {stderr}");
    assert_contains(&stderr, parts);
    let max = Duration::from_secs(seconds.end) * flynn_test_support::timeout::factor();
    assert!(Duration::from_secs(seconds.start) <= took && took < max, "{words:?} took {took:?}");
}

const CRASHES: &str = "[ \"$BROKEN\" = yes ] && { echo cannot find the configuration; exit 3; }; ";
const CRASHED: &[&str] = &["web job failed to start: exit status 3", "cannot find the configuration"];

mod slow {
    use super::*;

    #[test]
    fn commands_end_with_the_reason_why_jobs_do_not_run() {
        let platform = Platform::up(ClusterOptions::default()).unwrap();
        let user = User::at(&platform).unwrap();
        let (platform, user) = (&platform, &user);
        let running = |name: &str| {
            let app = app(platform, "one-by-one", name);
            let release = platform.release(&app, &format!("{CRASHES}{}", server("well"))).unwrap();
            platform.set_release(&app, &release).unwrap();
            platform.scale(&app, &release, "web", 1).unwrap();
            platform.wait_for_response(name, "well", CHANGE_TIMEOUT).unwrap();
            app
        };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let app = app(platform, "one-by-one", "crashing");
                let release = platform.release(&app, "echo cannot find the configuration; exit 3").unwrap();
                platform.set_release(&app, &release).unwrap();
                assert_fails_with(user, &["-a", "crashing", "scale", "web=2"], 0..30, CRASHED);
                wait_until(CHANGE_TIMEOUT, "the jobs are listed with the reason", || {
                    let jobs = user.flynn(["-a", "crashing", "ps"]).map_err(|err| err.to_string())?.text();
                    if jobs.contains("REASON") && jobs.contains("exit status 3") { Ok(()) } else { Err(jobs) }
                })
                .unwrap();
            });
            scope.spawn(|| {
                running("picky");
                let reason = "cannot start a web job: no host has tag disk=nvme";
                assert_fails_with(user, &["-a", "picky", "scale", "web=2,disk=nvme"], 28..50, &[reason]);
                let jobs = user.flynn(["-a", "picky", "ps"]).unwrap().text();
                assert_contains(&jobs, &["no host has tag disk=nvme"]);
                // The scale request can be reverted.
                succeeds(user, &["-a", "picky", "scale", "web=0"]);
            });
            scope.spawn(|| {
                let app = running("greedy");
                let mut web = Platform::web(&app, &server("greedy"));
                web["resources"] = json!({"memory": {"request": 1_i64 << 50, "limit": 1_i64 << 50}});
                let oversized = platform.release_of(&app, busybox(), web).unwrap();
                let reason = "it requests 1PB of memory, and the largest host, host1, has ";
                assert_fails_with(
                    user,
                    &["-a", "greedy", "release", "rollback", "--yes", &oversized.id],
                    28..50,
                    &[reason],
                );
                platform.wait_for_response("greedy", "well", CHANGE_TIMEOUT).unwrap();
                platform.set_release(&app, &oversized).unwrap();
                assert_fails_with(user, &["-a", "greedy", "scale", "web=1"], 28..50, &[reason]);
            });
            scope.spawn(|| {
                running("configured");
                assert_fails_with(user, &["-a", "configured", "env", "set", "BROKEN=yes"], 0..40, CRASHED);
                platform.wait_for_response("configured", "well", CHANGE_TIMEOUT).unwrap();
            });
            scope.spawn(|| {
                let site = Repository::new(platform, user, "pushed");
                site.commit("index.html", "one\n");
                site.run("flynn create pushed; git push flynn main");
                site.commit("Procfile", "web: echo cannot find the configuration; exit 3\n");
                assert_contains(&site.refused("git push flynn main"), CRASHED);
                platform.wait_for_response("pushed", "one", CHANGE_TIMEOUT).unwrap();
            });
            scope.spawn(|| {
                let dir = platform.cluster.dir().join("image");
                std::fs::create_dir_all(&dir).unwrap();
                let run = |line: &str| user.shell(&dir, line).unwrap().output().unwrap();
                let build_output = run(crate::images_are_pushed::IMAGE);
                assert!(build_output.status.success(), "{build_output:?}");
                let started_at = "flynn create image; flynn -a image docker push image.tar; flynn -a image scale app=1";
                let created = run(started_at);
                assert!(created.status.success(), "{created:?}");
                let broken =
                    run("sed -i 's/\"httpd\"/\"sh\", \"-c\", \"echo cannot find the configuration; exit 3\"/' config.json
                    tar -cf broken.tar manifest.json config.json one.tar two.tar; flynn -a image docker push broken.tar");
                assert_eq!(broken.status.code(), Some(1), "{broken:?}");
                assert_contains(&String::from_utf8_lossy(&broken.stdout), &["app job failed to start: exit status 3"]);
                platform.wait_for_response("image", "second", CHANGE_TIMEOUT).unwrap();
            });
        });
    }
}
