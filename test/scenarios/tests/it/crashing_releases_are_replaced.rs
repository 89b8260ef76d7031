//! Jobs of an app's current release begin to crash, or new ones never run: whoever does something about it succeeds, or is
//! told why not.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use flynn_harness::{ClusterOptions, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Dependency, Person, Platform, Printed, busybox, server, under_load};
use flynn_types::controller::{App, Release};
use http::{Method, StatusCode};
use serde_json::json;

use crate::people_push_code::{Repository, assert_contains};

/// One that ends when its app runs already, unless the release says `ALONE=yes`: of two jobs, only one stays.
const LONELY: &str = r#"
others() { wget -q -O - "$DISCOVERD/services/$FLYNN_APP_NAME-web/instances" | grep -q addr; }
[ "$ALONE" = yes ] || ! others || exit 3
mkdir /www; echo lonely >/www/index.html; exec httpd -f -p 8080 -h /www"#;

/// Between two requests to an app.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);

const STRATEGIES: [&str; 4] = ["one-by-one", "all-at-once", "one-down-one-up", "in-batches"];

/// An app by this strategy, with a release that answers `replaced`.
fn app(platform: &Platform, strategy: &str, name: &str) -> App {
    let app = platform.create_app(name).unwrap();
    platform.call(Method::POST, &format!("/apps/{}", app.id), json!({"strategy": strategy})).unwrap();
    let first = platform.release(&app, &server("replaced")).unwrap();
    platform.set_release(&app, &first).unwrap();
    app
}

fn deploy(platform: &Platform, app: &App, release: &Release) {
    let deployment = platform.begin_deploy(app, release).unwrap();
    assert_eq!(platform.wait_deployed(&deployment, CHANGE_TIMEOUT).unwrap(), "complete");
}

fn succeeds(person: &Person<'_>, words: &[&str]) {
    let began = Instant::now();
    let printed = person.flynn(words.iter().copied()).unwrap();
    assert_eq!(printed.status, 0, "{words:?}: {printed:?}");
    assert!(
        began.elapsed() < Duration::from_secs(60) * flynn_test_support::timeout::factor(),
        "{words:?}: {:?}",
        began.elapsed()
    );
}

/// Asks an app while something is done. From its first good answer on, all have to be good.
fn answers_from_then_on(platform: &Platform, name: &str, work: impl FnOnce() + Send) {
    let ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let asking = scope.spawn(|| {
            let mut answered = 0;
            while !ended.load(Ordering::Relaxed) {
                let answer = platform.get(name, "/").map(|answer| answer.status);
                match answer {
                    Ok(StatusCode::OK) => answered += 1,
                    bad => assert_eq!(answered, 0, "{name} answered well before {bad:?}"),
                }
                std::thread::sleep(REQUEST_INTERVAL);
            }
            answered
        });
        work();
        platform.wait_answer(name, "replaced", CHANGE_TIMEOUT).unwrap();
        ended.store(true, Ordering::Relaxed);
        assert_ne!(asking.join().unwrap(), 0, "{name}");
    });
}

#[test]
fn a_release_whose_jobs_begin_to_crash_is_replaced_by_a_new_one_and_by_the_one_before() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let person = Person::at(&platform).unwrap();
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
    let (platform, person) = (&platform, &person);
    std::thread::scope(|scope| {
        for (words, App { name, .. }) in &apps {
            scope.spawn(move || {
                answers_from_then_on(platform, name, || succeeds(person, &[&["-a", name], *words].concat()));
            });
        }
    });
}

#[test]
fn a_release_that_runs_in_part_is_replaced_without_a_failed_request() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let person = Person::at(&platform).unwrap();
    for strategy in STRATEGIES {
        let app = app(&platform, strategy, strategy);
        let lonely = platform.release(&app, LONELY).unwrap();
        deploy(&platform, &app, &lonely);
        platform.scale(&app, &lonely, "web", 1).unwrap();
        platform.wait_answer(&app.name, "lonely", CHANGE_TIMEOUT).unwrap();
        let scaled = person.flynn(["-a", strategy, "scale", "web=2"]).unwrap();
        assert_ne!(scaled.status, 0, "{scaled:?}");
        let ((), load) = under_load(&platform, &app.name, || {
            succeeds(&person, &["-a", strategy, "env", "set", "ALONE=yes"]);
        });
        assert!(load.failed.is_empty() && load.answered > 0, "{strategy}: {load:?}");
    }
}

/// The command fails within a time, and says this.
fn assert_fails_with(person: &Person<'_>, words: &[&str], (least, most): (u64, u64), parts: &[&str]) {
    let began = Instant::now();
    let Printed { status, stderr, .. } = person.flynn(words.iter().copied()).unwrap();
    let took = began.elapsed();
    assert_eq!(status, 1, "{words:?}: {stderr}");
    assert_contains(&stderr, parts);
    let most = Duration::from_secs(most) * flynn_test_support::timeout::factor();
    assert!(Duration::from_secs(least) <= took && took < most, "{words:?} took {took:?}");
}

const CRASHES: &str = "[ \"$BROKEN\" = yes ] && { echo cannot find the configuration; exit 3; }; ";
const CRASHED: &[&str] = &["web job failed to start: exit status 3", "cannot find the configuration"];

#[test]
fn commands_end_with_the_reason_why_jobs_do_not_run() {
    let platform = Platform::up(ClusterOptions::default()).unwrap();
    let person = Person::at(&platform).unwrap();
    let (platform, person) = (&platform, &person);
    let running = |name: &str| {
        let app = app(platform, "one-by-one", name);
        let release = platform.release(&app, &format!("{CRASHES}{}", server("well"))).unwrap();
        platform.set_release(&app, &release).unwrap();
        platform.scale(&app, &release, "web", 1).unwrap();
        platform.wait_answer(name, "well", CHANGE_TIMEOUT).unwrap();
        app
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let app = app(platform, "one-by-one", "crashing");
            let release = platform.release(&app, "echo cannot find the configuration; exit 3").unwrap();
            platform.set_release(&app, &release).unwrap();
            assert_fails_with(person, &["-a", "crashing", "scale", "web=2"], (0, 30), CRASHED);
            wait_until(CHANGE_TIMEOUT, "the jobs are listed with the reason", || {
                let jobs = person.flynn(["-a", "crashing", "ps"]).map_err(|err| err.to_string())?.text();
                if jobs.contains("REASON") && jobs.contains("exit status 3") { Ok(()) } else { Err(jobs) }
            })
            .unwrap();
        });
        scope.spawn(|| {
            running("picky");
            let reason = "cannot start a web job: no host has tag disk=nvme";
            assert_fails_with(person, &["-a", "picky", "scale", "web=2,disk=nvme"], (28, 50), &[reason]);
            let jobs = person.flynn(["-a", "picky", "ps"]).unwrap().text();
            assert_contains(&jobs, &["no host has tag disk=nvme"]);
            // The wish can be taken back.
            succeeds(person, &["-a", "picky", "scale", "web=0"]);
        });
        scope.spawn(|| {
            let app = running("greedy");
            let mut web = Platform::web(&app, &server("greedy"));
            web["resources"] = json!({"memory": {"request": 1_i64 << 50, "limit": 1_i64 << 50}});
            let greedy = platform.release_of(&app, busybox(), web).unwrap();
            let reason = "it requests 1PB of memory, and the largest host, host1, has ";
            assert_fails_with(
                person,
                &["-a", "greedy", "release", "rollback", "--yes", &greedy.id],
                (28, 50),
                &[reason],
            );
            platform.wait_answer("greedy", "well", CHANGE_TIMEOUT).unwrap();
            platform.set_release(&app, &greedy).unwrap();
            assert_fails_with(person, &["-a", "greedy", "scale", "web=1"], (28, 50), &[reason]);
        });
        scope.spawn(|| {
            running("configured");
            assert_fails_with(person, &["-a", "configured", "env", "set", "BROKEN=yes"], (0, 40), CRASHED);
            platform.wait_answer("configured", "well", CHANGE_TIMEOUT).unwrap();
        });
        scope.spawn(|| {
            let site = Repository::new(platform, person, "pushed");
            site.commit("index.html", "one\n");
            site.run("flynn create pushed; git push flynn main");
            site.commit("Procfile", "web: echo cannot find the configuration; exit 3\n");
            assert_contains(&site.refused("git push flynn main"), CRASHED);
            platform.wait_answer("pushed", "one", CHANGE_TIMEOUT).unwrap();
        });
        scope.spawn(|| {
            let folder = platform.cluster.dir().join("image");
            std::fs::create_dir_all(&folder).unwrap();
            let run = |line: &str| person.shell(&folder, line).unwrap().output().unwrap();
            let made = run(crate::images_are_pushed::IMAGE);
            assert!(made.status.success(), "{made:?}");
            let begin = "flynn create image; flynn -a image docker push image.tar; flynn -a image scale app=1";
            let begun = run(begin);
            assert!(begun.status.success(), "{begun:?}");
            let broken =
                run("sed -i 's/\"httpd\"/\"sh\", \"-c\", \"echo cannot find the configuration; exit 3\"/' config.json
                tar -cf broken.tar manifest.json config.json one.tar two.tar; flynn -a image docker push broken.tar");
            assert_eq!(broken.status.code(), Some(1), "{broken:?}");
            assert_contains(&String::from_utf8_lossy(&broken.stdout), &["app job failed to start: exit status 3"]);
            platform.wait_answer("image", "second", CHANGE_TIMEOUT).unwrap();
        });
    });
}
