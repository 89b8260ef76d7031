//! The daemon dies at its writes, power fails there, and the disk refuses them: what clients were told
//! stays true.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use flynn_discoverd_client::Revision;
use flynn_harness::leaks::Inventory;
use flynn_harness::{Call, Cluster, ClusterOptions, Effect, HostState, Tampered, Tampering, repeats, wait_until};
use flynn_scenarios::{
    Node, SETTLE_TIMEOUT, block_on, cluster, counting, formed, networked, numbered, registers, seeded, with_volume,
};
use flynn_types::discoverd::ServiceConfig;
use flynn_types::host::{Job, JobStatus, VolumeType};
use rand::seq::SliceRandom as _;

const DISK: u64 = 256 << 20;
/// What makes a change of the disk last, or takes its place at once.
const CALLS: [&str; 6] = ["fsync", "fdatasync", "syncfs", "rename", "renameat", "renameat2"];
const SYNCS: [&str; 3] = ["fsync", "fdatasync", "syncfs"];
const DOCUMENT: &str = "kept";

/// What clients were told.
#[derive(Debug, Default)]
struct Acknowledged {
    volumes: BTreeSet<String>,
    jobs: BTreeMap<String, Job>,
    stopped: BTreeSet<String>,
    /// Lines of a job's output.
    lines: BTreeMap<String, u64>,
    document: Option<Revision<u64>>,
    /// Written without an answer.
    doubtful: BTreeSet<u64>,
    /// A program that the daemon runs for a job may have died instead of it, and the job failed for that.
    jobs_may_fail: bool,
}

impl Acknowledged {
    /// Whether the document may be this now.
    fn allows(&self, found: Option<&Revision<u64>>) -> bool {
        found == self.document.as_ref() || found.is_some_and(|found| self.doubtful.contains(&found.value))
    }
}

/// What happens before the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Before {
    Nothing,
    /// The power fails, and what was not synced is lost.
    PowerCut,
}

/// A host that does a bit of everything, over and over.
struct Routine<'a> {
    cluster: &'a Cluster,
    node: Node<'a>,
    told: Acknowledged,
    before: Inventory,
    values: u64,
}

/// A write of the daemon's that can be tampered with again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Point {
    call: String,
    /// Of those whose names are always the same.
    file: Option<PathBuf>,
    nth: usize,
    /// Whether the daemon starts on an empty disk.
    fresh: bool,
}

impl<'a> Routine<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let node = Node::of(cluster.host(0));
        let before = node.baseline().unwrap();
        node.host.stop_daemon().unwrap();
        Self { cluster, node, told: Acknowledged::default(), before, values: 0 }
    }

    fn state(&self) -> PathBuf {
        self.node.host.dir().join("state")
    }

    /// The host as it was delivered.
    fn wipe(&mut self) {
        self.node.host.kill().unwrap();
        std::fs::remove_file(self.node.host.dir().join("disk.img")).unwrap();
        self.node.host.boot().unwrap();
        self.told = Acknowledged::default();
    }

    fn is_dead(&self) -> bool {
        matches!(self.node.host.state(), HostState::DaemonEnded(_))
    }

    /// Whether the daemon has ended, perhaps this very moment.
    fn dies(&self) -> bool {
        wait_until(Duration::from_secs(1), "the daemon ends", || if self.is_dead() { Ok(()) } else { Err(()) }).is_ok()
    }

    /// Waits for something of the daemon; `None` when it ends before.
    fn unless_dead<T>(&self, what: &str, mut look: impl FnMut() -> Result<T, String>) -> Option<T> {
        wait_until(SETTLE_TIMEOUT * 2, what, || match look() {
            Ok(found) => Ok(Some(found)),
            Err(_) if self.is_dead() => Ok(None),
            Err(err) => Err(err),
        })
        .unwrap()
    }

    /// The daemon's whole life, until it dies or refuses something. Returns what was refused.
    fn live(&mut self, tampering: &Tampering) -> (Tampered, Option<String>) {
        let tampered = self.node.host.launch_daemon_tampered(tampering).unwrap();
        let refused = self.work().err();
        if refused.is_none() && !self.is_dead() {
            // Ends by itself, or at a write of its end.
            let _ = self.node.host.stop_daemon();
        }
        (tampered, refused)
    }

    fn work(&mut self) -> Result<(), String> {
        let (node, api) = (self.node, self.node.api());
        let ready = self.unless_dead("the daemon is ready", || {
            let status = node.status().map_err(|err| err.to_string())?;
            if status.network.is_some() { Ok(()) } else { Err("no network".to_owned()) }
        });
        ready.ok_or("ended before it was ready")?;
        let volume = block_on(api.create_volume("default", None)).map_err(|err| err.to_string())?.id;
        self.told.volumes.insert(volume.clone());
        let job = with_volume(counting(node.host, 1_000_000, "0.02", 0), &volume);
        block_on(api.add_job(&job)).map_err(|err| err.to_string())?;
        self.told.jobs.insert(job.id.clone(), job.clone());
        let lines = self.unless_dead("the job writes", || {
            let now = node.job(&job.id).map_err(|err| err.to_string())?;
            if !now.status.is_active() {
                return Ok(Err(format!("{:?}", now.error)));
            }
            let lines = numbered(&node.output(&job.id).map_err(|err| format!("{err:#}"))?.stdout)?;
            if lines < 20 { Err(format!("{lines} lines")) } else { Ok(Ok(lines)) }
        });
        self.told.lines.insert(job.id.clone(), lines.ok_or("ended before the job wrote")??);
        self.write_document()?;
        block_on(api.stop_job(&job.id)).map_err(|err| err.to_string())?;
        let ended = self.unless_dead("the job has ended", || {
            let now = node.job(&job.id).map_err(|err| err.to_string())?;
            if now.status.is_active() { Err(now.status.as_str().to_owned()) } else { Ok(()) }
        });
        ended.ok_or("ended before the job did")?;
        self.told.stopped.insert(job.id);
        Ok(())
    }

    fn write_document(&mut self) -> Result<(), String> {
        let client = registers::client_on(self.node.host, &[]);
        if !self.told.doubtful.is_empty() {
            let found = block_on(self.node.discoverd().document(DOCUMENT).read()).map_err(|err| err.to_string())?;
            assert!(self.told.allows(found.as_ref()), "the document is {found:?}, {:?}", self.told);
            self.told.document = found;
        }
        let index = self.told.document.as_ref().map_or(0, |revision| revision.index);
        self.values += 1;
        let value = self.values;
        self.told.doubtful.insert(value);
        let written = self.node.host.in_network(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts");
            runtime.block_on(async {
                client.add_service(DOCUMENT, &ServiceConfig::default()).await?;
                client.document(DOCUMENT).compare_and_set(index, value).await
            })
        });
        self.told.document = Some(written.unwrap().map_err(|err| err.to_string())?);
        self.told.doubtful.clear();
        Ok(())
    }

    /// Starts the daemon as if nothing had been, and looks for everything that clients were told.
    fn check(&mut self, before: Before) {
        let (node, told, powerless) = (self.node, &self.told, before == Before::PowerCut);
        if powerless {
            node.host.lose_power().unwrap();
            node.host.boot().unwrap();
        }
        node.host.start_daemon().unwrap();
        formed(self.cluster, 1, SETTLE_TIMEOUT).unwrap();
        networked(self.cluster, SETTLE_TIMEOUT).unwrap();
        let volumes: BTreeSet<_> =
            block_on(node.api().volumes()).unwrap().into_iter().map(|volume| volume.id).collect();
        assert!(volumes.is_superset(&told.volumes), "volumes are lost: {volumes:?} of {:?}", told.volumes);
        let found: Option<Revision<u64>> = block_on(node.discoverd().document(DOCUMENT).read()).unwrap();
        assert!(told.allows(found.as_ref()), "the document is {found:?}, {told:?}");
        for id in told.jobs.keys() {
            let job = node.job(id).unwrap_or_else(|err| panic!("accepted job {id} is lost: {err}"));
            if told.stopped.contains(id) {
                assert!(!job.status.is_active(), "job {id} had ended, and is {}", job.status.as_str());
            } else if !powerless && !told.jobs_may_fail {
                assert!(job.status != JobStatus::Failed, "job {id} failed: {:?}", job.error);
            }
            if job.status == JobStatus::Failed {
                continue; // ended together with its host, and has no output to attach to
            }
            node.stop(id).unwrap();
            let lines = node.output(id).unwrap().stdout;
            let lines = numbered(&lines).unwrap_or_else(|err| panic!("output of job {id}: {err}"));
            let seen = told.lines.get(id).copied().unwrap_or_default();
            assert!(lines >= seen || powerless, "job {id} had written {seen} lines, and now {lines}");
        }
        self.told.document = found;
        self.told.doubtful.clear();
    }

    /// Removes what it made, and looks for what is left.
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
        self.told = Acknowledged { document: self.told.document.take(), ..Acknowledged::default() };
        node.wait_no_leaks(&self.before).unwrap();
        let left = temporary_files(&self.state());
        assert!(left.is_empty(), "temporary files are left: {left:?}");
        node.host.stop_daemon().unwrap();
    }

    /// Watches one life, and gives all writes of it that the daemon itself makes.
    fn points(&mut self, calls: &[&str], fresh: bool) -> BTreeSet<Point> {
        let watch = Tampering { calls: names(calls), file: None, effect: Effect::Watch, nth: None };
        let (tampered, refused) = self.live(&watch);
        assert_eq!(refused, None);
        let calls = tampered.calls();
        drop(tampered);
        self.check(Before::Nothing);
        self.clean_up();
        points(&calls, &self.state(), fresh)
    }
}

fn names(calls: &[&str]) -> Vec<String> {
    calls.iter().map(|name| (*name).to_owned()).collect()
}

fn points(calls: &[Call], state: &Path, fresh: bool) -> BTreeSet<Point> {
    let mut counts: BTreeMap<(i32, &str, Option<&Path>), usize> = BTreeMap::new();
    let mut points = BTreeSet::new();
    for call in calls {
        let file = call.file.as_deref().filter(|file| file.parent() == Some(state));
        let nth = counts.entry((call.thread, &call.name, file)).or_default();
        *nth += 1;
        points.insert(Point { call: call.name.clone(), file: file.map(Path::to_owned), nth: *nth, fresh });
    }
    points
}

/// Files that are to be renamed.
fn temporary_files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut todo = vec![folder.to_owned()];
    while let Some(folder) = todo.pop() {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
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
    cluster(ClusterOptions { disk_bytes: Some(DISK), ..ClusterOptions::default() }).unwrap()
}

/// The daemon dies before one of its writes; every second time the power goes with it, and with that everything that was
/// not synced.
#[test]
#[expect(clippy::print_stderr, reason = "shown when the test fails")]
fn whatever_write_is_the_daemons_last_what_it_told_is_true() {
    let mut random = seeded("last_write");
    let cluster = one_host();
    let mut routine = Routine::new(&cluster);
    let used = routine.points(&CALLS, false);
    routine.wipe();
    let fresh = routine.points(&CALLS, true);
    let mut points: Vec<_> = fresh.into_iter().chain(used).collect();
    eprintln!("{} different writes", points.len());
    points.shuffle(&mut random);
    let mut deaths = 0;
    // They are quick.
    let rounds = 2 * repeats();
    for (round, point) in points.iter().cycle().take(rounds).enumerate() {
        if point.fresh {
            routine.wipe();
        }
        let calls = vec![point.call.clone()];
        let (tampered, refused) =
            routine.live(&Tampering { calls, file: point.file.clone(), effect: Effect::Kill, nth: Some(point.nth) });
        // A program that the daemon runs may be what died; then something is refused for that.
        let died = routine.dies();
        deaths += usize::from(died);
        drop(tampered);
        routine.told.jobs_may_fail = !died;
        let before = if round % 2 == 1 { Before::PowerCut } else { Before::Nothing };
        eprintln!("round {round}: {point:?}, then {before:?}; died: {died}, {refused:?}");
        routine.check(before);
        routine.clean_up();
    }
    assert!(deaths * 2 >= rounds, "the daemon died in {deaths} of {rounds} rounds");
    cluster.down().unwrap();
}

/// The daemon's log of its life so far.
fn log(node: Node<'_>) -> String {
    std::fs::read_to_string(node.host.dir().join("log/flynn-host.log")).unwrap_or_default()
}

/// One sync of the daemon's fails as on a disk that lost a block: it says so, does not take for safe what is not, and works
/// again without a command. Then, every second time at once, the power goes, and takes everything that was not synced.
#[test]
#[expect(clippy::print_stderr, reason = "shown when the test fails")]
fn a_sync_that_fails_is_told_and_never_taken_for_a_success() {
    let mut random = seeded("failing_sync");
    let cluster = one_host();
    let mut routine = Routine::new(&cluster);
    let mut points: Vec<_> = routine.points(&SYNCS, false).into_iter().collect();
    points.shuffle(&mut random);
    let mut failures = 0;
    let rounds = repeats();
    for (round, point) in points.iter().cycle().take(rounds).enumerate() {
        let before = log(routine.node).len();
        let tampered = routine.node.host.launch_daemon_tampered(&Tampering {
            calls: vec![point.call.clone()],
            file: point.file.clone(),
            effect: Effect::Fail("EIO"),
            nth: Some(point.nth),
        });
        let tampered = tampered.unwrap();
        let refused = routine.work().err();
        let failed = tampered.calls().iter().any(|call| call.injected);
        drop(tampered);
        failures += usize::from(failed);
        let said = format!("{}{}", &log(routine.node)[before..], refused.as_deref().unwrap_or_default());
        eprintln!("round {round}: {point:?}: {refused:?}, failed: {failed}");
        assert!(
            !failed || said.contains("Input/output error") || said.contains("os error 5"),
            "nobody said it: {said}"
        );
        let works = |routine: &mut Routine<'_>| if routine.is_dead() { Ok(()) } else { routine.work() };
        // Else the next sync that works could hide that one was taken for a success.
        if round % 2 == 0 {
            wait_until(SETTLE_TIMEOUT, "everything works again, or the daemon has ended", || works(&mut routine))
                .unwrap();
        }
        routine.check(Before::PowerCut);
        routine.clean_up();
    }
    assert!(failures * 2 >= rounds, "a sync failed in {failures} of {rounds} rounds");
    cluster.down().unwrap();
}
