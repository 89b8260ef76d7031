//! Apps on three hosts keep falling asleep under random requests, while schedulers and the controller's database are killed.

mod slow {
    use std::collections::BTreeSet;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::{Duration, Instant};

    use flynn_harness::{ClusterOptions, wait_until};
    use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, block_on, seeded_rng};
    use http::Method;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use serde_json::json;

    const ROUNDS: usize = 200;
    const APPS: [&str; 4] = ["one", "two", "three", "four"];
    const TIMEOUT: Duration = Duration::from_secs(1200);
    /// The service whose leader is killed after each of these rounds.
    const KILLS: [(usize, &str); 4] =
        [(30, "controller-scheduler"), (70, "controller-scheduler"), (110, "postgres"), (170, "controller-scheduler")];

    /// Each job answers with its id, so a new answer shows that the app has slept.
    fn start_app(platform: &Platform, name: &str) {
        let app = platform.create_app(name).unwrap();
        let script = "mkdir /tmp/www; echo $FLYNN_JOB_ID >/tmp/www/index.html; exec httpd -f -p 8080 -h /tmp/www";
        let release = platform.release(&app, script).unwrap();
        platform.set_release(&app, &release).unwrap();
        platform.scale(&app, &release, "web", 1).unwrap();
        platform.call(Method::PUT, &format!("/apps/{name}/sleep"), json!({ "after": "1s" })).unwrap();
    }

    /// Returns the failures. An app stops from two to three seconds after its last request, so that is when the next one comes.
    fn visit(platform: &Platform, name: &str, rounds: &AtomicUsize, mut random: StdRng) -> Vec<String> {
        let deadline = Instant::now() + TIMEOUT;
        let mut jobs = BTreeSet::new();
        let mut failures = Vec::new();
        while rounds.load(Ordering::Relaxed) < ROUNDS && Instant::now() < deadline {
            let host = platform.cluster.host(random.random_range(0..3));
            let (header, url) = (format!("Host: {}", Platform::domain(name)), format!("http://{}/", host.ip()));
            match host.output(["curl", "-sSf", "-m", "70", "-H", &header, &url]) {
                Ok(job) => _ = rounds.fetch_add(usize::from(jobs.insert(job) && jobs.len() > 1), Ordering::Relaxed),
                Err(err) => failures.push(format!("{name} in round {rounds:?}: {err:#}")),
            }
            std::thread::sleep(Duration::from_millis(random.random_range(2000..3600)));
        }
        failures
    }

    fn kill_leader(platform: &Platform, service: &str) {
        let leader = block_on(Node::of(platform.cluster.host(0)).discoverd().leader(service)).unwrap().unwrap();
        platform.cluster.host(0).output(["flynn-host", "signal", &leader.meta["FLYNN_JOB_ID"], "9"]).unwrap();
    }

    #[test]
    fn two_hundred_rounds_of_falling_asleep_lose_no_request() {
        let platform = &Platform::up(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
        platform.wait_until_converged(CHANGE_TIMEOUT).unwrap();
        APPS.iter().for_each(|name| start_app(platform, name));
        let mut random = seeded_rng("apps_sleep");
        let rounds = &AtomicUsize::new(0);

        let failures = std::thread::scope(|scope| {
            let visitors = APPS.map(|name| {
                let random = StdRng::from_rng(&mut random);
                scope.spawn(move || visit(platform, name, rounds, random))
            });
            for (round, service) in KILLS {
                wait_until(TIMEOUT, "the apps go on falling asleep", || {
                    if rounds.load(Ordering::Relaxed) >= round { Ok(()) } else { Err(format!("{rounds:?} rounds")) }
                })
                .unwrap();
                kill_leader(platform, service);
            }
            visitors.map(|visitor| visitor.join().unwrap()).concat()
        });

        assert_eq!(failures, [""; 0]);
        assert!(rounds.load(Ordering::Relaxed) >= ROUNDS, "{rounds:?}");
    }
}
