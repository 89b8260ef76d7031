//! A year of a cluster under constant requests and writes, by the commands of `docs/operations/hosts.md`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use flynn_documents::blocks;
use flynn_harness::{ClusterOptions, Daemon, Host, wait_until};
use flynn_scenarios::{
    CHANGE_TIMEOUT, Node, Platform, User, block_on, busybox, server, subnets, under_load, while_writing,
};
use flynn_types::controller::{App, JobState, Release};
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::users_push_code::{Repository, assert_contains};

const PAGE: &str = include_str!("../../../../docs/operations/hosts.md");
/// Serves the list of its starts from its volume.
pub(crate) const DIARY: &str = "echo start >>/data/index.html; exec httpd -f -p 8080 -h /data";

/// Works on the first host, whose router also gets all requests.
struct Operator<'a> {
    platform: &'a Platform,
    repository: Repository<'a>,
    diary: App,
    /// The command lines so far, without the numbers of hosts.
    typed: Mutex<BTreeSet<String>>,
}

fn without_numbers(line: &str) -> String {
    line.split(" #").next().unwrap_or_default().trim().replace(|it: char| it.is_ascii_digit(), "")
}

impl Operator<'_> {
    fn host(&self, index: usize) -> Host<'_> {
        self.platform.cluster.host(index)
    }

    #[expect(clippy::print_stderr, reason = "shown when the test fails")]
    fn run(&self, line: &str) -> String {
        self.typed.lock().extend(line.split(';').chain([line]).map(without_numbers));
        let started_at = Instant::now();
        let output = self.repository.run(line);
        eprintln!("$ {line} # {:.1?}\n{output}", started_at.elapsed());
        output
    }

    /// Waits until the report satisfies `check`, and returns it.
    fn wait_for_report(&self, what: &str, check: impl Fn(&Value) -> bool) -> Value {
        self.typed.lock().insert("flynn-host status --json".to_owned());
        let report = wait_until(CHANGE_TIMEOUT, what, || {
            let (_, output) = self.repository.attempt("flynn-host status --json");
            serde_json::from_str(&output).ok().filter(&check).ok_or(output)
        });
        report.unwrap()
    }

    /// Returns the hosts of the three peers once they have caught up, the primary's first.
    fn peers(&self) -> Vec<usize> {
        let peers = |report: &Value| report["peers"].as_array().unwrap().clone();
        let report = self.wait_for_report("three peers", |report| {
            let peers = peers(report);
            report["healthy"] == true && peers.len() == 3 && peers.iter().all(|peer| peer["ready"] == true)
        });
        let hosts: Vec<_> = peers(&report).iter().map(|peer| self.index_of(peer["host"].as_str().unwrap())).collect();
        assert_eq!(hosts.iter().collect::<BTreeSet<_>>().len(), 3, "{report}");
        hosts
    }

    fn index_of(&self, id: &str) -> usize {
        self.platform.cluster.hosts().position(|host| host.id() == id).unwrap()
    }

    fn wait_for_state(&self, index: usize, state: &str) {
        let id = self.host(index).id();
        let has_state = |host: &Value| host["id"] == id && host["state"] == state;
        self.wait_for_report(&format!("{id} is {state}"), |report| {
            report["hosts"].as_array().unwrap().iter().any(has_state)
        });
    }

    fn join(&self, index: usize) {
        self.host(index).start().unwrap();
        self.wait_for_state(index, "active");
    }

    /// Returns the host of the app with a volume, and the number of its starts.
    fn diary(&self) -> (usize, usize) {
        let found = wait_until(CHANGE_TIMEOUT, "the diary answers", || {
            let jobs = self.platform.jobs(&self.diary).map_err(|err| err.to_string())?;
            let job = jobs.iter().find(|job| job.state == Some(JobState::Up)).ok_or("no job")?;
            let response = self.platform.get("diary", "/").map_err(|err| err.to_string())?;
            let starts = response.text().matches("start\n").count();
            if starts > 0 { Ok((self.index_of(&job.host_id), starts)) } else { Err(response.text()) }
        });
        found.unwrap()
    }

    fn one_host_becomes_three(&self) {
        assert_contains(&self.repository.refused("flynn cluster scale-out"), &["1 of 3 hosts"]);
        assert_contains(
            &self.repository.refused("flynn-host patch </dev/null"),
            &["all apps pause", "nothing was changed"],
        );
        assert_contains(&self.repository.refused("flynn-host drain host1"), &["flynn cluster scale-out"]);
        self.run("flynn-host drain --undo host1");
        self.join(1);
        self.join(2);
        let locks = "flynn -a controller pg psql -- -Atc 'SHOW max_locks_per_transaction'";
        assert_eq!(self.run(locks).trim(), "16");
        self.run("flynn cluster scale-out");
        assert_eq!(self.run(locks).trim(), "64", "a replicated server has the standard size");
        self.peers();
        let single = wait_until(CHANGE_TIMEOUT, "each file has two copies", || {
            let counts = self.platform.blobstore_request(&[], "/.well-known/single-copies/none").unwrap_or_default();
            if counts == "{}" { Ok(()) } else { Err(counts) }
        });
        single.unwrap();
    }

    fn a_host_is_drained(&self) {
        assert_contains(&self.repository.refused("flynn-host remove host1"), &["not drained"]);
        let output = self.run("flynn-host drain host1");
        assert_contains(
            &output,
            &["the primary of postgres hands over", "diary.web has moved", "pause of", "host1 is drained"],
        );
        let jobs = block_on(Node::of(self.host(0)).api().jobs(true)).unwrap();
        let apps: BTreeSet<_> = jobs.values().map(|job| job.job.meta("flynn-controller.app_name").to_owned()).collect();
        assert_eq!((jobs.len(), apps), (3, ["blobstore", "controller", "router"].map(str::to_owned).into()));
        assert!(!self.peers().contains(&0));
        assert!(matches!(self.diary(), (1.., 2)), "{:?}", self.diary());
        self.run("flynn-host drain --undo host1");
    }

    fn a_host_is_patched(&self) {
        let host = self.host(self.peers()[0]);
        let request = host.dir().join("reboot-request");
        let output = std::thread::scope(|scope| {
            let patch = scope.spawn(|| self.run(&format!("flynn-host patch --reboot {}", host.id())));
            wait_until(CHANGE_TIMEOUT, "the reboot", || {
                if request.exists() || patch.is_finished() { Ok(()) } else { Err(()) }
            })
            .unwrap();
            host.stop_daemon().unwrap();
            host.kill().unwrap();
            host.start().unwrap();
            patch.join().unwrap()
        });
        assert_contains(&output, &["hands over", &format!("rebooting {}", host.id()), "The hosts are patched"]);
        assert_eq!(std::fs::read_to_string(host.dir().join("log/patch.log")).unwrap(), "updated\n");
        assert!(!Node::of(host).status().unwrap().draining);

        std::fs::write(host.dir().join("broken"), "").unwrap();
        let failure = self.repository.refused(&format!("flynn-host patch {}", host.id()));
        assert_contains(&failure, &["the patch stopped", "no such package"]);
        assert!(!Node::of(host).status().unwrap().draining);
    }

    /// Returns the lost host. Each remaining one has a peer or drains, so the third peer must wait for the new host.
    fn a_host_is_lost_and_replaced(&self) -> usize {
        let peers = self.peers();
        let spare = (0..4).find(|host| !peers.contains(host)).unwrap();
        self.run(&format!("flynn-host drain {}", self.host(spare).id()));
        let lost = *peers.iter().find(|host| ![0, self.diary().0].contains(host)).unwrap();
        self.host(lost).kill().unwrap();
        self.wait_for_state(lost, "lost");
        assert_contains(
            &self.repository.attempt("flynn-host status").1,
            &["2 of 3 peers", "flynn-host remove --force"],
        );
        assert_contains(&self.platform.get("status", "/").unwrap().text(), &["2 of 3 peers"]);
        self.join(4);
        assert!(self.peers().contains(&4));
        self.run(&format!("flynn-host drain --undo {}", self.host(spare).id()));
        lost
    }

    fn hosts_are_removed(&self, lost: usize) {
        let id = self.host(lost).id();
        for command in ["drain", "patch"] {
            assert_contains(
                &self.repository.refused(&format!("flynn-host {command} {id}")),
                &[&format!("{id} is down")],
            );
        }
        assert_contains(&self.repository.refused(&format!("flynn-host remove {id}")), &["--force"]);
        self.run(&format!("flynn-host remove --force {id}"));
        // It learns of its removal when it returns.
        self.host(lost).boot().unwrap();
        self.host(lost).launch_daemon().unwrap();
        wait_until_retired(self.host(lost));

        let host = self.host_with_peer();
        self.a_host_is_drained_and_removed(host);
        host.output(["flynn-host", "init"]).unwrap();
        host.restart_daemon().unwrap();
        self.wait_for_state(self.index_of(&host.id()), "active");
    }

    /// Returns another host than the first one.
    fn host_with_peer(&self) -> Host<'_> {
        self.host(*self.peers().iter().find(|host| **host != 0).unwrap())
    }

    /// Puts a cache and the volume of the deleted app `archive` on this host. Returns the name of the cache's server.
    fn leave_data_on(&self, host: Host<'_>) -> String {
        let id = host.id();
        self.repository.run(&format!("flynn-host tags set {id} shelf=true"));

        create_app(self.platform, "archive", DIARY, json!([{"path": "/data"}]));
        self.repository.run("flynn -a archive scale web=1,shelf=true");
        self.platform.wait_for_response("archive", "start", CHANGE_TIMEOUT).unwrap();
        self.repository.run("flynn -a archive delete -y");

        self.repository.run("flynn create -r '' sessions; flynn -a sessions resource add redis --cache");
        let cache = self.repository.run("flynn -a sessions env get FLYNN_REDIS").trim().to_owned();
        self.repository.run(&format!("flynn -a {cache} scale valkey=1,shelf=true"));
        self.wait_for_cache(&cache, |host| host == id);

        // Both can then move to the fourth host only.
        self.repository.run("flynn-host tags set host4 shelf=true");
        cache
    }

    fn wait_for_cache(&self, cache: &str, is_expected: impl Fn(&str) -> bool) {
        let started = wait_until(CHANGE_TIMEOUT, "the cache has moved", || {
            let primary = self.platform.instance(cache)?.primary.ok_or("the cache has no primary")?;
            let host = self.host(self.platform.host_of(&primary)).id();
            if is_expected(&host) { Ok(()) } else { Err(host) }
        });
        started.unwrap();
    }

    /// Removes a host with a database peer from a cluster of four.
    fn a_host_is_drained_and_removed(&self, host: Host<'_>) {
        self.run(&format!("flynn-host drain {0}; flynn-host remove {0}", host.id()));
        self.wait_until_gone(host);
    }

    /// Does what the dashboard does. The host has been drained, so nothing has to move again.
    fn an_administrator_patches_and_removes(&self, host: Host<'_>) {
        let id = host.id();
        let call = |method, path: &str, body| self.platform.call(method, path, body);
        let wait_until_done = |pointer: &str| {
            let progress = wait_until(CHANGE_TIMEOUT, pointer, || {
                let progress = call(Method::GET, "/cluster/maintenance", Value::Null).map_err(|err| err.to_string())?;
                progress.pointer(pointer).filter(|it| it["state"] == "done").map(drop).ok_or(progress.to_string())
            });
            progress.unwrap();
        };
        let (drain, removal) = (format!("/hosts/{id}/drain"), format!("/hosts/{id}/removal"));

        let servers = call(Method::GET, "/cluster/databases", Value::Null).unwrap();
        assert!(servers[0]["is_platform"] == true && servers[1]["provider"] == "redis", "{servers}");
        let refusal = call(Method::POST, "/cluster/patch", json!({})).unwrap_err().to_string();
        assert_contains(&refusal, &[&format!("{id} drains")]);

        call(Method::DELETE, &drain, Value::Null).unwrap();
        assert_contains(
            &call(Method::POST, &removal, json!({"force": true})).unwrap_err().to_string(),
            &["not drained"],
        );
        wait_until(CHANGE_TIMEOUT, "the patch starts", || call(Method::POST, "/cluster/patch", json!({"hosts": [id]})))
            .unwrap();
        wait_until_done("/patch");

        call(Method::POST, &drain, Value::Null).unwrap();
        wait_until_done(&format!("/drains/{id}"));
        let preview = call(Method::GET, &removal, Value::Null).unwrap();
        call(Method::POST, &removal, json!({"accepted_losses": preview["losses"]})).unwrap();
        wait_until_done(&format!("/removals/{id}"));
        assert_contains(
            &self.run("flynn audit --since 1h"),
            &[&format!("Drain the host {id}"), &format!("Remove the host {id}")],
        );
        self.wait_until_gone(host);
    }

    fn wait_until_gone(&self, host: Host<'_>) {
        wait_until_retired(host);
        let counts = wait_until(CHANGE_TIMEOUT, "three hosts have a vote and a subnet", || {
            let node = Node::of(self.host(0));
            let counts = (block_on(node.discoverd().raft_peers()).unwrap().len(), subnets(node).unwrap().len());
            if counts == (3, 3) { Ok(()) } else { Err(counts) }
        });
        counts.unwrap();
    }
}

/// Waits until a removed host has stopped its jobs and forgotten its cluster.
pub(crate) fn wait_until_retired(host: Host<'_>) {
    let check = format!(
        "test -e /etc/flynn/removed.txt -a ! -e {}/state/discoverd.redb && ! grep -s containerinit /proc/[0-9]*/comm && ! ip link show flynnbr0",
        host.dir().display()
    );
    wait_until(CHANGE_TIMEOUT, "the host has retired", || host.output(["sh", "-c", &check])).unwrap();
}

fn first_of_five_hosts() -> Platform {
    let args = [
        ["--peer-ips", "10.99.0.11"],
        ["--lost-after", "20"],
        ["--on-exit", "stop"],
        ["--patch-command", "if [ -e {dir}/broken ]; then echo no such package; exit 100; fi; echo updated"],
        ["--reboot-command", "touch {dir}/reboot-request"],
    ];
    let args = args.as_flattened().iter().map(|word| (*word).to_owned()).collect();
    let daemon = Daemon { args, omitted: vec!["--peer-ips".to_owned()], ..Daemon::default() };
    let options = ClusterOptions { hosts: 5, daemon, start_daemons: false, ..ClusterOptions::default() };
    let mut platform = Platform::hosts_with_engines(options, &["valkey"]).unwrap();
    platform.client_delay = Duration::from_millis(100);
    platform.cluster.hosts().skip(1).for_each(|host| host.kill().unwrap());
    platform.cluster.start_daemons().unwrap();
    platform.bootstrap().unwrap();
    platform
}

pub(crate) fn create_app(platform: &Platform, name: &str, script: &str, volumes: Value) -> (App, Release) {
    let app = platform.create_app(name).unwrap();
    let mut web = Platform::web(&app, script);
    web["volumes"] = volumes;
    let release = platform.release_of(&app, busybox(), web).unwrap();
    platform.set_release(&app, &release).unwrap();
    (app, release)
}

fn start_app(platform: &Platform, name: &str, script: &str, volumes: Value, jobs: usize) -> App {
    let (app, release) = create_app(platform, name, script, volumes);
    platform.scale(&app, &release, "web", jobs).unwrap();
    app
}

/// Starts the pushed app `site`, the app `diary` with a volume, and `shop`, which is returned.
fn start_apps<'a>(platform: &'a Platform, user: &'a User<'a>) -> (Operator<'a>, App) {
    let repository = Repository::new(platform, user, "site");
    repository.commit("index.html", "pushed");
    repository.run("flynn create site; git push flynn main");

    let shop = start_app(platform, "shop", &server("shop"), json!([]), 2);
    let diary = start_app(platform, "diary", DIARY, json!([{"path": "/data"}]), 1);
    (Operator { platform, repository, diary, typed: Mutex::default() }, shop)
}

#[test]
fn a_single_host_grows_to_four_and_one_is_drained_and_removed_without_a_failed_request() {
    let platform = first_of_five_hosts();
    let user = User::at(&platform).unwrap();
    let (operator, shop) = start_apps(&platform, &user);

    let (((), load), writes) = while_writing(&platform, &shop, &[0], |writer| {
        under_load(&platform, "shop", || {
            operator.one_host_becomes_three();
            operator.join(3);
            let host = operator.host_with_peer();
            let cache = operator.leave_data_on(host);

            let output = operator.run(&format!("flynn-host drain {}", host.id()));
            assert_contains(&output, &["archive.web has moved to host4"]);
            operator.an_administrator_patches_and_removes(host);
            operator.wait_for_cache(&cache, |host| host == "host4");
            writer.wait_for_new_write(CHANGE_TIMEOUT).unwrap();
        })
    });

    assert_eq!(writes.lost(&platform, &shop).unwrap(), [0_u64; 0]);
    assert!(load.failed.is_empty(), "{:?}", load.failed);
    assert!(operator.peers().contains(&3));
    assert_eq!(operator.diary(), (0, 1));
    assert_contains(&operator.run("flynn undelete archive; flynn -a sessions redis redis-cli SET n 1"), &["OK"]);
    platform.wait_for_response("archive", "start\nstart", CHANGE_TIMEOUT).unwrap();
    platform.wait_for_response("site", "pushed", CHANGE_TIMEOUT).unwrap();
    platform.cluster.down().unwrap();
}

mod slow {
    use super::*;

    #[test]
    fn an_operator_scales_out_beside_a_drained_host_and_then_spreads_the_peers_as_the_status_says() {
        let platform = first_of_five_hosts();
        let user = User::at(&platform).unwrap();
        let (operator, shop) = start_apps(&platform, &user);
        operator.join(1);
        operator.join(2);
        operator.run("flynn-host drain host3; flynn cluster scale-out; flynn-host drain --undo host3");

        let remedy = |report: &Value| {
            let is_about_peers = |warning: &&Value| warning["problem"].to_string().contains("more than one peer");
            let warning = report["warnings"].as_array()?.iter().find(is_about_peers)?;
            warning["remedy"].as_str().map(str::to_owned)
        };
        let report = operator.wait_for_report("the warning", |report| remedy(report).is_some());
        let advice = remedy(&report).unwrap();
        let commands = advice.strip_prefix("if host3 can take a peer, type ").unwrap().replace(", and then", ";");

        let ((), writes) = while_writing(&platform, &shop, &[0], |writer| {
            operator.run(&commands);
            writer.wait_for_new_write(CHANGE_TIMEOUT).unwrap();
        });

        assert!(operator.peers().contains(&2));
        assert_eq!(remedy(&operator.wait_for_report("the status", |_| true)), None);
        assert_eq!(writes.lost(&platform, &shop).unwrap(), [0_u64; 0]);
        platform.cluster.down().unwrap();
    }

    #[test]
    fn a_cluster_grows_is_patched_loses_a_host_and_shrinks_without_losing_a_write() {
        let platform = first_of_five_hosts();
        let user = User::at(&platform).unwrap();
        let (operator, shop) = start_apps(&platform, &user);

        let ((loss, load), writes) = while_writing(&platform, &shop, &[0], |writer| {
            under_load(&platform, "shop", || {
                operator.one_host_becomes_three();
                operator.join(3);
                operator.a_host_is_drained();
                operator.a_host_is_patched();
                let began_at = Instant::now();
                let lost = operator.a_host_is_lost_and_replaced();
                let loss = began_at..Instant::now();
                operator.hosts_are_removed(lost);
                writer.wait_for_new_write(CHANGE_TIMEOUT).unwrap();
                loss
            })
        });
        assert_eq!(writes.lost(&platform, &shop).unwrap(), [0_u64; 0]);
        assert!(load.failed.iter().all(|failure| loss.contains(&failure.at)), "{:?}", load.failed);
        operator.peers();
        assert!(operator.diary().1 >= 2);
        platform.wait_for_response("site", "pushed", CHANGE_TIMEOUT).unwrap();

        operator.run("flynn cluster backup --file ../backup.tar");
        operator.wait_for_report("the backup is recorded", |report| !report["last_backup"].is_null());
        assert_contains(&operator.run("flynn-host status"), &["primary", "0 bytes", "removed", "Last backup: 20"]);
        assert_contains(&operator.run("flynn-host status --metrics"), &["flynn_postgres_ready_peers 3"]);
        assert_contains(&platform.get("status", "/metrics").unwrap().text(), &["flynn_healthy 1"]);
        assert_contains(&platform.get("status", "/report").unwrap().text(), &["POSTGRES"]);
        let text: String = blocks(PAGE).into_iter().map(|block| block.text).collect();
        // These hosts have no installer. `one_command_makes_a_cluster` adds its hosts with that command.
        let lines = text.lines().filter(|line| !line.contains("./install-flynn "));
        let untyped: Vec<_> = lines.filter(|line| !operator.typed.lock().contains(&without_numbers(line))).collect();
        assert_eq!(untyped, [""; 0]);
        platform.cluster.down().unwrap();
    }
}
