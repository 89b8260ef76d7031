//! The samples of past hours, as compressed JSON in `STEP/DAY/app-ID.json.gz`. A week's chart reads eight small files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use flynn_durable::AtomicFile;
use flynn_types::id::is_path_safe;
use flynn_types::metrics::SeriesSet;
use tracing::warn;

use super::{HOUR, MINUTE, by_time, floor};

const DAY: i64 = 24 * HOUR;

/// One level of detail. Days are counted rather than dated, so that a clock which jumps ahead does not delete them all.
#[derive(Clone, Copy)]
struct Resolution {
    step: i64,
    /// Includes the day in progress.
    max_days: usize,
}

const FINE: Resolution = Resolution { step: MINUTE, max_days: 3 };
const COARSE: Resolution = Resolution { step: 10 * MINUTE, max_days: 36 };
/// For each resolution. The oldest days make room.
const MAX_BYTES: u64 = 256 << 20;

pub(super) struct Archive(pub(super) PathBuf);

impl Archive {
    /// Stores whole hours. They replace what is stored for their times, so this can be repeated after a crash.
    pub(super) fn store(&self, hours: &SeriesSet) -> io::Result<()> {
        for resolution in [FINE, COARSE] {
            let mut files = BTreeMap::<_, SeriesSet>::new();
            for (key, points) in &hours.0 {
                for (time, sample) in points {
                    files.entry((floor(*time, DAY), &key.app)).or_default().add(key, [(time, sample)], resolution.step);
                }
            }

            for ((day, app), series) in files {
                if let Some(name) = file_name(app) {
                    let dir = self.dir(resolution).join(day.to_string());
                    fs::create_dir_all(&dir)?;
                    update(&dir.join(name), series)?;
                }
            }
            prune(&self.dir(resolution), resolution.max_days, MAX_BYTES)?;
        }
        Ok(())
    }

    /// Returns the days of an app that overlap these times, as coarse as `step` allows.
    pub(super) fn days(&self, app: &str, since: i64, until: i64, step: i64) -> impl Iterator<Item = SeriesSet> {
        let resolution = if step % COARSE.step == 0 { COARSE } else { FINE };
        let days = by_time(&self.dir(resolution)).into_iter().filter(move |(day, _)| day + DAY > since && *day < until);
        days.filter_map(move |(_, dir)| read(&dir.join(file_name(app)?)).ok())
    }

    fn dir(&self, resolution: Resolution) -> PathBuf {
        self.0.join(resolution.step.to_string())
    }
}

fn file_name(app: &str) -> Option<String> {
    if app.is_empty() {
        Some("host.json.gz".to_owned())
    } else {
        is_path_safe(app).then(|| format!("app-{app}.json.gz"))
    }
}

fn read(path: &Path) -> io::Result<SeriesSet> {
    Ok(serde_json::from_str(&io::read_to_string(GzDecoder::new(File::open(path)?))?)?)
}

fn update(path: &Path, new: SeriesSet) -> io::Result<()> {
    let mut day = SeriesSet::default();
    match read(path) {
        Ok(stored) => day = stored,
        Err(err) if err.kind() == io::ErrorKind::NotFound => {}
        Err(err) => {
            warn!(path = %path.display(), %err, "moving an unreadable file of metrics aside");
            fs::rename(path, path.with_extension("corrupt"))?;
        }
    }
    for (key, points) in new.0 {
        day.0.entry(key).or_default().extend(points);
    }

    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(&serde_json::to_vec(&day)?)?;
    AtomicFile::new(path).write(encoder.finish()?)
}

fn prune(dir: &Path, max_days: usize, max_bytes: u64) -> io::Result<()> {
    let mut bytes = 0;
    for (newer_days, day) in by_time(dir).values().rev().enumerate() {
        for file in fs::read_dir(day)? {
            bytes += file?.metadata()?.blocks() * 512;
        }
        if newer_days >= max_days || bytes > max_bytes {
            fs::remove_dir_all(day)?;
        }
    }
    Ok(())
}
