//! Memory and CPU usage of an idle platform, by component.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_harness::HostState;
use flynn_scenarios::Platform;

use crate::memory::rollup;
use crate::table::{Series, Table};

/// Connections and memory of the bootstrap are given back within this time.
const SETTLE_DELAY: Duration = Duration::from_secs(110);
/// The idle platform is watched for this many minutes.
const MINUTES: u32 = 3;
const SAMPLE_DURATION: Duration = Duration::from_secs(60);

/// Keyed by pid and start time, because pids are reused.
type Processes = BTreeMap<(i32, u64), Process>;

#[derive(Clone, Debug, Default)]
struct Process {
    name: String,
    /// Proportional set size in KiB.
    pss: f64,
    /// The part of it that is programs and libraries, which the kernel can drop and read again.
    file_pss: f64,
    /// Clock ticks of CPU so far: its own, and those of children that have exited.
    own: f64,
    exited: f64,
}

/// Rows of the table: for each kind how many there are, their memory in MB, and their ticks in between.
#[derive(Clone, Debug, Default, PartialEq)]
struct Row {
    count: usize,
    memory: f64,
    ticks: f64,
}

pub(crate) fn measure(platform: &Platform, table: &mut Table) -> anyhow::Result<()> {
    let percent_of_a_tick = percent_of_a_tick();
    platform.get("dashboard", "/")?;
    std::thread::sleep(SETTLE_DELAY);

    let first = processes(platform)?;
    let mut last = first.clone();
    let [mut memory, mut cpu] = <[Series; 2]>::default();
    for _ in 0..MINUTES {
        std::thread::sleep(SAMPLE_DURATION);
        let before = std::mem::replace(&mut last, processes(platform)?);
        let rows = rows(&before, &last);
        memory.push(rows.values().map(|row| row.memory).sum());
        cpu.push(rows.values().map(|row| row.ticks * percent_of_a_tick).sum());
    }

    for (name, row) in rows(&first, &last) {
        let text =
            format!("{:.1} MB, {:.2} % of a core", row.memory, row.ticks * percent_of_a_tick / f64::from(MINUTES));
        table.note(&format!("idle: {name} ({})", row.count), &text, "-");
    }
    table.bound_median("idle platform, MB PSS", &memory, 135.0);
    let files: f64 = last.values().map(|process| process.file_pss / 1024.0).sum();
    table.note("of that, cached programs and libraries, MB", &format!("{files:.1}"), "-");
    table.bound_median("idle platform, % of a core", &cpu, 1.0);
    Ok(())
}

/// Waits until the platform is idle, and returns each component's memory in MB and its percentage of a core.
pub(crate) fn usage(platform: &Platform) -> anyhow::Result<BTreeMap<String, [f64; 2]>> {
    std::thread::sleep(SETTLE_DELAY);
    let before = processes(platform)?;
    std::thread::sleep(SAMPLE_DURATION);

    let rows = rows(&before, &processes(platform)?);
    Ok(rows.into_iter().map(|(name, row)| (name, [row.memory, row.ticks * percent_of_a_tick()])).collect())
}

fn percent_of_a_tick() -> f64 {
    100.0 / rustix::param::clock_ticks_per_second() as f64 / SAMPLE_DURATION.as_secs_f64()
}

/// When a process exits, the kernel adds all its CPU time to its parent's. So the rows cover the live processes, and
/// the rest of the total is attributed to exited ones.
fn rows(before: &Processes, after: &Processes) -> BTreeMap<String, Row> {
    let mut rows = BTreeMap::<String, Row>::new();
    for (id, process) in after {
        let row = rows.entry(process.name.clone()).or_default();
        row.count += 1;
        row.memory += process.pss / 1024.0;
        row.ticks += process.own - before.get(id).map_or(0.0, |before| before.own);
    }
    let all = |processes: &Processes| processes.values().map(|process| process.own + process.exited).sum::<f64>();
    let attributed: f64 = rows.values().map(|row| row.ticks).sum();
    let exited = all(after) - all(before) - attributed;
    // This is negative if the parent of an exited process is not one of ours.
    if exited > 0.0 {
        rows.insert("processes that have ended".to_owned(), Row { ticks: exited, ..Row::default() });
    }
    rows
}

/// The daemon, its tunnel, and everything in its jobs.
fn processes(platform: &Platform) -> anyhow::Result<Processes> {
    let host = platform.cluster.host(0);
    let HostState::Running(daemons) = host.state() else { anyhow::bail!("the host has no daemon") };
    let mut found = Processes::new();
    for entry in std::fs::read_dir("/proc")?.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<i32>().ok()) else { continue };
        let read = |file: &str| std::fs::read_to_string(entry.path().join(file)).unwrap_or_default();
        let is_tunnel = read("cmdline").ends_with("flynn-host\0tunnel\0");
        if !daemons.contains(&pid) && !is_tunnel && !read("cgroup").contains(&host.cgroup()) {
            continue;
        }
        // The process may have exited.
        let (Ok(pss), stat) = (rollup(pid, "Pss:"), read("stat")) else { continue };
        // Fields of proc(5) from the third on: the name before them may hold anything.
        let fields: Vec<f64> = stat
            .rsplit_once(')')
            .map(|(_, fields)| fields.split_whitespace().map(|field| field.parse().unwrap_or_default()).collect())
            .unwrap_or_default();
        let field = |number: usize| fields.get(number - 3).copied().unwrap_or_default();
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "ticks since the machine started")]
        let started = field(22) as u64;
        let (own, exited) = (field(14) + field(15), field(16) + field(17));
        let file_pss = rollup(pid, "Pss_File:").unwrap_or_default();
        found.insert((pid, started), Process { name: name(&read("cmdline")), pss, file_pss, own, exited });
    }
    Ok(found)
}

/// Derives a component name from a command line.
fn name(command: &str) -> String {
    let mut words = command.split(['\0', ' ']).filter(|word| !word.is_empty());
    let program = words.next().unwrap_or_default().rsplit('/').next().unwrap_or_default().trim_end_matches(':');
    match (program, words.next()) {
        ("flynn-system", Some(component)) => component.to_owned(),
        ("flynn-host", Some("tunnel")) => "tunnel in user space".to_owned(),
        ("postgres", _) => "PostgreSQL's own processes".to_owned(),
        (program, _) => program.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(name: &str, own: f64, exited: f64) -> Process {
        Process { name: name.to_owned(), pss: 1024.0, file_pss: 0.0, own, exited }
    }

    #[test]
    fn a_process_that_ends_takes_nothing_from_its_row() {
        let before = Processes::from([
            ((1, 1), process("server", 10.0, 5.0)),
            ((2, 1), process("server", 100.0, 0.0)),
            ((3, 1), process("other", 7.0, 0.0)),
        ]);
        // Process 2 used 4 more ticks before it exited, and a new process reuses its pid.
        let after = Processes::from([
            ((1, 1), process("server", 11.0, 109.0)),
            ((2, 9), process("server", 2.0, 0.0)),
            ((3, 1), process("other", 7.0, 0.0)),
        ]);
        let row = |count: usize, ticks| Row { count, memory: count as f64, ticks };
        let expected = [("other", row(1, 0.0)), ("processes that have ended", row(0, 4.0)), ("server", row(2, 3.0))];
        assert_eq!(rows(&before, &after), expected.map(|(name, row)| (name.to_owned(), row)).into());
    }
}
