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

/// A running blob store. It ends with the test.
pub(crate) struct Blobstore {
    pub(crate) database: Database,
    pub(crate) address: std::net::SocketAddr,
    http: legacy::Client<HttpConnector, Body>,
    shutdown: DropGuard,
    serving: AbortOnDropHandle<Result<(), flynn_blobstore::ServeError>>,
    /// Where contents are, when they are not in the database, and the type of the backend that has them there.
    folder: Option<(Arc<TempDir>, &'static str)>,
}

/// An answer, read whole.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Answer {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("(none)", |value| value.to_str().expect("ASCII"))
    }

    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).expect("UTF-8")
    }
}

impl Blobstore {
    /// One of each kind, by where contents are.
    pub(crate) async fn each() -> [Self; 3] {
        let [local, volumes] = ["local", "volumes"].map(async |kind| {
            let folder = Arc::new(tempfile::tempdir().expect("a folder"));
            let blobstore = Self::start_with(Database::empty().await, in_folder(kind, folder.path())).await;
            Self { folder: Some((folder, kind)), ..blobstore }
        });
        [Self::start_on(Database::empty().await).await, local.await, volumes.await]
    }

    pub(crate) async fn start_on(database: Database) -> Self {
        Self::start_with(database, variables(&[])).await
    }

    /// New contents go to a folder.
    pub(crate) async fn start_in(folder: &Path) -> Self {
        Self::start_with(Database::empty().await, settings(folder, "local")).await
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
        Self { database, address, http, shutdown: shutdown.drop_guard(), serving, folder: None }
    }

    /// Ends it as SIGTERM does.
    pub(crate) async fn stop(self) {
        drop(self.shutdown);
        self.serving.await.expect("no panic").expect("a good end");
    }

    /// Like [`Blobstore::stop`], and starts another one with the same contents.
    pub(crate) async fn restart(self) -> Self {
        drop(self.shutdown);
        self.serving.await.expect("no panic").expect("a good end");
        let settings = self.folder.as_ref().map(|(folder, kind)| in_folder(kind, folder.path()));
        let settings = settings.unwrap_or_else(|| variables(&[]));
        let next = Self::start_with(self.database, settings).await;
        Self { folder: self.folder, ..next }
    }

    /// How many contents there are, whole or not, with a name or without.
    pub(crate) async fn contents(&self) -> i64 {
        match &self.folder {
            None => {
                let count = sqlx::query_scalar("SELECT count(*) FROM pg_largeobject_metadata");
                count.fetch_one(&mut self.database.connect().await).await.expect("a number")
            }
            Some((folder, "volumes")) => files_below(&folder.path().join("contents")),
            Some((folder, _)) => files_below(folder.path()),
        }
    }

    /// Waits until there are this many.
    pub(crate) async fn wait_for_contents(&self, count: i64) {
        let waiting = async {
            while self.contents().await != count {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        };
        let waited = tokio::time::timeout(flynn_test_support::timeout::seconds(30), waiting).await;
        waited.unwrap_or_else(|_| panic!("waited in vain for {count} contents"));
    }

    /// Why it does not run.
    pub(crate) async fn ended(self) -> String {
        let ended = tokio::time::timeout(flynn_test_support::timeout::seconds(60), self.serving)
            .await
            .expect("it ends in time");
        flynn_types::error::with_causes(&ended.expect("no panic").expect_err("an error"))
    }

    pub(crate) async fn send(&self, method: Method, path: &str, headers: &[(&str, &str)], body: Body) -> Answer {
        self.request(method, &format!("http://{}{path}", self.address), headers, body).await
    }

    /// Gets something from another server.
    pub(crate) async fn fetch(&self, url: &str, headers: &[(&str, &str)]) -> Answer {
        self.request(Method::GET, url, headers, Body::empty()).await
    }

    /// Gets a file from where the answer says that it is.
    pub(crate) async fn follow(&self, path: &str, headers: &[(&str, &str)]) -> Answer {
        let answer = self.get_with(path, headers).await;
        assert_eq!(answer.status, 302, "GET {path}");
        self.fetch(answer.header("location"), headers).await
    }

    /// Gets a file from wherever it is.
    pub(crate) async fn read(&self, path: &str) -> Answer {
        let answer = self.get(path).await;
        if answer.status == 302 { self.fetch(answer.header("location"), &[]).await } else { answer }
    }

    /// What the table holds besides files.
    pub(crate) async fn leftovers(&self) -> i64 {
        let count = sqlx::query_scalar(
            "SELECT count(*) FROM files WHERE deleted_at > now() OR external_id IS NOT NULL AND deleted_at IS NOT NULL",
        );
        count.fetch_one(&mut self.database.connect().await).await.expect("a number")
    }

    async fn request(&self, method: Method, url: &str, headers: &[(&str, &str)], body: Body) -> Answer {
        let mut request = Request::builder().method(method).uri(url);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let answered = async {
            let response = self.http.request(request.body(body).expect("a request")).await.expect("an answer");
            let (parts, body) = response.into_parts();
            let body = body.collect().await.expect("a body").to_bytes();
            Answer { status: parts.status.as_u16(), headers: parts.headers, body }
        };
        // A store that does not answer is tried for a minute.
        tokio::time::timeout(flynn_test_support::timeout::seconds(150), answered).await.expect("an answer in time")
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        self.get_with(path, &[]).await
    }

    pub(crate) async fn get_with(&self, path: &str, headers: &[(&str, &str)]) -> Answer {
        self.send(Method::GET, path, headers, Body::empty()).await
    }

    pub(crate) async fn head(&self, path: &str) -> Answer {
        self.send(Method::HEAD, path, &[], Body::empty()).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Answer {
        self.send(Method::DELETE, path, &[], Body::empty()).await
    }

    /// Stores a file, which must succeed.
    pub(crate) async fn put(&self, path: &str, content: impl Into<Bytes>, headers: &[(&str, &str)]) {
        let answer = self.send(Method::PUT, path, headers, Body::from(content.into())).await;
        assert_eq!((answer.status, answer.text()), (200, ""), "PUT {path}");
    }

    /// The tag of a new content. Folders are only ours, and have another digest.
    pub(crate) fn etag(&self, content: &[u8]) -> String {
        if self.folder.is_some() { tag(&aws_lc_rs::digest::SHA256, content) } else { etag(content) }
    }

    /// What `GET /?dir=` gives.
    pub(crate) async fn list(&self, directory: &str) -> Vec<String> {
        let answer = self.get(&format!("/?dir={directory}")).await;
        assert_eq!((answer.status, answer.header("content-type")), (200, "text/plain; charset=utf-8"));
        assert!(answer.text().ends_with("]\n"), "{}", answer.text());
        serde_json::from_slice(&answer.body).expect("a list")
    }
}

/// What a blob store is told that lets everybody write.
pub(crate) fn config(database: &Database, backends: Settings) -> Config {
    Config { database: database.options(), backends, keys: Keys::default(), version: "v1".to_owned() }
}

/// Files in the folders of a folder.
pub(crate) fn files_below(folder: &Path) -> i64 {
    let entries = |path: &Path| std::fs::read_dir(path).expect("a folder").map(|entry| entry.expect("an entry").path());
    entries(folder).map(|path| entries(&path).count() as i64).sum()
}

/// A folder besides the database, and which of them is for new contents.
pub(crate) fn settings(folder: &Path, default: &str) -> Settings {
    let path = folder.to_str().expect("a path of ours");
    variables(&[("BACKEND", "local"), ("LOCAL_PATH", path), ("DEFAULT_BACKEND", default)])
}

/// A backend of a type that is named so, with its contents in a folder, and the only one.
pub(crate) fn in_folder(kind: &str, folder: &Path) -> Settings {
    let name = format!("BACKEND_{}", kind.to_uppercase());
    let path = folder.to_str().expect("a path of ours");
    // Hosts that are away are given up soon.
    let parameters = format!("backend={kind} path={path} lost_after=2");
    variables(&[(&name, &parameters), ("DEFAULT_BACKEND", kind)])
}

/// What these variables say.
pub(crate) fn variables(vars: &[(&str, &str)]) -> Settings {
    // Files stay where they are, unless a test wants them to move.
    let vars = [&[("AUTO_MIGRATE", "false")], vars].concat();
    let vars = vars.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    Settings::from_vars(vars).expect("settings")
}

/// The tag that the Go implementation has for a content.
pub(crate) fn etag(content: &[u8]) -> String {
    tag(&aws_lc_rs::digest::SHA512, content)
}

fn tag(algorithm: &'static aws_lc_rs::digest::Algorithm, content: &[u8]) -> String {
    format!("\"{}\"", base64::prelude::BASE64_STANDARD.encode(aws_lc_rs::digest::digest(algorithm, content)))
}

/// Bytes that are different everywhere.
pub(crate) fn random(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::Rng::fill(&mut rand::rng(), &mut bytes[..]);
    bytes
}
