//! An operator prepares a server with `flynn-host check` and `flynn-host init`.

use flynn_harness::{Cluster, ClusterOptions, Host};
use serde_json::{Value, json};

use crate::users_push_code::assert_contains;

fn server() -> Cluster {
    Cluster::up(ClusterOptions { start_daemons: false, ..ClusterOptions::default() }).unwrap()
}

/// Runs a shell line and then the check. Returns whether the check passed, and its output.
pub(crate) fn check_after(host: Host<'_>, preparation: &str) -> (bool, String) {
    std::fs::create_dir_all(host.dir().join("checked")).unwrap();
    let config = json!({"args": [
        "--state", host.dir().join("state/host-state.redb"),
        "--volpath", host.dir().join("checked"),
        "--flynn-init", flynn_harness::init_program().unwrap(),
        "--cgroup-root", format!("{}/jobs", host.cgroup()),
        "--external-ip", host.ip(),
    ]});
    let line = format!(
        "{preparation}; echo '{config}' >/run/host.json; FLYNN_HOST_CONFIG=/run/host.json flynn-host check 2>&1"
    );
    let output = host.exec(["sh", "-c", &line]).unwrap();
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn one_host_passes_the_check_only_if_a_job_runs_there() {
    let cluster = server();
    let host = cluster.host(0);
    let volumes = host.dir().join("checked");

    let (passed, output) = check_after(host, "true");
    assert!(passed, "{output}");
    assert_contains(&output, &["A test job ran", "This server can run Flynn"]);

    // The module is there, but no loop device can be had, as in a container that poses as a server.
    let (passed, output) = check_after(host, "mount --bind /dev/null /dev/loop-control");
    assert!(!passed, "{output}");
    assert_contains(&output, &["a test job does not run", "loop device"]);

    assert_eq!(std::fs::read_dir(&volumes).unwrap().count(), 0);
    cluster.down().unwrap();
}

#[test]
fn a_second_init_changes_only_the_options_that_it_names() {
    let cluster = server();
    let lines = r#"mkdir -p /etc/flynn; echo '{"args": ["--tags", "ssd", "--external-ip=10.0.0.9"], "env": {"A": "b"}}' >/etc/flynn/host.json
        flynn-host init --peer-ips 10.0.0.1 --network 10.7.0.0/16
        flynn-host init --external-ip 10.0.0.2
        cat /etc/flynn/host.json"#;

    let config: Value = serde_json::from_str(&cluster.host(0).output(["sh", "-ec", lines]).unwrap()).unwrap();

    let args = ["--tags", "ssd", "--peer-ips", "10.0.0.1", "--network", "10.7.0.0/16", "--external-ip", "10.0.0.2"];
    assert_eq!(config, json!({"args": args, "env": {"A": "b"}}));
    cluster.down().unwrap();
}
