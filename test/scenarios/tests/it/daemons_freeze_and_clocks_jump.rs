//! Daemons are frozen and their wall clocks jump. Jobs, healthy instances and leases are not affected.

use std::time::Duration;

use flynn_harness::{Cluster, ClusterOptions, repeats, wait_until};
use flynn_scenarios::{
    EventRecorder, Node, SETTLE_TIMEOUT, check_holds_for, check_numbered, cluster, counting_job, seeded_rng, subnets,
    wait_until_formed, with_service,
};
use flynn_types::host::{ActiveJob, JobStatus};
use rand::RngExt as _;

const SERVICE: &str = "scenario-steady";
/// An instance expires within this time without heartbeats.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(13);
/// Maximum length of a short freeze, in seconds.
const SHORT_FREEZE: u64 = 5;
/// How long a daemon may take to recover from a freeze.
const THAW_TIMEOUT: Duration = Duration::from_secs(10);

/// A cluster with a registered, counting job on each host.
struct Workload<'a> {
    nodes: Vec<Node<'a>>,
    jobs: Vec<ActiveJob>,
    leases: std::collections::BTreeMap<flynn_types::id::HostId, String>,
    recorder: EventRecorder,
}

impl<'a> Workload<'a> {
    fn start(cluster: &'a Cluster) -> Self {
        let nodes: Vec<_> = cluster.hosts().map(Node::of).collect();
        let start = |node: &Node<'_>| {
            let mut job = with_service(counting_job(node.host, 1_000_000, "0.2", 0), SERVICE, 8080);
            job.config.args[2].insert_str(0, "mkdir /www; httpd -p 8080 -h /www; ");
            node.run(&job).unwrap()
        };
        let jobs = nodes.iter().map(start).collect();
        for node in &nodes {
            wait_until(SETTLE_TIMEOUT, "all instances are there", || {
                let found =
                    flynn_scenarios::block_on(node.discoverd().instances(SERVICE)).map_err(|err| err.to_string())?;
                if found.len() == nodes.len() { Ok(()) } else { Err(format!("{found:?}")) }
            })
            .unwrap();
        }
        let leases = subnets(nodes[0]).unwrap();
        let recorder = EventRecorder::of(SERVICE, nodes.iter().copied());
        Self { nodes, jobs, leases, recorder }
    }

    /// Fails if any host has reported an instance as down.
    fn check_no_downs(&self) -> Result<(), String> {
        let downs = self.recorder.downs();
        if downs.is_empty() { Ok(()) } else { Err(format!("{downs:?}")) }
    }

    fn verify(self) {
        self.check_no_downs().unwrap();
        for (node, job) in self.nodes.iter().zip(&self.jobs) {
            let now = node.job(&job.job.id).unwrap();
            assert_eq!((now.status, now.pid), (JobStatus::Running, job.pid), "{:?}", now.error);
            assert_eq!(subnets(*node).unwrap(), self.leases);
            node.stop(&job.job.id).unwrap();
            assert!(check_numbered(&node.output(&job.job.id).unwrap().stdout).unwrap() > 0);
        }
    }
}

#[test]
fn a_frozen_daemon_costs_no_instance_and_no_job() {
    let mut random = seeded_rng("frozen");
    let cluster = cluster(ClusterOptions { hosts: 3, ..ClusterOptions::default() }).unwrap();
    let workload = Workload::start(&cluster);
    // Most are short, so that there can be many.
    let longest = if repeats() >= 100 { 60 } else { 15 };
    for round in 0..repeats() {
        let seconds = random.random_range(1..=if round % 20 == 9 { longest } else { SHORT_FREEZE });
        let frozen = cluster.host(random.random_range(0..3));
        frozen.freeze().unwrap();
        let held = check_holds_for(Duration::from_secs(seconds), "no instance is down", || workload.check_no_downs());
        frozen.thaw().unwrap();
        held.map_err(|err| format!("round {round}, {} frozen for {seconds} s: {err}", frozen.id())).unwrap();
        wait_until_formed(&cluster, 3, THAW_TIMEOUT).unwrap();
    }
    // Freeze all daemons at once, so that none can observe the others.
    cluster.hosts().try_for_each(|host| host.freeze()).unwrap();
    let held = check_holds_for(EXPIRY_TIMEOUT, "no instance is down", || workload.check_no_downs());
    cluster.hosts().try_for_each(|host| host.thaw()).unwrap();
    held.unwrap();
    wait_until_formed(&cluster, 3, THAW_TIMEOUT).unwrap();
    check_holds_for(EXPIRY_TIMEOUT, "no instance is down", || workload.check_no_downs()).unwrap();
    workload.verify();
    cluster.down().unwrap();
}

#[test]
fn a_wall_clock_that_jumps_is_not_noticed() {
    let cluster = cluster(ClusterOptions { hosts: 3, movable_clock: true, ..ClusterOptions::default() }).unwrap();
    let workload = Workload::start(&cluster);
    for seconds in [3600, -3600, 86_400, 0] {
        cluster.host(1).shift_clock(seconds).unwrap();
        check_holds_for(Duration::from_secs(3), "no instance is down", || workload.check_no_downs()).unwrap();
    }
    for seconds in [-3600, 3600, 86_400] {
        cluster.hosts().try_for_each(|host| host.shift_clock(seconds)).unwrap();
        check_holds_for(Duration::from_secs(3), "no instance is down", || workload.check_no_downs()).unwrap();
    }
    check_holds_for(EXPIRY_TIMEOUT, "no instance is down", || workload.check_no_downs()).unwrap();
    wait_until_formed(&cluster, 3, THAW_TIMEOUT).unwrap();
    // Restart a daemon and run a job while the clock is shifted.
    cluster.host(2).restart_daemon().unwrap();
    let node = Node::of(cluster.host(2));
    let (exited, output) = node.run_to_end(&counting_job(node.host, 20, "", 0)).unwrap();
    assert_eq!((exited.status, check_numbered(&output.stdout)), (JobStatus::Done, Ok(20)));
    cluster.hosts().try_for_each(|host| host.shift_clock(0)).unwrap();
    check_holds_for(Duration::from_secs(3), "no instance is down", || workload.check_no_downs()).unwrap();
    workload.verify();
    cluster.down().unwrap();
}
