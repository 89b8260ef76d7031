//! Acknowledged operations survive a crash, a power cut or an I/O error at any of the daemon's writes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use flynn_discoverd_client::Revision;
use flynn_harness::leaks::Inventory;
use flynn_harness::{Call, Cluster, ClusterOptions, Effect, HostState, SyscallFault, Tracer, repeats, wait_until};
use flynn_scenarios::{
    Node, SETTLE_TIMEOUT, block_on, check_numbered, cluster, counting_job, registers, seeded_rng, wait_until_formed,
    wait_until_networked, with_volume,
};
use flynn_types::discoverd::ServiceConfig;
use flynn_types::host::{Job, JobStatus, VolumeType};
use rand::seq::SliceRandom as _;

const DISK_BYTES: u64 = 256 << 20;
/// The system calls that make a change durable or replace a file atomically.
const CALLS: [&str; 6] = ["fsync", "fdatasync", "syncfs", "rename", "renameat", "renameat2"];
const SYNCS: [&str; 3] = ["fsync", "fdatasync", "syncfs"];
const DOCUMENT: &str = "kept";

/// The operations that the daemon has acknowledged to clients.
#[derive(Debug, Default)]
struct Acknowledged {
    volumes: BTreeSet<String>,
    jobs: BTreeMap<String, Job>,
    stopped: BTreeSet<String>,
    /// Lines of a job's output.
    lines: BTreeMap<String, u64>,
    document: Option<Revision<u64>>,
    /// Values whose write got no response.
    unconfirmed: BTreeSet<u64>,
    /// A program that the daemon runs for a job may have died instead of it, and the job failed for that.
    jobs_may_fail: bool,
}

impl Acknowledged {
    /// Whether the document may be this now.
    fn allows(&self, found: Option<&Revision<u64>>) -> bool {
        found == self.document.as_ref() || found.is_some_and(|found| self.unconfirmed.contains(&found.value))
    }
}

/// An additional fault before the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExtraFault {
    Nothing,
    /// The power fails, and what was not synced is lost.
    PowerCut,
}

/// Repeatedly exercises every kind of state that a host stores.
struct Workload<'a> {
    cluster: &'a Cluster,
    node: Node<'a>,
    acked: Acknowledged,
    before: Inventory,
    values: u64,
}

/// A reproducible point at which to inject a fault.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FaultPoint {
    call: String,
    /// Set only for files with a stable name.
    file: Option<PathBuf>,
    nth: usize,
    /// Whether the daemon starts on an empty disk.
    fresh: bool,
}

impl<'a> Workload<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let node = Node::of(cluster.host(0));
        let before = node.baseline().unwrap();
        node.host.stop_daemon().unwrap();
        Self { cluster, node, acked: Acknowledged::default(), before, values: 0 }
    }

    fn state(&self) -> PathBuf {
        self.node.host.dir().join("state")
    }

    /// Reboots the host with an empty disk.
    fn wipe(&mut self) {
        self.node.host.kill().unwrap();
        std::fs::remove_file(self.node.host.dir().join("disk.img")).unwrap();
        self.node.host.boot().unwrap();
        self.acked = Acknowledged::default();
    }

    fn is_dead(&self) -> bool {
        matches!(self.node.host.state(), HostState::DaemonExited(_))
    }

    /// Waits up to a second for the daemon to exit, and returns whether it did.
    fn wait_for_exit(&self) -> bool {
        wait_until(Duration::from_secs(1), "the daemon ends", || if self.is_dead() { Ok(()) } else { Err(()) }).is_ok()
    }

    /// Waits until `check` succeeds. Returns `None` if the daemon exits first.
    fn wait_unless_dead<T>(&self, what: &str, mut check: impl FnMut() -> Result<T, String>) -> Option<T> {
        wait_until(SETTLE_TIMEOUT * 2, what, || match check() {
            Ok(found) => Ok(Some(found)),
            Err(_) if self.is_dead() => Ok(None),
            Err(err) => Err(err),
        })
        .unwrap()
    }

    /// Starts the daemon with a fault and runs the workload once. Returns the first error, if any.
    fn run_with_fault(&mut self, fault: &SyscallFault) -> (Tracer, Option<String>) {
        let tracer = self.node.host.launch_daemon_with_fault(fault).unwrap();
        let refused = self.work().err();
        if refused.is_none() && !self.is_dead() {
            // It either exits normally or is killed at a write during shutdown.
            let _ = self.node.host.stop_daemon();
        }
        (tracer, refused)
    }

    fn work(&mut self) -> Result<(), String> {
        let node = self.node;
        let api = self.node.api();
        let ready = self.wait_unless_dead("the daemon is ready", || {
            let status = node.status().map_err(|err| err.to_string())?;
            if status.network.is_some() { Ok(()) } else { Err("no network".to_owned()) }
        });
        ready.ok_or("ended before it was ready")?;
        let volume = block_on(api.create_volume("default", None)).map_err(|err| err.to_string())?.id;
        self.acked.volumes.insert(volume.clone());
        let job = with_volume(counting_job(node.host, 1_000_000, "0.02", 0), &volume);
        block_on(api.add_job(&job)).map_err(|err| err.to_string())?;
        self.acked.jobs.insert(job.id.clone(), job.clone());
        let lines = self.wait_unless_dead("the job writes", || {
            let now = node.job(&job.id).map_err(|err| err.to_string())?;
            if !now.status.is_active() {
                return Ok(Err(format!("{:?}", now.error)));
            }
            let lines = check_numbered(&node.output(&job.id).map_err(|err| format!("{err:#}"))?.stdout)?;
            if lines < 20 { Err(format!("{lines} lines")) } else { Ok(Ok(lines)) }
        });
        self.acked.lines.insert(job.id.clone(), lines.ok_or("ended before the job wrote")??);
        self.write_document()?;
        block_on(api.stop_job(&job.id)).map_err(|err| err.to_string())?;
        let exited = self.wait_unless_dead("the job has ended", || {
            let now = node.job(&job.id).map_err(|err| err.to_string())?;
            if now.status.is_active() { Err(now.status.as_str().to_owned()) } else { Ok(()) }
        });
        exited.ok_or("ended before the job did")?;
        self.acked.stopped.insert(job.id);
        Ok(())
    }

    fn write_document(&mut self) -> Result<(), String> {
        let client = registers::client_on(self.node.host, &[]);
        if !self.acked.unconfirmed.is_empty() {
            let found = block_on(self.node.discoverd().document(DOCUMENT).read()).map_err(|err| err.to_string())?;
            assert!(self.acked.allows(found.as_ref()), "the document is {found:?}, {:?}", self.acked);
            self.acked.document = found;
        }
        let index = self.acked.document.as_ref().map_or(0, |revision| revision.index);
        self.values += 1;
        let value = self.values;
        self.acked.unconfirmed.insert(value);
        let written = self.node.host.in_network(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts");
            runtime.block_on(async {
                client.add_service(DOCUMENT, &ServiceConfig::default()).await?;
                client.document(DOCUMENT).compare_and_set(index, value).await
            })
        });
        self.acked.document = Some(written.unwrap().map_err(|err| err.to_string())?);
        self.acked.unconfirmed.clear();
        Ok(())
    }

    /// Starts the daemon without faults and verifies every acknowledged operation.
    fn check(&mut self, extra_fault: ExtraFault) {
        let (node, acked, lost_power) = (self.node, &self.acked, extra_fault == ExtraFault::PowerCut);
        if lost_power {
            node.host.lose_power().unwrap();
            node.host.boot().unwrap();
        }
        node.host.start_daemon().unwrap();
        wait_until_formed(self.cluster, 1, SETTLE_TIMEOUT).unwrap();
        wait_until_networked(self.cluster, SETTLE_TIMEOUT).unwrap();
        let volumes: BTreeSet<_> =
            block_on(node.api().volumes()).unwrap().into_iter().map(|volume| volume.id).collect();
        assert!(volumes.is_superset(&acked.volumes), "volumes are lost: {volumes:?} of {:?}", acked.volumes);
        let found: Option<Revision<u64>> = block_on(node.discoverd().document(DOCUMENT).read()).unwrap();
        assert!(acked.allows(found.as_ref()), "the document is {found:?}, {acked:?}");
        for id in acked.jobs.keys() {
            let job = node.job(id).unwrap_or_else(|err| panic!("accepted job {id} is lost: {err}"));
            if acked.stopped.contains(id) {
                assert!(!job.status.is_active(), "job {id} had ended, and is {}", job.status.as_str());
            } else if !lost_power && !acked.jobs_may_fail {
                assert!(job.status != JobStatus::Failed, "job {id} failed: {:?}", job.error);
            }
            if job.status == JobStatus::Failed {
                continue; // ended together with its host, and has no output to attach to
            }
            node.stop(id).unwrap();
            let lines = node.output(id).unwrap().stdout;
            let lines = check_numbered(&lines).unwrap_or_else(|err| panic!("output of job {id}: {err}"));
            let seen = acked.lines.get(id).copied().unwrap_or_default();
            assert!(lines >= seen || lost_power, "job {id} had written {seen} lines, and now {lines}");
        }
        self.acked.document = found;
        self.acked.unconfirmed.clear();
    }

    /// Removes the workload's jobs and volumes, and checks for leaks.
    fn clean_up(&mut self) {
        let node = self.node;
        for id in block_on(node.api().jobs(true)).unwrap().keys() {
            node.stop(id).unwrap();
        }
        for volume in block_on(node.api().volumes()).unwrap() {
            if volume.kind == VolumeType::Data {
                wait_until(SETTLE_TIMEOUT, "the volume is destroyed", || {
                    block_on(node.api().destroy_volume(&volume.id))
                })
                .unwrap();
            }
        }
        self.acked = Acknowledged { document: self.acked.document.take(), ..Acknowledged::default() };
        node.wait_until_no_leaks(&self.before).unwrap();
        let left = temporary_files(&self.state());
        assert!(left.is_empty(), "temporary files are left: {left:?}");
        node.host.stop_daemon().unwrap();
    }

    /// Traces one run and returns the daemon's writes.
    fn points(&mut self, calls: &[&str], fresh: bool) -> BTreeSet<FaultPoint> {
        let watch = SyscallFault { calls: names(calls), file: None, effect: Effect::Watch, nth: None };
        let (tracer, refused) = self.run_with_fault(&watch);
        assert_eq!(refused, None);
        let calls = tracer.calls();
        drop(tracer);
        self.check(ExtraFault::Nothing);
        self.clean_up();
        points(&calls, &self.state(), fresh)
    }
}

fn names(calls: &[&str]) -> Vec<String> {
    calls.iter().map(|name| (*name).to_owned()).collect()
}

fn points(calls: &[Call], state: &Path, fresh: bool) -> BTreeSet<FaultPoint> {
    let mut counts: BTreeMap<(i32, &str, Option<&Path>), usize> = BTreeMap::new();
    let mut points = BTreeSet::new();
    for call in calls {
        let file = call.file.as_deref().filter(|file| file.parent() == Some(state));
        let nth = counts.entry((call.thread, &call.name, file)).or_default();
        *nth += 1;
        points.insert(FaultPoint { call: call.name.clone(), file: file.map(Path::to_owned), nth: *nth, fresh });
    }
    points
}

/// Files that are to be renamed.
fn temporary_files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut todo = vec![dir.to_owned()];
    while let Some(dir) = todo.pop() {
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                todo.push(entry.path());
            } else if name.starts_with('.') || [".new", ".tmp", ".partial"].iter().any(|end| name.ends_with(end)) {
                found.push(entry.path());
            }
        }
    }
    found
}

fn one_host() -> Cluster {
    cluster(ClusterOptions { disk_bytes: Some(DISK_BYTES), ..ClusterOptions::default() }).unwrap()
}

/// The daemon is killed before one of its writes. In every other round the power fails too, which loses unsynced data.
#[test]
#[expect(clippy::print_stderr, reason = "shown when the test fails")]
fn acknowledged_operations_survive_a_crash_at_any_write() {
    let mut random = seeded_rng("last_write");
    let cluster = one_host();
    let mut workload = Workload::new(&cluster);
    let used = workload.points(&CALLS, false);
    workload.wipe();
    let fresh = workload.points(&CALLS, true);
    let mut points: Vec<_> = fresh.into_iter().chain(used).collect();
    eprintln!("{} different writes", points.len());
    points.shuffle(&mut random);
    let mut deaths = 0;
    // Rounds are quick.
    let rounds = 2 * repeats();
    for (round, point) in points.iter().cycle().take(rounds).enumerate() {
        if point.fresh {
            workload.wipe();
        }
        let calls = vec![point.call.clone()];
        let (tracer, refused) = workload.run_with_fault(&SyscallFault {
            calls,
            file: point.file.clone(),
            effect: Effect::Kill,
            nth: Some(point.nth),
        });
        // The fault may have killed a child process instead, which fails an operation.
        let died = workload.wait_for_exit();
        deaths += usize::from(died);
        drop(tracer);
        workload.acked.jobs_may_fail = !died;
        let extra_fault = if round % 2 == 1 { ExtraFault::PowerCut } else { ExtraFault::Nothing };
        eprintln!("round {round}: {point:?}, then {extra_fault:?}; died: {died}, {refused:?}");
        workload.check(extra_fault);
        workload.clean_up();
    }
    assert!(deaths * 2 >= rounds, "the daemon died in {deaths} of {rounds} rounds");
    cluster.down().unwrap();
}

/// Returns the daemon's log.
fn log(node: Node<'_>) -> String {
    std::fs::read_to_string(node.host.dir().join("log/flynn-host.log")).unwrap_or_default()
}

/// One sync fails with EIO. The daemon reports it, does not treat the data as durable, and recovers without an
/// operator. Then the power fails, in every other round before the recovery, and unsynced data is lost.
#[test]
#[expect(clippy::print_stderr, reason = "shown when the test fails")]
fn a_failed_sync_is_reported_and_never_counts_as_success() {
    let mut random = seeded_rng("failing_sync");
    let cluster = one_host();
    let mut workload = Workload::new(&cluster);
    let mut points: Vec<_> = workload.points(&SYNCS, false).into_iter().collect();
    points.shuffle(&mut random);
    let mut failures = 0;
    // The number of syncs varies between runs, so a round may never reach its point. Another round then replaces it.
    let desired = repeats();
    let rounds = 2 * desired + 10;
    for (round, point) in points.iter().cycle().take(rounds).enumerate() {
        if failures == desired {
            break;
        }

        let before = log(workload.node).len();
        let tracer = workload.node.host.launch_daemon_with_fault(&SyscallFault {
            calls: vec![point.call.clone()],
            file: point.file.clone(),
            effect: Effect::Fail("EIO"),
            nth: Some(point.nth),
        });
        let tracer = tracer.unwrap();
        let refused = workload.work().err();
        let failed = tracer.calls().iter().any(|call| call.injected);
        drop(tracer);
        failures += usize::from(failed);
        eprintln!("round {round}: {point:?}: {refused:?}, failed: {failed}");
        if failed {
            // No request waits for the last write of the workload, so its failure may be logged later.
            wait_until(SETTLE_TIMEOUT, "the error is reported", || {
                let output = format!("{}{}", &log(workload.node)[before..], refused.as_deref().unwrap_or_default());
                if output.contains("Input/output error") || output.contains("os error 5") {
                    Ok(())
                } else {
                    Err(output)
                }
            })
            .unwrap();
        }
        let works = |workload: &mut Workload<'_>| if workload.is_dead() { Ok(()) } else { workload.work() };
        // Not in every round, because a later successful sync could hide an ignored failure.
        if round % 2 == 0 {
            wait_until(SETTLE_TIMEOUT, "everything works again, or the daemon has ended", || works(&mut workload))
                .unwrap();
        }
        workload.check(ExtraFault::PowerCut);
        workload.clean_up();
    }
    assert_eq!(failures, desired, "a sync failed in {failures} of {rounds} rounds");
    cluster.down().unwrap();
}
