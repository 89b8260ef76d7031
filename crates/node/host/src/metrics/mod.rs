//! The history of this host's metrics. It is in files, so it also grows while the cluster's database is down.
//!
//! ```text
//! collector ─► history: the last hour in memory, one append to a journal each minute ─► archive: a file per app and day
//! ```

mod archive;
mod collector;
mod history;

pub(crate) use collector::collect;
pub(crate) use history::History;

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;

/// Returns the start of the span in which `time` lies.
fn floor(time: i64, span: i64) -> i64 {
    time - time.rem_euclid(span)
}

/// Returns the entries of a folder whose names are times, oldest first.
fn by_time(dir: &std::path::Path) -> std::collections::BTreeMap<i64, std::path::PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path()))).collect()
}
