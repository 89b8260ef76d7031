//! Caches the routes on disk, for a router that starts while no controller is reachable.
//!
//! The file is JSON, `{"version": 1, "routes": [...], "policies": {...}}`, in the controller's format. Only its owner may read
//! it, because it contains private keys. It is replaced atomically.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use flynn_durable::AtomicFile;
use flynn_types::router::Route;
use flynn_types::scaling::ServedPolicy;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::error;

use crate::source::Policies;

const VERSION: u32 = 1;
/// Delay after a write, as a multiple of its duration. Bursts of changes are batched, and a single change is written
/// soon.
const WRITE_DELAY_FACTOR: u32 = 10;
const MAX_WRITE_DELAY: Duration = Duration::from_secs(10);

/// Why the cache cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RouteCacheError {
    #[error("read the route cache {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} holds no valid route cache", path.display())]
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
    #[serde(default)]
    policies: BTreeMap<String, ServedPolicy>,
}

#[derive(Serialize)]
struct DocumentRef<'a> {
    version: u32,
    routes: Vec<&'a Route>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    policies: &'a BTreeMap<String, ServedPolicy>,
}

#[derive(Clone, PartialEq)]
struct Routes {
    by_id: BTreeMap<String, Arc<Route>>,
    policies: Policies,
}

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
    pub async fn read(&self) -> Result<Option<(Vec<Route>, Policies)>, RouteCacheError> {
        let path = || self.path.clone();
        let bytes = match tokio::fs::read(&self.path).await {
            Ok(bytes) => bytes,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(RouteCacheError::Read { path: path(), source }),
        };
        let document: Document =
            serde_json::from_slice(&bytes).map_err(|source| RouteCacheError::Syntax { path: path(), source })?;
        if document.version != VERSION {
            return Err(RouteCacheError::Version { path: path(), version: document.version });
        }
        let route = |text: &RawValue| {
            let route = serde_json::from_str::<Route>(text.get());
            route.inspect_err(|err| error!(%err, path = %self.path.display(), "skipping an invalid cached route")).ok()
        };
        Ok(Some((document.routes.iter().filter_map(|text| route(text)).collect(), document.policies.into())))
    }

    /// Starts the background task that writes the cache.
    pub(super) fn start_writer(self) -> CacheWriter {
        let (updates, routes) = watch::channel(None);
        CacheWriter { updates, _writer: AbortOnDropHandle::new(tokio::spawn(write_all(self.path, routes))) }
    }
}

/// Holds all routes and passes them to the background task.
pub(super) struct CacheWriter {
    /// `None` until the first full list.
    updates: watch::Sender<Option<Routes>>,
    _writer: AbortOnDropHandle<()>,
}

impl CacheWriter {
    pub(super) fn replace_all(&self, routes: &[Route], policies: &Policies) {
        let by_id = routes.iter().map(|route| (route.id.clone(), Arc::new(route.clone()))).collect();
        let routes = Routes { by_id, policies: Arc::clone(policies) };
        self.updates.send_if_modified(|current| {
            let is_changed = current.as_ref() != Some(&routes);
            *current = Some(routes);
            is_changed
        });
    }

    pub(super) fn set(&self, route: &Route, policies: &Policies) {
        self.change(|routes| {
            routes.by_id.insert(route.id.clone(), Arc::new(route.clone()));
            routes.policies = Arc::clone(policies);
        });
    }

    pub(super) fn remove(&self, id: &str) {
        self.change(|routes| drop(routes.by_id.remove(id)));
    }

    fn change(&self, change: impl FnOnce(&mut Routes)) {
        self.updates.send_if_modified(|current| current.as_mut().map(change).is_some());
    }
}

/// Writes updates until the sender is dropped.
async fn write_all(path: PathBuf, mut updates: watch::Receiver<Option<Routes>>) {
    let mut failed = false;
    while updates.changed().await.is_ok() {
        let Some(routes) = updates.borrow_and_update().clone() else { continue };
        let to = path.clone();
        let start = Instant::now();
        let written = flynn_tasks::blocking(move || write(&to, &routes)).await;
        match written.flatten() {
            Ok(()) => failed = false,
            // Log only once: every write fails while the disk is full.
            Err(err) if !std::mem::replace(&mut failed, true) => {
                error!(%err, path = %path.display(), "cannot write the route cache: a restart will need the controller");
            }
            Err(_) => {}
        }
        tokio::time::sleep((start.elapsed() * WRITE_DELAY_FACTOR).min(MAX_WRITE_DELAY)).await;
    }
}

fn write(path: &Path, routes: &Routes) -> io::Result<()> {
    let text = serde_json::to_vec(&DocumentRef {
        version: VERSION,
        policies: &routes.policies,
        routes: routes.by_id.values().map(|route| &**route).collect(),
    })?;
    AtomicFile::new(path).private().concurrent().write(text)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn route(id: &str) -> Route {
        Route { id: id.into(), domain: format!("{id}.example.com"), service: "s".into(), ..Route::default() }
    }

    async fn wait_until_cached(cache: &RouteCache, ids: &[&str]) {
        let deadline = Instant::now() + flynn_test_support::timeout::seconds(20);
        loop {
            let (read, _) = cache.read().await.unwrap().unwrap_or_default();
            if read.iter().map(|route| &*route.id).eq(ids.iter().copied()) {
                return;
            }
            assert!(Instant::now() < deadline, "{ids:?} are awaited, kept are {read:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn routes_are_cached_in_a_private_file() {
        let folder = tempfile::tempdir().unwrap();
        let cache = RouteCache::new(folder.path().join("routes.json"));
        assert_eq!(cache.read().await.unwrap(), None);
        let cache_writer = cache.clone().start_writer();
        cache_writer.set(&route("before-any-list"), &Policies::default());
        cache_writer.replace_all(&[route("a"), route("b")], &Policies::default());
        wait_until_cached(&cache, &["a", "b"]).await;
        cache_writer.set(&route("c"), &Policies::default());
        cache_writer.remove("a");
        wait_until_cached(&cache, &["b", "c"]).await;
        assert_eq!(std::fs::metadata(&cache.path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "nothing unfinished is left");
    }

    #[tokio::test]
    async fn an_invalid_route_is_skipped_and_an_invalid_file_fails() {
        let folder = tempfile::tempdir().unwrap();
        let cache = RouteCache::new(folder.path().join("routes.json"));
        // As version 1 writes it.
        let golden = r#"{"version":1,"routes":[{"type":"quic","id":"a"},{"type":"http","id":"b","service":"s","leader":false,"created_at":"0001-01-01T00:00:00Z","updated_at":"0001-01-01T00:00:00Z","domain":"b.example.com"}]}"#;
        std::fs::write(&cache.path, golden).unwrap();
        assert_eq!(cache.read().await.unwrap(), Some((vec![route("b")], Policies::default())));
        let by_id = [("b".to_owned(), Arc::new(route("b")))].into();
        write(&cache.path, &Routes { by_id, policies: Policies::default() }).unwrap();
        assert_eq!(std::fs::read_to_string(&cache.path).unwrap(), golden.replace(r#"{"type":"quic","id":"a"},"#, ""));
        for (text, reason) in [("", "holds no"), (r#"{"version":2}"#, "version 2")] {
            std::fs::write(&cache.path, text).unwrap();
            let err = cache.read().await.unwrap_err().to_string();
            assert!(err.contains(reason), "{err}");
        }
    }
}
