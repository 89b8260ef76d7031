//! Caches the routes on disk, for a router that starts while no controller is reachable.
//!
//! The file is JSON, `{"version": 1, "routes": [...]}`, with routes in the controller's format. Only its owner may read
//! it, because it contains private keys. It is replaced atomically.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use flynn_durable::AtomicFile;
use flynn_types::router::Route;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::error;

const VERSION: u32 = 1;
/// Delay after a write, as a multiple of its duration. Bursts of changes are batched, and a single change is written
/// soon.
const WRITE_DELAY_FACTOR: u32 = 10;
const MAX_WRITE_DELAY: Duration = Duration::from_secs(10);

/// Why the cache cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum KeptError {
    #[error("read the kept routes in {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} holds no kept routes", path.display())]
    Syntax { path: PathBuf, source: serde_json::Error },
    #[error("{} is of version {version}, this router knows only {VERSION}", path.display())]
    Version { path: PathBuf, version: u32 },
}

/// A file of routes.
#[derive(Clone, Debug)]
pub struct RouteCache {
    path: PathBuf,
}

#[derive(Deserialize)]
struct Document {
    version: u32,
    #[serde(default)]
    routes: Vec<Box<RawValue>>,
}

#[derive(Serialize)]
struct Written<'a> {
    version: u32,
    routes: Vec<&'a Route>,
}

type Routes = BTreeMap<String, Arc<Route>>;

impl RouteCache {
    /// The file may be missing, but its directory must exist.
    pub fn new(path: PathBuf) -> Self {
        Self { path }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the cached routes, or `None` if there is no file yet. Skips routes that cannot be parsed.
    ///
    /// # Errors
    /// Fails if the file is unreadable, malformed or of an unknown version.
    pub async fn read(&self) -> Result<Option<Vec<Route>>, KeptError> {
        let path = || self.path.clone();
        let bytes = match tokio::fs::read(&self.path).await {
            Ok(bytes) => bytes,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(KeptError::Read { path: path(), source }),
        };
        let document: Document =
            serde_json::from_slice(&bytes).map_err(|source| KeptError::Syntax { path: path(), source })?;
        if document.version != VERSION {
            return Err(KeptError::Version { path: path(), version: document.version });
        }
        let route = |text: &RawValue| {
            let route = serde_json::from_str::<Route>(text.get());
            route.inspect_err(|err| error!(%err, path = %self.path.display(), "kept route is left out")).ok()
        };
        Ok(Some(document.routes.iter().filter_map(|text| route(text)).collect()))
    }

    /// Starts the background task that writes the cache.
    pub(super) fn keeper(self) -> Keeper {
        let (told, routes) = watch::channel(None);
        Keeper { told, _writer: AbortOnDropHandle::new(tokio::spawn(write_all(self.path, routes))) }
    }
}

/// Holds all routes and passes them to the background task.
pub(super) struct Keeper {
    /// `None` until the first full list.
    told: watch::Sender<Option<Routes>>,
    _writer: AbortOnDropHandle<()>,
}

impl Keeper {
    pub(super) fn all(&self, routes: &[Route]) {
        let routes: Routes = routes.iter().map(|route| (route.id.clone(), Arc::new(route.clone()))).collect();
        self.told.send_if_modified(|known| {
            let differ = known.as_ref() != Some(&routes);
            *known = Some(routes);
            differ
        });
    }

    pub(super) fn set(&self, route: &Route) {
        self.change(|routes| drop(routes.insert(route.id.clone(), Arc::new(route.clone()))));
    }

    pub(super) fn remove(&self, id: &str) {
        self.change(|routes| drop(routes.remove(id)));
    }

    fn change(&self, change: impl FnOnce(&mut Routes)) {
        self.told.send_if_modified(|known| known.as_mut().map(change).is_some());
    }
}

/// Writes updates until the sender is dropped.
async fn write_all(path: PathBuf, mut told: watch::Receiver<Option<Routes>>) {
    let mut failed = false;
    while told.changed().await.is_ok() {
        let Some(routes) = told.borrow_and_update().clone() else { continue };
        let (to, begin) = (path.clone(), Instant::now());
        let written = tokio::task::spawn_blocking(move || write(&to, &routes)).await;
        match written.unwrap_or_else(|err| Err(io::Error::other(err))) {
            Ok(()) => failed = false,
            // Log only once: every write fails while the disk is full.
            Err(err) if !std::mem::replace(&mut failed, true) => {
                error!(%err, path = %path.display(), "routes cannot be kept: a restart while no controller answers would be without");
            }
            Err(_) => {}
        }
        tokio::time::sleep((begin.elapsed() * WRITE_DELAY_FACTOR).min(MAX_WRITE_DELAY)).await;
    }
}

fn write(path: &Path, routes: &Routes) -> io::Result<()> {
    let text =
        serde_json::to_vec(&Written { version: VERSION, routes: routes.values().map(|route| &**route).collect() })?;
    AtomicFile::new(path).private().concurrent().write(text)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn route(id: &str) -> Route {
        Route { id: id.into(), domain: format!("{id}.example.com"), service: "s".into(), ..Route::default() }
    }

    async fn until_kept(kept: &RouteCache, ids: &[&str]) {
        let deadline = Instant::now() + flynn_test_support::timeout::seconds(20);
        loop {
            let read = kept.read().await.unwrap().unwrap_or_default();
            if read.iter().map(|route| &*route.id).eq(ids.iter().copied()) {
                return;
            }
            assert!(Instant::now() < deadline, "{ids:?} are awaited, kept are {read:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn what_was_told_is_kept_for_its_owner_only() {
        let folder = tempfile::tempdir().unwrap();
        let kept = RouteCache::new(folder.path().join("routes.json"));
        assert_eq!(kept.read().await.unwrap(), None);
        let keeper = kept.clone().keeper();
        keeper.set(&route("before-any-list"));
        keeper.all(&[route("a"), route("b")]);
        until_kept(&kept, &["a", "b"]).await;
        keeper.set(&route("c"));
        keeper.remove("a");
        until_kept(&kept, &["b", "c"]).await;
        assert_eq!(std::fs::metadata(&kept.path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "nothing unfinished is left");
    }

    #[tokio::test]
    async fn a_route_that_means_nothing_harms_no_other_and_a_file_that_does_says_so() {
        let folder = tempfile::tempdir().unwrap();
        let kept = RouteCache::new(folder.path().join("routes.json"));
        // As version 1 writes it.
        let golden = r#"{"version":1,"routes":[{"type":"quic","id":"a"},{"type":"http","id":"b","service":"s","leader":false,"created_at":"0001-01-01T00:00:00Z","updated_at":"0001-01-01T00:00:00Z","domain":"b.example.com"}]}"#;
        std::fs::write(&kept.path, golden).unwrap();
        assert_eq!(kept.read().await.unwrap(), Some(vec![route("b")]));
        write(&kept.path, &[("b".to_owned(), Arc::new(route("b")))].into()).unwrap();
        assert_eq!(std::fs::read_to_string(&kept.path).unwrap(), golden.replace(r#"{"type":"quic","id":"a"},"#, ""));
        for (text, reason) in [("", "holds no"), (r#"{"version":2}"#, "version 2")] {
            std::fs::write(&kept.path, text).unwrap();
            let err = kept.read().await.unwrap_err().to_string();
            assert!(err.contains(reason), "{err}");
        }
    }
}
