//! `flynn-host update` on three hosts: under load, with a broken release, and with power cuts.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

use flynn_harness::wait_until;
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Servers, block_on, seeded_rng, under_load_via, while_writing};
use flynn_types::controller::App;
use flynn_types::host::metadata;
use http::Method;
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use serde_json::Value;

use crate::components_come_and_go::{GREETER, the_greeter_runs_with_exactly_its_rights};
use crate::servers_are_installed::{FIRST, SECOND};
use crate::users_push_code::assert_contains;

const HOSTS: [usize; 3] = [0, 1, 2];
/// The lines that an undisturbed update prints from its first daemon to its last app.
const STEPS: usize = 15;
const SIGCONT: i32 = 18;
const SIGSTOP: i32 = 19;

/// Returns a cluster of the first release with an app, and the command that updates it to the second.
fn cluster(release_second: fn(&Servers, &str) -> anyhow::Result<()>) -> (Servers, App, String) {
    let mut servers = Servers::boot(HOSTS.len()).unwrap();
    servers.platform.client_delay = Duration::from_millis(100);
    servers.release(FIRST).unwrap();
    release_second(&servers, SECOND).unwrap();
    for host in HOSTS {
        servers.install(host, FIRST).unwrap();
    }
    servers.bootstrap().unwrap();
    assert_eq!(servers.wait_for_one_version().unwrap(), FIRST);
    let shop = servers.start_shop().unwrap();
    (servers, shop, format!("flynn-host update --tarball {SECOND}/flynn-{SECOND}.tar"))
}

#[test]
#[expect(clippy::print_stderr, reason = "the times are a result")]
fn an_operator_updates_three_hosts_while_users_work() {
    let (servers, shop, update) = cluster(|servers, version| servers.release_with(version, GREETER));
    let platform = &servers.platform;
    // The other hosts must take the release from the first.
    std::fs::remove_dir_all(servers.dist().join("repository")).unwrap();
    let started_at = Instant::now();
    let ((output, load), writes) = while_writing(platform, &shop, &HOSTS, |writer| {
        let result = under_load_via(platform, &HOSTS, "shop", || servers.run(0, &update).unwrap());
        writer.wait_for_new_write(CHANGE_TIMEOUT).unwrap();
        result
    });
    let elapsed = started_at.elapsed();
    let pause: Vec<_> = writes.pauses.iter().map(|pause| pause.length).collect();
    eprintln!("{output}{elapsed:?}, {} requests, writes paused for {pause:?}", load.succeeded);
    assert_contains(&output, &["deploying postgres", &format!("The cluster runs {SECOND}")]);
    assert_eq!(servers.wait_for_one_version().unwrap(), SECOND);
    assert!(load.failed.is_empty(), "{:?}", load.failed);
    assert_eq!(writes.lost(platform, &shop).unwrap(), [0_u64; 0]);

    let repeated = run_while_probes_are_missed(&servers, &update);
    assert_contains(&repeated, &["waiting: the cluster is unhealthy (", "already runs"]);

    the_greeter_runs_with_exactly_its_rights(platform);

    // A host that lacks a release's layer, as one that joined later does, takes it from another.
    servers.run(2, "rm /var/lib/flynn/releases/layers/*").unwrap();
    let job = "flynn-host run --host host3 /etc/flynn/images/slugbuilder-24.json cat /etc/os-release";
    assert_contains(&servers.run(2, job).unwrap(), &["bookworm"]);
    servers.platform.cluster.down().unwrap();
}

/// Returns the output of a command. As on a busy server, gitreceive does not answer until the command prints its first line.
fn run_while_probes_are_missed(servers: &Servers, command: &str) -> String {
    let mut paused = Vec::new();
    for host in HOSTS {
        let api = Node::of(servers.platform.cluster.host(host)).api();
        let mut jobs = block_on(api.jobs(true)).unwrap();
        jobs.retain(|_, job| job.job.meta(metadata::APP_NAME) == "gitreceive");
        paused.extend(jobs.into_keys());
    }

    let send = |signal: i32| format!("for job in {}; do flynn-host signal $job {signal}; done", paused.join(" "));
    let (pause, resume) = (send(SIGSTOP), send(SIGCONT));
    servers.run(1, &format!("{pause}; while flynn-host status; do sleep 0.2; done")).unwrap();
    servers.run(1, &format!("{command} 2>&1 | {{ read -r first; echo $first; {resume}; cat; }}")).unwrap()
}

/// Waits until the update has changed this many hosts and apps, counting a host twice, or has ended.
fn wait_for_steps(servers: &Servers, steps: usize) {
    let waited = wait_until(CHANGE_TIMEOUT * 2, "the update goes on", || {
        let state = servers.update_state().map_err(|err| err.to_string())?;
        let count = |field: &str| state[field].as_object().map_or(0, serde_json::Map::len);
        let has_come = count("previous_hosts") * 2 + state["checkpoints"].as_array().map_or(0, Vec::len) > steps
            || state["is_finished"] == true;
        if has_come { Ok(()) } else { Err(state.to_string()) }
    });
    waited.unwrap_or_else(|err| panic!("{err:#}\n{}", servers.platform.cluster.logs()));
}

/// systemd would start the installed daemon again.
fn kill_daemon(servers: &Servers, host: usize, _: usize) {
    servers.platform.cluster.host(host).restart_daemon().unwrap();
}

fn kill_system_job(servers: &Servers, host: usize, choice: usize) {
    let api = Node::of(servers.platform.cluster.host(host)).api();
    let killed = wait_until(CHANGE_TIMEOUT, "a system job is killed", || {
        let mut jobs = block_on(api.jobs(true)).map_err(|err| err.to_string())?;
        jobs.retain(|_, job| job.job.meta(metadata::APP_NAME) != "shop");
        let id = jobs.keys().cycle().nth(choice).ok_or("no jobs")?;
        block_on(api.signal_job(id, 9)).map_err(|err| err.to_string())
    });
    killed.unwrap();
}

fn cut_power(servers: &Servers, host: usize, _: usize) {
    let host = servers.platform.cluster.host(host);
    host.kill().unwrap();
    host.start().unwrap();
}

mod slow {
    use super::*;

    #[test]
    #[expect(clippy::print_stderr, reason = "the output explains a slow run")]
    fn a_broken_release_is_taken_back_with_the_reason() {
        let (servers, _, update) = cluster(Servers::release_broken);
        let platform = &servers.platform;
        let release = || platform.call(Method::GET, "/apps/gitreceive/release", Value::Null).unwrap();
        let before = release();
        let started_at = Instant::now();
        let (output, load) = under_load_via(platform, &HOSTS, "shop", || servers.refused(0, &update).unwrap());
        eprintln!("{output}{:?}", started_at.elapsed());
        assert_contains(&output, &["failed and was undone: deploying gitreceive failed", "/bin/flynn-system"]);
        assert_eq!(servers.wait_for_one_version().unwrap(), FIRST);
        assert_eq!(release(), before);
        assert!(load.failed.is_empty(), "{:?}", load.failed);
        servers.platform.cluster.down().unwrap();
    }

    #[test]
    fn an_update_does_not_begin_while_a_database_lacks_a_peer() {
        let (servers, _, update) = cluster(Servers::release);
        servers.run(0, "flynn-host drain host3 && flynn-host remove host3").unwrap();

        let refusal = servers.refused(0, &update).unwrap();

        assert_contains(&refusal, &["nothing was updated: postgres has 2 of 3 peers", "add a host"]);
        servers.platform.cluster.down().unwrap();
    }

    /// Each kind of fault strikes once, shortly after a random step has begun.
    #[test]
    fn an_update_ends_on_one_version_after_a_crash_a_kill_and_a_power_cut() {
        let (servers, shop, update) = cluster(Servers::release);
        let platform = &servers.platform;
        let mut rng = seeded_rng("update");
        let mut moments = (0..STEPS).sample(&mut rng, 3);
        moments.sort_unstable();
        let mut faults: Vec<fn(&Servers, usize, usize)> = vec![kill_daemon, kill_system_job, cut_power];
        let ((), writes) = while_writing(platform, &shop, &HOSTS, |_| {
            let mut command = servers.command(0, &update).unwrap().stdout(Stdio::piped()).spawn().unwrap();
            let mut lines = BufReader::new(command.stdout.take().unwrap()).lines().map(Result::unwrap);
            assert!(lines.any(|line| line.starts_with("downloading on")), "the update did not start");
            // The update goes on without its command.
            drop(lines);
            for moment in moments {
                wait_for_steps(&servers, moment);
                std::thread::sleep(Duration::from_millis(rng.random_range(0..1500)));
                faults.swap_remove(rng.random_range(0..faults.len()))(
                    &servers,
                    rng.random_range(0..HOSTS.len()),
                    rng.random_range(0..100),
                );
            }
            command.wait().unwrap();
            let version = servers.wait_for_one_version().unwrap();
            assert!([FIRST, SECOND].contains(&version.as_str()), "{version}");
        });
        assert_eq!(writes.lost(platform, &shop).unwrap(), [0_u64; 0]);
        platform.wait_for_response("shop", "shop", CHANGE_TIMEOUT).unwrap();
        servers.platform.cluster.down().unwrap();
    }
}
