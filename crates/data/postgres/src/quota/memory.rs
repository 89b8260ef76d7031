//! Makes queries fail before the kernel would kill one of the server's processes, which restarts the whole server.
//!
//! Each process has a limit on its private memory (`RLIMIT_DATA`), at which an allocation fails with "out of memory". When all
//! connections together approach the job's limit, the limit of the largest ones is lowered to their fair share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::thread::Thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::{Gid, Pid, Resource, Rlimit, Signal, Uid, kill_process, prlimit};
use rustix::thread::{set_thread_res_gid, set_thread_res_uid};
use tracing::warn;

use super::processes::{Process, ProcessReader, read_proc};
use super::{Quotas, plan};
use crate::{Account, Lsn, Postgres};

/// How long a limit that stopped a query stays in the reports.
pub(super) const REPORT_PERIOD: Duration = Duration::from_secs(30);
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// For a server that has only the platform's databases. The limit of each process holds regardless.
const PLATFORM_POLL_INTERVAL: Duration = Duration::from_secs(1);
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A few queries together fill about this much new memory in a millisecond.
const FILLED_BYTES_PER_MILLISECOND: u64 = 4 << 20;
/// A connection that uses less is never limited for the sake of others.
const MIN_SHARE_BYTES: u64 = 16 << 20;
/// The share of the memory beside the shared buffers that all processes may allocate. The rest covers their growth between
/// two polls, and the kernel's needs.
const ALLOCATION_PERCENT: u64 = 65;
/// A lower limit does not keep a process from filling memory that it has allocated already. Above this share of resident
/// memory, the queries of limited processes are therefore cancelled.
const CANCEL_PERCENT: u64 = 75;
/// Page tables cost more to measure than other memory, and grow by only 2 MB for each gigabyte that a process touches.
const PAGE_TABLE_INTERVAL: Duration = Duration::from_millis(250);
/// While no process is large enough to be limited, the page tables decide only how soon the next poll comes.
const IDLE_PAGE_TABLE_INTERVAL: Duration = Duration::from_secs(3);

/// Its thread ends when this is dropped.
pub(super) struct MemoryGuard {
    observations: Arc<Mutex<Observations>>,
    thread: Thread,
}

#[derive(Default)]
struct Observations {
    process_count: usize,
    polls_slowly: bool,
    /// When a connection of each role was last limited.
    limited_at: BTreeMap<String, Instant>,
}

/// The state of the thread for one run of the server.
struct Watcher {
    reader: ProcessReader,
    server: Pid,
    quotas: Quotas,
    /// The memory that is left beside the shared buffers.
    available_bytes: u64,
    page_tables: PageTables,
    /// The processes whose limit is lowered.
    limited: BTreeSet<i32>,
}

/// The kernel's memory for mapping the pages of all processes. It counts towards the job's limit, and is large when many
/// connections have read large shared buffers.
#[derive(Default)]
struct PageTables {
    bytes: u64,
    measured_at: Option<Instant>,
}

impl PageTables {
    fn refresh(&mut self, processes: &[Process], now: Instant) {
        let may_limit = processes.iter().any(|process| process.allocated_bytes > MIN_SHARE_BYTES);
        let interval = if may_limit { PAGE_TABLE_INTERVAL } else { IDLE_PAGE_TABLE_INTERVAL };

        if self.measured_at.is_none_or(|at| now - at >= interval) {
            self.bytes = processes.iter().filter_map(Process::page_table_bytes).sum();
            self.measured_at = Some(now);
        }
    }
}

impl MemoryGuard {
    pub(super) fn start(database: &Arc<Postgres>, quotas: Quotas) -> Self {
        let observations = Arc::default();
        let shared = Arc::downgrade(&observations);
        let account = database.settings.account;
        let database = Arc::downgrade(database);
        let watching = std::thread::spawn(move || {
            if let Some(Err(err)) = account.map(take_real_ids) {
                warn!(%err, "cannot act as the server's user, which limiting the memory of queries may need");
            }
            watch(&database, &shared, quotas);
        });
        Self { observations, thread: watching.thread().clone() }
    }

    /// Slow polling is for a server without apps, and applies only while all queries are small.
    pub(super) fn set_slow_polling(&self, polls_slowly: bool) {
        self.observations.lock().polls_slowly = polls_slowly;
        self.thread.unpark();
    }

    pub(super) fn process_count(&self) -> usize {
        self.observations.lock().process_count
    }

    pub(super) fn has_limited(&self, role: &str) -> bool {
        self.observations.lock().limited_at.contains_key(role)
    }
}

fn watch(database: &Weak<Postgres>, observations: &Weak<Mutex<Observations>>, quotas: Quotas) {
    let mut watcher: Option<Watcher> = None;
    while let Some(observations) = observations.upgrade() {
        let server = database.upgrade().and_then(|database| database.running()?.pid_if_ready());
        if server != watcher.as_ref().map(|watcher| watcher.server) {
            watcher = server.map(|server| Watcher::new(server, quotas));
        }
        std::thread::park_timeout(watcher.as_mut().map_or(IDLE_POLL_INTERVAL, |watcher| watcher.poll(&observations)));
    }
}

/// Without `CAP_SYS_RESOURCE`, even root may only change the limits of processes that have its real ids. Only this thread
/// takes the ids, and it keeps its effective ones.
fn take_real_ids(account: Account) -> rustix::io::Result<()> {
    set_thread_res_gid(Gid::from_raw(account.gid), Gid::ROOT, Gid::ROOT)?;
    set_thread_res_uid(Uid::from_raw(account.uid), Uid::ROOT, Uid::ROOT)
}

impl Watcher {
    fn new(server: Pid, quotas: Quotas) -> Self {
        // Later processes inherit the limit.
        set_limit(server, quotas.query_memory_bytes);
        let mut reader = ProcessReader::default();
        for process in reader.children(server) {
            set_limit(process.pid, quotas.query_memory_bytes);
        }

        let available_bytes = quotas.server_memory_bytes.saturating_sub(shared_memory_bytes(server));
        Self { reader, server, quotas, available_bytes, page_tables: PageTables::default(), limited: BTreeSet::new() }
    }

    /// Adjusts the limits, and returns the time until the next poll.
    fn poll(&mut self, observations: &Mutex<Observations>) -> Duration {
        let processes = self.reader.children(self.server);
        self.page_tables.refresh(&processes, Instant::now());
        let available_bytes = self.available_bytes.saturating_sub(parallel_memory_bytes() + self.page_tables.bytes);
        let budget = available_bytes / 100 * ALLOCATION_PERCENT;
        let allocations: Vec<_> = processes.iter().map(|process| process.allocated_bytes).collect();
        let has_large_query = allocations.iter().any(|bytes| *bytes > 2 * MIN_SHARE_BYTES);
        let is_busy = has_large_query && allocations.iter().sum::<u64>() > budget / 4;
        let share = plan::fair_share(allocations, budget).max(MIN_SHARE_BYTES);
        let resident: u64 = processes.iter().map(|process| process.resident_bytes).sum();

        let limited_before = std::mem::take(&mut self.limited);
        for process in &processes {
            let id = process.pid.as_raw_nonzero().get();
            if process.allocated_bytes > share
                && let Some(role) = role_of(process.pid)
            {
                set_limit(process.pid, share.min(self.quotas.query_memory_bytes));
                if resident > available_bytes / 100 * CANCEL_PERCENT && !waits_for_sync(process.pid) {
                    let _ = kill_process(process.pid, Signal::INT); // fails if it has exited
                }
                self.limited.insert(id);
                observations.lock().limited_at.insert(role, Instant::now());
            } else if limited_before.contains(&id) {
                set_limit(process.pid, self.quotas.query_memory_bytes);
            }
        }

        let mut observations = observations.lock();
        observations.process_count = processes.len();
        observations.limited_at.retain(|_, at| at.elapsed() < REPORT_PERIOD);
        if is_busy {
            BUSY_POLL_INTERVAL
        } else if observations.polls_slowly && !has_large_query {
            PLATFORM_POLL_INTERVAL
        } else {
            interval_for(available_bytes.saturating_sub(resident))
        }
    }
}

/// Returns an interval in which new queries cannot fill the free memory. Large buffers or many connections may leave little.
fn interval_for(free_bytes: u64) -> Duration {
    Duration::from_millis(free_bytes / FILLED_BYTES_PER_MILLISECOND).clamp(BUSY_POLL_INTERVAL, IDLE_POLL_INTERVAL)
}

/// Changes only the soft limit, because raising a hard one needs a capability.
fn set_limit(pid: Pid, bytes: u64) {
    let maximum = rustix::process::getrlimit(Resource::Data).maximum;
    let _ = prlimit(Some(pid), Resource::Data, Rlimit { current: Some(bytes), maximum }); // fails if it has exited
}

/// Returns the size of the shared mappings, which are mostly `shared_buffers`.
fn shared_memory_bytes(server: Pid) -> u64 {
    let maps = read_proc(server, "maps");
    let ranges = maps.lines().filter_map(|line| line.split_once(" rw-s ")?.0.split_once('-'));
    ranges
        .filter_map(|(start, end)| Some(u64::from_str_radix(end, 16).ok()? - u64::from_str_radix(start, 16).ok()?))
        .sum()
}

/// Returns the size of the segments that parallel queries share. They count towards the job's limit, but are private to
/// no process.
fn parallel_memory_bytes() -> u64 {
    let files = std::fs::read_dir("/dev/shm").into_iter().flatten().flatten();
    let segments = files.filter(|file| file.file_name().as_encoded_bytes().starts_with(b"PostgreSQL."));
    segments.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

/// Whether the process's title ends like `COMMIT waiting for 0/3000060`. Cancelling that wait would acknowledge the commit.
fn waits_for_sync(pid: Pid) -> bool {
    let title = read_proc(pid, "cmdline");
    let awaited = title.trim_end_matches([' ', '\0']).rsplit_once(" waiting for ");
    awaited.is_some_and(|(_, position)| position.parse::<Lsn>().is_ok())
}

/// Returns the role of a process that runs queries. The server's other processes must not be limited: their failure is fatal.
fn role_of(pid: Pid) -> Option<String> {
    // The title is `postgres: CLUSTER: ROLE DATABASE HOST(PORT) …` or `postgres: CLUSTER: parallel worker for PID N`.
    let title = read_proc(pid, "cmdline");
    match title.split([' ', '\0']).skip(2).collect::<Vec<_>>()[..] {
        ["parallel", "worker", "for", "PID", leader, ..] => role_of(Pid::from_raw(leader.parse().ok()?)?),
        [role, _, client, ..] if client.ends_with(')') && role != "walsender" => Some(role.to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_with_little_free_memory_is_measured_more_often() {
        let intervals = [0, 80, 200, 700].map(|megabytes| interval_for(megabytes << 20).as_millis());
        assert_eq!(intervals, [10, 20, 50, 100]);
    }

    #[test]
    fn the_page_tables_of_small_connections_count_too_but_are_measured_less_often() {
        let connection =
            |allocated_bytes| Process { pid: rustix::process::getpid(), allocated_bytes, resident_bytes: 0 };
        let start = Instant::now();

        for (allocated_bytes, age, is_measured) in [
            (MIN_SHARE_BYTES, PAGE_TABLE_INTERVAL, false),
            (MIN_SHARE_BYTES, IDLE_PAGE_TABLE_INTERVAL, true),
            (2 * MIN_SHARE_BYTES, PAGE_TABLE_INTERVAL / 2, false),
            (2 * MIN_SHARE_BYTES, PAGE_TABLE_INTERVAL, true),
        ] {
            let mut tables = PageTables { bytes: 0, measured_at: Some(start) };
            tables.refresh(&[connection(allocated_bytes)], start + age);
            assert_eq!(tables.bytes > 0, is_measured, "{allocated_bytes} bytes after {age:?}");
        }
    }
}
