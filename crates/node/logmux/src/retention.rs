//! Compresses the archive, and keeps all logs of the host within its limit. The app that takes the most space makes room.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use crate::applog::app_of_file;
use crate::archive::{self, files_in};
use crate::config::MuxConfig;
use crate::writer::{Writer, remove};

/// A rotation starts a pass at once.
const PASS_INTERVAL: Duration = Duration::from_secs(60);
/// Limits compression to a quarter of a core, however much an app logs.
const REST_PER_WORK: u32 = 3;

/// The files of one app.
#[derive(Default)]
struct Usage {
    /// The current file and the one before it, which followers and sinks read.
    recent_bytes: u64,
    archived_bytes: u64,
    /// With their sizes, oldest first.
    archived: VecDeque<(PathBuf, u64)>,
}

/// Finishes its pass before it returns, so that the next daemon has the files to itself.
pub(crate) async fn run(config: MuxConfig, writer: Arc<Writer>, stop: CancellationToken) {
    let mut rest_until = Instant::now();
    while !stop.is_cancelled() {
        let started_at = Instant::now();
        let may_compress = started_at >= rest_until;
        let task = (config.clone(), Arc::clone(&writer), stop.clone());
        let pass = flynn_tasks::blocking(move || {
            let (config, writer, stop) = task;
            let Some(plain) = make_room(&config, &writer)? else { return Ok(false) };
            if may_compress {
                archive::compress(&plain, &stop)?;
            }
            Ok(true)
        });

        let has_work =
            pass.await.flatten().inspect_err(|err| tracing::warn!(%err, "cannot archive a log")).unwrap_or(false);
        if has_work && may_compress {
            rest_until = Instant::now() + started_at.elapsed() * REST_PER_WORK;
        }
        let pause = if has_work { rest_until.saturating_duration_since(Instant::now()) } else { PASS_INTERVAL };
        stop.run_until_cancelled(tokio::time::timeout(pause, writer.rotated.notified())).await;
    }
}

/// Returns a file that waits for its compression.
fn make_room(config: &MuxConfig, writer: &Writer) -> io::Result<Option<PathBuf>> {
    let mut apps = measure(&config.log_dir, writer);
    let mut total: u64 = apps.values().map(|usage| usage.recent_bytes + usage.archived_bytes).sum();

    while total > config.limits.host_bytes {
        let largest = apps.iter_mut().max_by_key(|(_, usage)| usage.recent_bytes + usage.archived_bytes);
        let Some((app, usage)) = largest else { break };
        if usage.archived_bytes >= usage.recent_bytes
            && let Some((oldest, bytes)) = usage.archived.pop_front()
        {
            remove_with_index(&oldest);
            usage.archived_bytes -= bytes;
            total -= bytes;
        } else {
            // Compressing may be enough. The next pass sees how much it has saved.
            writer.archive_early(app)?;
            total -= std::mem::take(&mut usage.recent_bytes);
        }
    }

    let mut archived = apps.keys().flat_map(|app| files_in(&writer.location(app).archive()).into_iter().rev());
    Ok(archived.find(|path| path.extension().is_some_and(|extension| extension == "log")))
}

/// Also deletes the expired files of the archive.
fn measure(log_dir: &Path, writer: &Writer) -> BTreeMap<String, Usage> {
    let mut apps = BTreeMap::<String, Usage>::new();
    for path in files_in(log_dir) {
        if let Some(app) = app_of_file(name_of(&path)) {
            apps.entry(app.to_owned()).or_default().recent_bytes += size_of(&path);
        }
    }

    for dir in files_in(&log_dir.join(archive::FOLDER)) {
        let usage = apps.entry(name_of(&dir).to_owned()).or_default();
        for path in files_in(&dir) {
            if writer.is_expired(&path) {
                remove_with_index(&path);
            } else {
                let bytes = size_of(&path);
                usage.archived_bytes += bytes;
                usage.archived.push_back((path, bytes));
            }
        }
        if usage.recent_bytes == 0 {
            let _ = fs::remove_dir(&dir); // only if it is empty
        }
    }
    apps
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn size_of(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |metadata| metadata.len())
}

fn remove_with_index(path: &Path) {
    remove(&path.with_extension(archive::INDEX));
    remove(path);
}
