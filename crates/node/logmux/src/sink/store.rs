//! Saves sinks and their positions to disk.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use flynn_durable::AtomicFile;
use flynn_types::host::{SinkCursor, SinkInfo};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Progress;
use crate::config::{MuxConfig, OpenError, SinkError};
use crate::tail::Position;

/// How often changed positions are saved. Messages sent since then are sent again after a crash.
pub(super) const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const VERSION: u32 = 1;

#[derive(Debug, Default, Serialize, Deserialize)]
struct SinkFile {
    version: u32,
    sinks: Vec<SinkInfo>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct RecordFile {
    version: u32,
    sinks: BTreeMap<String, Record>,
}

/// The saved progress of a sink.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    pub(super) positions: BTreeMap<String, Position>,
    pub(super) sent: u64,
    pub(super) dropped: u64,
    pub(super) cursor: Option<SinkCursor>,
}

#[derive(Debug)]
pub(super) struct Store {
    sinks_path: PathBuf,
    records_path: PathBuf,
    sinks: Vec<SinkInfo>,
    /// The records, and whether they differ from the file's.
    records: Mutex<(BTreeMap<String, Record>, bool)>,
}

impl Store {
    pub(super) fn open(config: &MuxConfig) -> Result<Self, OpenError> {
        let records_path = config.state_dir.join("sink-positions.json");
        let sinks: SinkFile = read(&config.sink_state)?;
        let records: RecordFile = read(&records_path)?;
        Ok(Self {
            sinks_path: config.sink_state.clone(),
            records_path,
            sinks: sinks.sinks,
            records: Mutex::new((records.sinks, false)),
        })
    }

    pub(super) fn recorded_sinks(&self) -> Vec<SinkInfo> {
        self.sinks.clone()
    }

    pub(super) fn record(&self, id: &str) -> Option<Record> {
        self.records.lock().0.get(id).cloned()
    }

    pub(super) fn set(&self, id: &str, progress: &Progress) {
        let record = Record {
            positions: progress.positions.clone(),
            sent: progress.sent,
            dropped: progress.dropped,
            cursor: progress.cursor,
        };
        let mut records = self.records.lock();
        records.0.insert(id.to_owned(), record);
        records.1 = true;
    }

    pub(super) fn forget(&self, id: &str) {
        let mut records = self.records.lock();
        records.1 |= records.0.remove(id).is_some();
    }

    pub(super) fn is_dirty(&self) -> bool {
        self.records.lock().1
    }

    pub(super) async fn write_sinks(&self, mut sinks: Vec<SinkInfo>) -> Result<(), SinkError> {
        sinks.sort_by(|a, b| a.id.cmp(&b.id));
        let path = self.sinks_path.clone();
        let file = SinkFile { version: VERSION, sinks };
        write(path.clone(), &file).await.map_err(|err| SinkError::Store { path, err })
    }

    /// Saves the positions. A failure is logged, and the next call retries.
    pub(super) async fn write_records(&self) {
        let file = {
            let mut records = self.records.lock();
            records.1 = false;
            RecordFile { version: VERSION, sinks: records.0.clone() }
        };
        if let Err(err) = write(self.records_path.clone(), &file).await {
            self.records.lock().1 = true;
            tracing::warn!(path = %self.records_path.display(), %err, "cannot save the positions of log sinks");
        }
    }
}

/// Reads a state file. A corrupt one is moved aside; the components that configured the sinks add them again.
fn read<T: Default + serde::de::DeserializeOwned>(path: &Path) -> Result<T, OpenError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(T::default()),
        Err(err) => return Err(OpenError::Io { action: "read", path: path.to_owned(), err }),
    };
    match serde_json::from_slice(&bytes) {
        Ok(value) => Ok(value),
        Err(err) => {
            let aside = path.with_extension("json.corrupt");
            tracing::error!(path = %path.display(), aside = %aside.display(), %err, "state of log sinks is corrupt, moved aside");
            fs::rename(path, &aside).map_err(|err| OpenError::Io {
                action: "move aside",
                path: path.to_owned(),
                err,
            })?;
            Ok(T::default())
        }
    }
}

async fn write<T: Serialize>(path: PathBuf, value: &T) -> io::Result<()> {
    let bytes = serde_json::to_vec(value)?;
    let written = flynn_tasks::blocking(move || {
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir)?;
        }
        AtomicFile::new(&path).write(bytes)
    });
    written.await?
}
