//! Neither a router nor a worker can get the cluster's key. Stories of `apps_are_kept_out`.

use anyhow::ensure;
use flynn_harness::wait_until;
use flynn_scenarios::{CHANGE_TIMEOUT, KEY, Platform, User};
use flynn_types::controller::{App, Job, JobState};
use flynn_types::network::ROUTER_GROUP;
use http::Method;
use serde_json::Value;

use crate::apis_follow_their_rules::busybox;
use crate::apps_are_kept_out::addresses;

/// `CAP_DAC_OVERRIDE`, `CAP_KILL` and `CAP_NET_BIND_SERVICE`.
const ROUTER_CAPABILITIES: &str = "0000000000000422";

/// Returns the files `status` and `environ` of the main process of a job that is up.
fn process_of(platform: &Platform, app: &str, process_type: &str) -> String {
    let jobs = platform.jobs(&App { id: app.into(), ..App::default() }).unwrap();
    let job = jobs.iter().find(|job| job.kind == process_type && job.state == Some(JobState::Up)).unwrap();

    let script = format!(
        "file=$(grep -lsz '^FLYNN_JOB_ID={}$' /proc/[0-9]*/environ | head -n 1)
         cat ${{file%/*}}/status; tr '\\0' '\\n' < $file",
        job.id
    );
    platform.cluster.host_named(&job.host_id).unwrap().output(["sh", "-c", &script]).unwrap()
}

/// Requests the URLs together from the first host, as a member of `group`. Returns the bodies, and a line for each response.
fn fetch_as(platform: &Platform, group: u32, urls: &[String]) -> String {
    let fetch = |url: &String| format!("(timeout 4 wget -qO- {url} 2>/dev/null && echo ' reached {url}') &\n");
    let script = urls.iter().map(fetch).collect::<String>() + "wait";

    let group = format!("--regid={group}");
    platform
        .cluster
        .host(0)
        .output(["setpriv", &group, "--clear-groups", &busybox(platform), "sh", "-c", &script])
        .unwrap()
}

pub(crate) fn a_router_has_none_of_its_hosts_rights(platform: &Platform) {
    let process = process_of(platform, "router", "app");
    assert!(process.contains(&format!("Gid:\t{ROUTER_GROUP}\t")), "{process}");
    assert!(process.contains(&format!("CapBnd:\t{ROUTER_CAPABILITIES}")), "{process}");

    let own_host = platform.cluster.host(0).ip().to_string();
    let other_host = platform.cluster.host(1).ip().to_string();
    let mut closed = vec![format!("http://{other_host}:1111/services/controller/instances")];
    closed.extend(["127.0.0.1", &own_host, &other_host].map(|ip| format!("http://{ip}:1113/host/jobs")));
    closed.push("http://127.0.0.1:1111/cluster/database-key".to_owned());
    for (service, rest) in
        [("postgres-api", "/ping"), ("postgres", ":5433/status"), ("controller-scheduler", "/debug/state")]
    {
        closed.extend(addresses(platform, service).iter().map(|ip| format!("http://{ip}{rest}")));
    }
    assert_eq!(fetch_as(platform, ROUTER_GROUP, &closed), "");
    assert_eq!(fetch_as(platform, 0, &closed).matches(" reached ").count(), closed.len(), "an operator reaches them");

    let gateway = process.lines().find_map(|line| line.strip_prefix("DISCOVERD=")).unwrap();
    let discovery = ["http://127.0.0.1:1111".to_owned(), format!("http://{own_host}:1111"), gateway.to_owned()];
    let discovery = discovery.map(|server| format!("{server}/services/controller/instances"));
    let seen = fetch_as(platform, ROUTER_GROUP, &discovery);
    assert!(seen.contains(" reached ") && !seen.contains(KEY), "{seen}");
}

/// A router could listen beside the host's DNS server, and send the controller to a false database.
pub(crate) fn a_router_cannot_respond_from_the_port_of_dns(platform: &Platform) {
    let host = platform.cluster.host(0);
    let address = host.ip();

    let is_reached_as = |group: u32| {
        // A scheduler runs on every host.
        let jobs = platform.jobs(&App { id: "controller".into(), ..App::default() }).unwrap();
        let is_here = |job: &&Job| job.host_id == host.id() && job.state == Some(JobState::Up);
        let job = jobs.iter().filter(is_here).find(|job| job.kind == "scheduler").unwrap();

        let script = format!(
            "setpriv --regid={group} --clear-groups busybox httpd -f -p {address}:53 -h /proc & server=$!
             until ss -Hltn src {address}:53 | grep -q .; do sleep 0.1; done
             network=$(grep -om1 '/[^ ]*{}/netns' /proc/mounts)
             nsenter --net=$network timeout 3 busybox nc {address} 53 -e true && echo reached
             kill $server; wait $server; true",
            job.id
        );
        host.output(["sh", "-c", &script]).unwrap().contains("reached")
    };

    assert!(is_reached_as(0));
    assert!(!is_reached_as(ROUTER_GROUP));
}

pub(crate) fn a_worker_has_no_password_of_the_controller(platform: &Platform, user: &User<'_>) {
    let release = platform.call(Method::GET, "/apps/controller/release", Value::Null).unwrap();
    let password = release["env"]["PGPASSWORD"].as_str().unwrap();

    let process = process_of(platform, "controller", "worker");
    assert!(process.contains("PGDATABASE="), "{process}");
    for secret in [password, KEY, release["env"]["BLOBSTORE_KEY"].as_str().unwrap()] {
        assert!(!process.contains(secret), "{process}");
    }

    wait_until_workers_use_their_role(user);
}

pub(crate) fn wait_until_workers_use_their_role(user: &User<'_>) {
    let query = "SELECT DISTINCT left(usename, 7) FROM pg_stat_activity WHERE application_name = 'worker'";
    let log = || user.flynn(["-a", "controller", "log", "--grep", "login|role"]).map(|output| output.text());
    wait_until(CHANGE_TIMEOUT, "the workers use only their own role", || {
        let users = user.flynn(["-a", "controller", "pg", "psql", "--", "-Atc", query])?.text();
        ensure!(users.trim() == "worker-", "they use {users}");
        Ok(())
    })
    .unwrap_or_else(|err| panic!("{err}\n{:?}", log()));
}
