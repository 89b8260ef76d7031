//! The announced end of every app's log, which limits how far readers may read.

use std::collections::BTreeMap;
use std::path::PathBuf;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// The files of an app's log, and how far they may be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogEnd {
    pub(crate) generation: u64,
    pub(crate) inode: u64,
    pub(crate) len: u64,
    pub(crate) messages: u64,
    /// Messages before the current file.
    pub(crate) first: u64,
    pub(crate) backup: Option<Backup>,
    pub(crate) app_name: String,
}

/// The file before the current one; its generation is one less.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Backup {
    pub(crate) path: PathBuf,
    /// Messages before this file.
    pub(crate) first: u64,
}

impl LogEnd {
    /// Returns the oldest file's generation and the number of messages before it.
    pub(crate) fn oldest(&self) -> (u64, u64) {
        match &self.backup {
            Some(backup) => (self.generation.saturating_sub(1), backup.first),
            None => (self.generation, self.first),
        }
    }
}

/// The end of each app's log. Ends are announced in message order across all apps, so no older message can appear after
/// a snapshot of them.
#[derive(Debug)]
pub(crate) struct LogEnds {
    apps: Mutex<BTreeMap<String, watch::Sender<LogEnd>>>,
    /// Counts announcements.
    tick: watch::Sender<u64>,
}

impl Default for LogEnds {
    fn default() -> Self {
        Self { apps: Mutex::default(), tick: watch::channel(0).0 }
    }
}

impl LogEnds {
    pub(crate) fn announce(&self, app: &str, end: LogEnd) {
        let mut apps = self.lock();
        match apps.get(app) {
            Some(sender) => drop(sender.send_replace(end)),
            None => drop(apps.insert(app.to_owned(), watch::channel(end).0)),
        }
        drop(apps);
        self.tick.send_modify(|tick| *tick = tick.wrapping_add(1));
    }

    pub(crate) fn forget(&self, app: &str) {
        self.lock().remove(app);
    }

    /// Watches the end of an app's log. With `create`, the log need not exist yet.
    pub(crate) fn app(&self, app: &str, create: bool) -> Option<watch::Receiver<LogEnd>> {
        let mut apps = self.lock();
        if let Some(sender) = apps.get(app) {
            return Some(sender.subscribe());
        }
        create.then(|| apps.entry(app.to_owned()).or_insert_with(|| watch::channel(LogEnd::default()).0).subscribe())
    }

    /// Returns a consistent snapshot of all ends.
    pub(crate) fn all(&self) -> BTreeMap<String, LogEnd> {
        self.lock().iter().map(|(app, end)| (app.clone(), end.borrow().clone())).collect()
    }

    pub(crate) fn ticks(&self) -> watch::Receiver<u64> {
        self.tick.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, watch::Sender<LogEnd>>> {
        self.apps.lock()
    }
}
