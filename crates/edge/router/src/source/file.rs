//! Routes and services from one JSON file, for use without a cluster and for tests.
//!
//! ```json
//! {
//!   "routes": [{"domain": "shop.example.com", "service": "shop-web"},
//!              {"type": "tcp", "port": 3000, "service": "mail"}],
//!   "services": {"shop-web": {"instances": ["10.0.0.7:8080", "10.0.0.8:8080"]},
//!                "mail": {"instances": ["10.0.0.9:25"], "leader": "10.0.0.9:25"}}
//! }
//! ```
//!
//! Routes have the format of the controller's API; a missing `id` is derived from kind, port, domain and path. The file
//! is polled every few milliseconds, so that any way of changing it works on any file system. It is applied atomically:
//! an invalid file changes nothing and is logged.

use std::collections::hash_map::RandomState;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::BuildHasher as _;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use flynn_types::router::{Route, RouteKind};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::time::Instant;
use tracing::{error, info};

use super::{Change, Changes, Instance, Membership};

/// A fraction of the 50 ms within which a change must take effect.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// For this long after a change, every poll reads the content, because two changes may get the same timestamp.
const MTIME_MARGIN: Duration = Duration::from_millis(200);

/// Why a route file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} is not a valid route file", path.display())]
    Syntax { path: PathBuf, source: serde_json::Error },
    #[error("{} has two routes with the id {id:?}", path.display())]
    SameId { path: PathBuf, id: String },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document<R> {
    #[serde(default = "Vec::new")]
    routes: Vec<R>,
    #[serde(default)]
    services: BTreeMap<Box<str>, Members>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Members {
    #[serde(default)]
    instances: Vec<Member>,
    leader: Option<SocketAddr>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Member {
    Address(SocketAddr),
    Full {
        addr: SocketAddr,
        #[serde(default)]
        app: Box<str>,
        #[serde(default)]
        job_id: Box<str>,
    },
}

/// Reads a file as it is now.
///
/// # Errors
/// Fails if the file is unreadable or invalid.
pub async fn read(path: &Path) -> Result<Change, FileError> {
    Reader::default().parse(path, &bytes(path).await?)
}

async fn bytes(path: &Path) -> Result<Vec<u8>, FileError> {
    tokio::fs::read(path).await.map_err(|source| FileError::Read { path: path.to_owned(), source })
}

/// Parses successive versions of a file. Only changed routes are parsed again, which matters with 10,000 certificates.
#[derive(Default)]
pub(crate) struct Reader {
    hasher: RandomState,
    /// The routes of the last good file by [`Reader::hash`] of their text.
    current: HashMap<u64, Arc<Route>>,
}

impl Reader {
    /// Identifies a text. Collisions are no security risk, because the file's author controls the routes anyway.
    fn hash(&self, bytes: &[u8]) -> u64 {
        self.hasher.hash_one(bytes)
    }

    pub(crate) fn parse(&mut self, path: &Path, bytes: &[u8]) -> Result<Change, FileError> {
        let syntax = |source| FileError::Syntax { path: path.to_owned(), source };
        let document: Document<&RawValue> = serde_json::from_slice(bytes).map_err(syntax)?;
        let mut ids = BTreeSet::new();
        let mut current = HashMap::with_capacity(document.routes.len());
        let mut routes = Vec::with_capacity(document.routes.len());
        for text in document.routes {
            let hash = self.hash(text.get().as_bytes());
            let route = match self.current.get(&hash) {
                Some(route) => Arc::clone(route),
                None => match serde_json::from_str(text.get()) {
                    Ok(route) => Arc::new(with_default_id(route)),
                    // Parse the whole file again, so that the error has the file's line number.
                    Err(err) => {
                        return Err(syntax(serde_json::from_slice::<Document<Route>>(bytes).err().unwrap_or(err)));
                    }
                },
            };
            current.insert(hash, Arc::clone(&route));
            routes.push(route);
        }
        if let Some(twice) = routes.iter().find(|route| !ids.insert(&*route.id)) {
            return Err(FileError::SameId { path: path.to_owned(), id: twice.id.clone() });
        }
        self.current = current;
        let services = document.services.into_iter().map(|(service, members)| {
            let instances = members.instances.into_iter().map(|member| match member {
                Member::Address(address) => Instance::new(address),
                Member::Full { addr, app, job_id } => Instance { address: addr, app, job_id },
            });
            Membership { service, instances: instances.collect(), leader: members.leader }
        });
        Ok(Change::Everything { services: services.collect(), routes })
    }
}

/// Derives an id for a route that has none.
fn with_default_id(mut route: Route) -> Route {
    if route.id.is_empty() {
        let kind = if route.kind == RouteKind::Tcp { "tcp" } else { "http" };
        route.id = format!("{kind}:{}:{}{}", route.port, route.domain, route.path);
    }
    route
}

/// Sends the file's content at the start and after every change, until the router stops.
pub async fn follow(path: PathBuf, changes: Changes) {
    let mut reader = Reader::default();
    let mut stamp = None;
    let mut content = None;
    let mut settled = Instant::now();
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let new_stamp = stamp_of(&path).await;
        if stamp.as_ref() == Some(&new_stamp) && Instant::now() >= settled {
            continue;
        }
        if stamp.as_ref() != Some(&new_stamp) {
            settled = Instant::now() + MTIME_MARGIN;
        }
        stamp = Some(new_stamp);
        let read = bytes(&path).await;
        let hash = read.as_ref().ok().map(|bytes| reader.hash(bytes));
        if content == Some(hash) {
            continue;
        }
        content = Some(hash);
        match read.and_then(|bytes| reader.parse(&path, &bytes)) {
            Ok(change) => {
                info!(path = %path.display(), "route file read");
                if changes.send(change).await.is_err() {
                    return;
                }
            }
            Err(err) => {
                let reason = std::error::Error::source(&err).map(ToString::to_string).unwrap_or_default();
                error!(%err, reason, "route file cannot be used: serving the last valid version");
            }
        }
    }
}

/// Returns metadata that changes with the file's content, or `None` if the file is missing.
async fn stamp_of(path: &Path) -> Option<(u64, u64, u64, i64, i64)> {
    let metadata = tokio::fs::metadata(path).await.ok()?;
    Some((metadata.dev(), metadata.ino(), metadata.len(), metadata.mtime(), metadata.mtime_nsec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Change, FileError> {
        Reader::default().parse(Path::new("routes.json"), text.as_bytes())
    }

    #[test]
    fn a_file_names_routes_and_instances() {
        let text = r#"{"routes": [{"domain": "a.b", "service": "s"}, {"type": "tcp", "port": 3000, "service": "t"}],
            "services": {"s": {"instances": ["10.0.0.1:80", {"addr": "10.0.0.2:80", "job_id": "h-1"}],
                               "leader": "10.0.0.1:80"}}}"#;
        let Change::Everything { routes, services } = parsed(text).unwrap() else { panic!("it is everything") };
        let ids: Vec<_> = routes.iter().map(|route| &*route.id).collect();
        assert_eq!(ids, ["http:0:a.b", "tcp:3000:"]);
        assert_eq!((services[0].instances.len(), &*services[0].instances[1].job_id), (2, "h-1"));
        assert_eq!(services[0].leader, Some("10.0.0.1:80".parse().unwrap()));
    }

    #[test]
    fn errors_locate_the_problem_in_the_file() {
        for (text, reason) in [
            ("", "EOF"),
            (r#"{"routes": [{"type": "udp"}]}"#, "udp"),
            ("{\"routes\": [\n{\"domain\": 1}]}", "line 2"),
            (r#"{"rutes": []}"#, "rutes"),
            (r#"{"services": {"s": {"instances": ["nowhere"]}}}"#, "line 1"),
            (r#"{"routes": [{"service": "a"}, {"service": "b"}]}"#, "two routes"),
        ] {
            let err = parsed(text).unwrap_err();
            let source = std::error::Error::source(&err).map(ToString::to_string).unwrap_or_default();
            assert!(format!("{err}: {source}").contains(reason), "{err}: {source}");
        }
    }
    #[test]
    fn unchanged_routes_are_not_parsed_again() {
        let mut reader = Reader::default();
        let mut routes = |text: &str| match reader.parse(Path::new("routes.json"), text.as_bytes()) {
            Ok(Change::Everything { routes, .. }) => routes,
            other => panic!("{other:?}"),
        };
        let before = routes(r#"{"routes": [{"domain": "a.b", "service": "s"}, {"domain": "c.d", "service": "s"}]}"#);
        let after = routes(r#"{"routes": [{"domain": "c.d", "service": "s"}, {"domain": "a.b", "service": "t"}]}"#);
        assert!(Arc::ptr_eq(&before[1], &after[0]));
        assert_eq!((&*after[1].domain, &*after[1].service), ("a.b", "t"));
    }
}
