//! The primary's host shuts down, and fills its disk: the other peers take over.

use std::time::Duration;

use flynn_harness::{ClusterOptions, Daemon, wait_until};
use flynn_scenarios::{CHANGE_TIMEOUT, Node, Platform, block_on, shell, while_writing};

use crate::users_push_code::assert_contains;

const HOSTS: [usize; 3] = [0, 1, 2];
const DISK_BYTES: u64 = 3 << 30;

fn primary(platform: &Platform) -> usize {
    platform.host_of(&platform.database().unwrap().primary.unwrap())
}

fn wait_until_replaced(platform: &Platform, old: usize, limit: Duration) {
    wait_until(limit, "another peer is the primary", || if primary(platform) == old { Err(old) } else { Ok(()) })
        .unwrap();
}

#[test]
fn writes_go_on_when_the_host_of_the_primary_shuts_down_or_fills_its_disk() {
    let daemon = Daemon { args: ["--on-exit", "stop"].map(str::to_owned).into(), ..Daemon::default() };
    let options = ClusterOptions { hosts: 3, daemon, disk_bytes: Some(DISK_BYTES), ..ClusterOptions::default() };
    let platform = Platform::up(options).unwrap();
    let app = platform.create_app("shop").unwrap();
    let ((), writes) = while_writing(&platform, &app, &HOSTS, |writer| {
        for fault in [the_host_shuts_down, the_disk_fills_up] {
            platform.wait_until_converged(CHANGE_TIMEOUT).unwrap();
            fault(&platform, primary(&platform), &|| writer.wait_for_new_write(CHANGE_TIMEOUT).unwrap());
        }
        platform.wait_until_converged(CHANGE_TIMEOUT).unwrap();
    });
    assert_eq!(writes.lost(&platform, &app).unwrap(), [0_u64; 0]);
    platform.cluster.down().unwrap();
}

fn the_host_shuts_down(platform: &Platform, index: usize, wait_for_write: &dyn Fn()) {
    let host = platform.cluster.host(index);
    let (api, job) = (Node::of(host).api(), platform.database().unwrap().primary.unwrap().meta["FLYNN_JOB_ID"].clone());
    let other = Node::of(platform.cluster.host((index + 1) % HOSTS.len())).discoverd();
    std::thread::scope(|scope| {
        scope.spawn(|| host.stop_daemon().unwrap());
        let is_stopped = || if block_on(api.job(&job)).is_ok_and(|job| !job.force_stop) { Err(()) } else { Ok(()) };
        wait_until(CHANGE_TIMEOUT, "the peer's job is stopped", is_stopped).unwrap();
        let leader = block_on(other.leader("postgres")).unwrap();
        assert!(leader.as_ref().is_some_and(|leader| platform.host_of(leader) != index), "{leader:?}");
    });
    host.kill().unwrap();
    wait_for_write();
    host.start().unwrap();
}

fn the_disk_fills_up(platform: &Platform, index: usize, wait_for_write: &dyn Fn()) {
    let host = platform.cluster.host(index);
    let file = host.dir().join("state/fill").display().to_string();
    let (cache, other) = ("/00000000-0000-0000-0000-000000000000-cache.tgz", "/my-cache.tgz");
    for name in [cache, other] {
        platform.blobstore_request_on(index, &["--request", "PUT", "--data-binary", "kept"], name).unwrap();
    }
    let old_log = host.dir().join("log/shop-2027-01-01T00-00-00.000.log");
    std::fs::write(&old_log, "").unwrap();
    // Leaves less than the database needs, and too much for it to fail by itself.
    let fill = format!("touch {file}; fallocate -l $(($(df --output=avail {file} | tail -n 1) - 40000))K {file}");
    host.output(["sh", "-ec", &fill]).unwrap();
    wait_until_replaced(platform, index, Duration::from_secs(30));
    wait_for_write();
    let warning = format!("the disk of {} is 9", host.id());
    let status = wait_until(CHANGE_TIMEOUT, "the status warns", || {
        let text = String::from_utf8_lossy(&host.exec(["flynn-host", "status"]).unwrap().stdout).into_owned();
        if text.contains(&warning) { Ok(text) } else { Err(text) }
    });
    assert_contains(&status.unwrap(), &["2 of 3 peers"]);
    let refusal = block_on(Node::of(host).api().add_job(&shell(host, "true"))).unwrap_err();
    assert_contains(&refusal.to_string(), &["not enough space"]);
    let names = || platform.blobstore_request_on(index, &[], "/").map_err(|err| format!("{err:#}"));
    let has_room =
        || names().and_then(|names| if names.contains(cache) || old_log.exists() { Err(names) } else { Ok(names) });
    assert_contains(&wait_until(CHANGE_TIMEOUT, "the cache and the log are gone", has_room).unwrap(), &[other]);
    host.output(["rm", &file]).unwrap();
}
