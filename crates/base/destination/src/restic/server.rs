//! Serves one repository in restic's REST protocol, version 2.
//!
//! restic repeats most failed requests for 15 minutes, but gives up at once after status 403. The client of the bucket has
//! already repeated a request that fails, so that status ends the task.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio_util::sync::CancellationToken;

use super::Repository;

const KINDS: [&str; 5] = ["data", "index", "keys", LOCKS, "snapshots"];
const LOCKS: &str = "locks";
const CONFIG: &str = "config";
const LISTING_TYPE: &str = "application/vnd.x.restic.rest.v2";
/// Objects have about 16 MB, except for the one that lists a directory with millions of files.
const MAX_OBJECT_BYTES: usize = 256 << 20;
const WHOLE: Range<u64> = 0..MAX_OBJECT_BYTES as u64;

/// Each level includes the levels before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Read,
    /// Adds objects, and removes locks.
    Append,
    Prune,
    Create,
}

pub(super) struct Server {
    pub(super) repository: Repository,
    pub(super) access: Access,
    /// The header that each request must have.
    pub(super) authorization: String,
    /// Connections outlive their listener. Without this, the job of a deposed controller could go on.
    pub(super) closed: CancellationToken,
    pub(super) uploaded_bytes: AtomicU64,
    pub(super) bucket_failure: OnceLock<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target<'a> {
    Root,
    Config,
    Folder(&'a str),
    /// The kind and the name, which is the SHA-256 of the content.
    File(&'a str, &'a str),
}

impl<'a> Target<'a> {
    fn parse(path: &'a str) -> Option<Self> {
        let path = path.strip_prefix('/')?;
        let is_hash = |name: &str| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        match path.split_once('/') {
            None if path.is_empty() => Some(Self::Root),
            None if path == CONFIG => Some(Self::Config),
            Some((kind, "")) if KINDS.contains(&kind) => Some(Self::Folder(kind)),
            Some((kind, name)) if KINDS.contains(&kind) && is_hash(name) => Some(Self::File(kind, name)),
            _ => None,
        }
    }

    fn needed_access(self, method: &Method) -> Access {
        match (method, self) {
            (&Method::GET | &Method::HEAD, _) => Access::Read,
            (_, Self::Root | Self::Config | Self::File("keys", _)) => Access::Create,
            (&Method::POST, _) | (_, Self::File(LOCKS, _)) => Access::Append,
            _ => Access::Prune,
        }
    }

    fn name_in(self, repository: &str) -> String {
        match self {
            Self::Root => repository.to_owned(),
            Self::Config => format!("{repository}/{CONFIG}"),
            Self::Folder(kind) => format!("{repository}/{kind}"),
            Self::File("data", name) => format!("{repository}/data/{}/{name}", &name[..2]),
            Self::File(kind, name) => format!("{repository}/{kind}/{name}"),
        }
    }
}

pub(super) async fn handle(State(server): State<Arc<Server>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let Some(target) = Target::parse(head.uri.path()) else { return StatusCode::BAD_REQUEST.into_response() };
    if !server.allows(&head.method, target, &head.headers) {
        return StatusCode::FORBIDDEN.into_response();
    }

    let answering = Box::pin(server.answer(&head.method, target, &head.headers, body));
    match server.closed.run_until_cancelled(answering).await {
        Some(Ok(response)) => response,
        Some(Err(err)) => {
            let _ = server.bucket_failure.set(err.to_string()); // the first failure is the cause
            StatusCode::FORBIDDEN.into_response()
        }
        None => StatusCode::FORBIDDEN.into_response(),
    }
}

impl Server {
    fn allows(&self, method: &Method, target: Target<'_>, headers: &HeaderMap) -> bool {
        // The time of a comparison of digests says nothing about the token.
        let given = headers.get(header::AUTHORIZATION).map(|value| Sha256::digest(value.as_bytes()));
        let has_token = given == Some(Sha256::digest(&self.authorization));

        // After a failure, restic may still remove its lock.
        let may_go_on = self.bucket_failure.get().is_none() || matches!(target, Target::File(LOCKS, _));
        has_token && may_go_on && !self.closed.is_cancelled() && target.needed_access(method) <= self.access
    }

    /// Fails only if the bucket does.
    async fn answer(
        &self,
        method: &Method,
        target: Target<'_>,
        headers: &HeaderMap,
        body: Body,
    ) -> io::Result<Response> {
        let (bucket, name) = (&self.repository.bucket, target.name_in(&self.repository.folder));
        match (method, target) {
            // A bucket needs no folders.
            (&Method::POST, Target::Root) => Ok(StatusCode::OK.into_response()),
            (&Method::GET, Target::Folder(_)) => self.list(&name).await,
            (_, Target::Root | Target::Folder(_)) => Ok(StatusCode::METHOD_NOT_ALLOWED.into_response()),
            (&Method::HEAD, _) => Ok(match bucket.size_of(&name).await? {
                Some(size) => [(header::CONTENT_LENGTH, size)].into_response(),
                None => StatusCode::NOT_FOUND.into_response(),
            }),
            (&Method::GET, _) => self.read(&name, requested_range(headers)).await,
            (&Method::POST, _) => match axum::body::to_bytes(body, MAX_OBJECT_BYTES).await {
                Ok(content) => self.write(target, &name, content).await,
                Err(_) => Ok(StatusCode::BAD_REQUEST.into_response()),
            },
            (&Method::DELETE, _) => Ok(bucket.delete(&name).await?.into_response()),
            _ => Ok(StatusCode::METHOD_NOT_ALLOWED.into_response()),
        }
    }

    async fn list(&self, folder: &str) -> io::Result<Response> {
        let mut files = Vec::new();
        for (name, size) in self.repository.bucket.sizes_in(folder).await? {
            files.push(json!({ "name": name.rsplit('/').next(), "size": size }));
        }
        Ok(([(header::CONTENT_TYPE, LISTING_TYPE)], serde_json::to_vec(&files)?).into_response())
    }

    async fn read(&self, name: &str, range: Range<u64>) -> io::Result<Response> {
        let bucket = &self.repository.bucket;
        let range = if range == WHOLE { None } else { Some(range) };
        match bucket.read_plain(name, range.clone()).await {
            Ok(content) if range.is_some() => Ok((StatusCode::PARTIAL_CONTENT, content).into_response()),
            Ok(content) => Ok(content.into_response()),
            // An object that is missing or too short is the repository's fault, and restic must report it as such.
            Err(err) => match bucket.size_of(name).await? {
                None => Ok(StatusCode::NOT_FOUND.into_response()),
                Some(size) if range.is_some_and(|range| range.start >= size) => {
                    Ok(StatusCode::RANGE_NOT_SATISFIABLE.into_response())
                }
                Some(_) => Err(err),
            },
        }
    }

    async fn write(&self, target: Target<'_>, name: &str, content: Bytes) -> io::Result<Response> {
        // This also keeps a backup from overwriting an object with other content.
        if matches!(target, Target::File(_, hash) if *hash != hex::encode(Sha256::digest(&content))) {
            return Ok(StatusCode::BAD_REQUEST.into_response());
        }

        self.uploaded_bytes.fetch_add(content.len() as u64, Ordering::Relaxed);
        Ok(self.repository.bucket.write_plain(name, content).await?.into_response())
    }
}

/// restic asks for `bytes=FIRST-LAST` or `bytes=FIRST-`.
fn requested_range(headers: &HeaderMap) -> Range<u64> {
    let text = headers.get(header::RANGE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (first, last) = text.trim_start_matches("bytes=").split_once('-').unwrap_or_default();
    let end = last.parse().map_or(WHOLE.end, |last: u64| last.saturating_add(1));
    first.parse().unwrap_or(0)..end
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needed(method: Method, path: &str) -> Option<Access> {
        Some(Target::parse(&path.replace("HASH", &"a".repeat(64)))?.needed_access(&method))
    }

    #[test]
    fn a_job_reaches_only_its_own_repository() {
        for path in ["/../config", "/data/../../other", "/data/HASH/", "/backups/", "//config", "/data/%2e%2e"] {
            assert_eq!(needed(Method::GET, path), None, "{path}");
        }
    }

    #[test]
    fn a_backup_can_remove_nothing_but_locks() {
        assert_eq!(needed(Method::GET, "/data/HASH"), Some(Access::Read));
        assert_eq!(needed(Method::POST, "/data/HASH"), Some(Access::Append));
        assert_eq!(needed(Method::DELETE, "/locks/HASH"), Some(Access::Append));
        assert_eq!(needed(Method::DELETE, "/snapshots/HASH"), Some(Access::Prune));
        assert_eq!(needed(Method::DELETE, "/keys/HASH"), Some(Access::Create));
        assert_eq!(needed(Method::POST, "/config"), Some(Access::Create));
    }
}
