//! A blob store on a database of its own, and a client of it.

use std::path::Path;
use std::sync::Arc;

use axum::body::Body;
use base64::Engine as _;
use bytes::Bytes;
use flynn_blobstore::{Config, Keys, Settings, serve};
use flynn_test_postgres::Database;
use http::{HeaderMap, Method, Request};
use http_body_util::BodyExt as _;
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

/// A running blob store. It stops with the test.
pub(crate) struct Blobstore {
    pub(crate) database: Database,
    pub(crate) address: std::net::SocketAddr,
    http: legacy::Client<HttpConnector, Body>,
    shutdown: DropGuard,
    serving: AbortOnDropHandle<Result<(), flynn_blobstore::ServeError>>,
    /// Where blobs are, when they are not in the database, and the type of the backend that has them there.
    directory: Option<(Arc<TempDir>, &'static str)>,
}

/// A response with its complete body.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("(none)", |value| value.to_str().expect("ASCII"))
    }

    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).expect("UTF-8")
    }
}

impl Blobstore {
    /// Starts one blob store each for the backends `postgres`, `local` and `volumes`.
    pub(crate) async fn each() -> [Self; 3] {
        let [local, volumes] = ["local", "volumes"].map(async |kind| {
            let directory = Arc::new(tempfile::tempdir().expect("a directory"));
            let blobstore = Self::start_with(Database::empty().await, in_directory(kind, directory.path())).await;
            Self { directory: Some((directory, kind)), ..blobstore }
        });
        [Self::start_on(Database::empty().await).await, local.await, volumes.await]
    }

    pub(crate) async fn start_on(database: Database) -> Self {
        Self::start_with(database, variables(&[])).await
    }

    /// New blobs go to a directory.
    pub(crate) async fn start_in(directory: &Path) -> Self {
        Self::start_with(Database::empty().await, settings(directory, "local")).await
    }

    pub(crate) async fn start_with(database: Database, backends: Settings) -> Self {
        Self::start(config(&database, backends), database).await
    }

    pub(crate) async fn start(config: Config, database: Database) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let address = listener.local_addr().expect("an address");
        let shutdown = CancellationToken::new();
        let serving = AbortOnDropHandle::new(tokio::spawn(serve(config, listener, None, shutdown.clone())));
        let http = legacy::Client::builder(TokioExecutor::new()).build_http();
        Self { database, address, http, shutdown: shutdown.drop_guard(), serving, directory: None }
    }

    /// Shuts it down as SIGTERM does.
    pub(crate) async fn stop(self) {
        drop(self.shutdown);
        self.serving.await.expect("no panic").expect("a clean shutdown");
    }

    /// Like [`Blobstore::stop`], and starts another one with the same blobs.
    pub(crate) async fn restart(self) -> Self {
        drop(self.shutdown);
        self.serving.await.expect("no panic").expect("a clean shutdown");
        let settings = self.directory.as_ref().map(|(directory, kind)| in_directory(kind, directory.path()));
        let settings = settings.unwrap_or_else(|| variables(&[]));
        let next = Self::start_with(self.database, settings).await;
        Self { directory: self.directory, ..next }
    }

    /// Counts the blobs, including partial and orphaned ones.
    pub(crate) async fn contents(&self) -> i64 {
        match &self.directory {
            None => {
                let count = sqlx::query_scalar("SELECT count(*) FROM pg_largeobject_metadata");
                count.fetch_one(&mut self.database.connect().await).await.expect("a number")
            }
            Some((directory, "volumes")) => files_below(&directory.path().join("contents")),
            Some((directory, _)) => files_below(directory.path()),
        }
    }

    /// Waits until there are `count` blobs.
    pub(crate) async fn wait_for_contents(&self, count: i64) {
        let waiting = async {
            while self.contents().await != count {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        };
        let waited = tokio::time::timeout(flynn_test_support::timeout::seconds(30), waiting).await;
        waited.unwrap_or_else(|_| panic!("timed out waiting for {count} contents"));
    }

    /// Waits until the server fails, and returns the error.
    pub(crate) async fn wait_for_failure(self) -> String {
        let error = tokio::time::timeout(flynn_test_support::timeout::seconds(60), self.serving)
            .await
            .expect("it ends in time");
        flynn_types::error::with_causes(&error.expect("no panic").expect_err("an error"))
    }

    pub(crate) async fn send(&self, method: Method, path: &str, headers: &[(&str, &str)], body: Body) -> Response {
        self.request(method, &format!("http://{}{path}", self.address), headers, body).await
    }

    /// Gets something from another server.
    pub(crate) async fn fetch(&self, url: &str, headers: &[(&str, &str)]) -> Response {
        self.request(Method::GET, url, headers, Body::empty()).await
    }

    /// Gets a file by following the expected redirect.
    pub(crate) async fn follow(&self, path: &str, headers: &[(&str, &str)]) -> Response {
        let response = self.get_with(path, headers).await;
        assert_eq!(response.status, 302, "GET {path}");
        self.fetch(response.header("location"), headers).await
    }

    /// Gets a file from wherever it is.
    pub(crate) async fn read(&self, path: &str) -> Response {
        let response = self.get(path).await;
        if response.status == 302 { self.fetch(response.header("location"), &[]).await } else { response }
    }

    /// Counts the rows of pending uploads and orphaned blobs.
    pub(crate) async fn leftovers(&self) -> i64 {
        let count = sqlx::query_scalar(
            "SELECT count(*) FROM files WHERE deleted_at > now() OR external_id IS NOT NULL AND deleted_at IS NOT NULL",
        );
        count.fetch_one(&mut self.database.connect().await).await.expect("a number")
    }

    async fn request(&self, method: Method, url: &str, headers: &[(&str, &str)], body: Body) -> Response {
        let mut request = Request::builder().method(method).uri(url);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let exchange = async {
            let response = self.http.request(request.body(body).expect("a request")).await.expect("a response");
            let (parts, body) = response.into_parts();
            let body = body.collect().await.expect("a body").to_bytes();
            Response { status: parts.status.as_u16(), headers: parts.headers, body }
        };
        // Requests to an unreachable store are retried for a minute.
        tokio::time::timeout(flynn_test_support::timeout::seconds(150), exchange).await.expect("a response in time")
    }

    pub(crate) async fn get(&self, path: &str) -> Response {
        self.get_with(path, &[]).await
    }

    pub(crate) async fn get_with(&self, path: &str, headers: &[(&str, &str)]) -> Response {
        self.send(Method::GET, path, headers, Body::empty()).await
    }

    pub(crate) async fn head(&self, path: &str) -> Response {
        self.send(Method::HEAD, path, &[], Body::empty()).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Response {
        self.send(Method::DELETE, path, &[], Body::empty()).await
    }

    /// Stores a file, which must succeed.
    pub(crate) async fn put(&self, path: &str, content: impl Into<Bytes>, headers: &[(&str, &str)]) {
        let response = self.send(Method::PUT, path, headers, Body::from(content.into())).await;
        assert_eq!((response.status, response.text()), (200, ""), "PUT {path}");
    }

    /// Returns the ETag of a new blob. Directories and volumes use SHA-256.
    pub(crate) fn etag(&self, content: &[u8]) -> String {
        if self.directory.is_some() { tag(&aws_lc_rs::digest::SHA256, content) } else { etag(content) }
    }

    /// Lists a directory with `GET /?dir=`.
    pub(crate) async fn list(&self, directory: &str) -> Vec<String> {
        let response = self.get(&format!("/?dir={directory}")).await;
        assert_eq!((response.status, response.header("content-type")), (200, "text/plain; charset=utf-8"));
        assert!(response.text().ends_with("]\n"), "{}", response.text());
        serde_json::from_slice(&response.body).expect("a list")
    }
}

/// Returns a configuration without keys.
pub(crate) fn config(database: &Database, backends: Settings) -> Config {
    Config { database: database.options(), backends, keys: Keys::default(), version: "v1".to_owned() }
}

/// Counts the files in the subdirectories.
pub(crate) fn files_below(directory: &Path) -> i64 {
    let entries =
        |path: &Path| std::fs::read_dir(path).expect("a directory").map(|entry| entry.expect("an entry").path());
    entries(directory).map(|path| entries(&path).count() as i64).sum()
}

/// Returns settings with a local backend and the given default.
pub(crate) fn settings(directory: &Path, default: &str) -> Settings {
    let path = directory.to_str().expect("a path of ours");
    variables(&[("BACKEND", "local"), ("LOCAL_PATH", path), ("DEFAULT_BACKEND", default)])
}

/// Returns settings with one backend in a directory, named after its type.
pub(crate) fn in_directory(kind: &str, directory: &Path) -> Settings {
    let name = format!("BACKEND_{}", kind.to_uppercase());
    let path = directory.to_str().expect("a path of ours");
    // Unreachable hosts are marked as lost quickly.
    let parameters = format!("backend={kind} path={path} lost_after=2");
    variables(&[(&name, &parameters), ("DEFAULT_BACKEND", kind)])
}

/// Parses settings from environment variables.
pub(crate) fn variables(vars: &[(&str, &str)]) -> Settings {
    // Files stay where they are, unless a test wants them to move.
    let vars = [&[("AUTO_MIGRATE", "false")], vars].concat();
    let vars = vars.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    Settings::from_vars(vars).expect("settings")
}

/// The tag that the Go implementation has for a blob.
pub(crate) fn etag(content: &[u8]) -> String {
    tag(&aws_lc_rs::digest::SHA512, content)
}

fn tag(algorithm: &'static aws_lc_rs::digest::Algorithm, content: &[u8]) -> String {
    format!("\"{}\"", base64::prelude::BASE64_STANDARD.encode(aws_lc_rs::digest::digest(algorithm, content)))
}

/// Returns random bytes.
pub(crate) fn random(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::RngExt::fill(&mut rand::rng(), &mut bytes[..]);
    bytes
}
