//! A controller on a database of its own, and a client of it.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::pin::Pin;

use axum::body::Body;
use axum::http::{HeaderMap, Method, Request, StatusCode, header};
use bytes::Bytes;
use flynn_controller::{Config, Mode, serve};
use flynn_http::Client;
use flynn_test_postgres::Database;
use flynn_types::acme::AcmeRecords;
use flynn_types::controller::{App, Event, Release};
use flynn_types::error::ApiError;
use flynn_types::image::Artifact;
use flynn_types::router::Route;
use futures_util::{Stream, StreamExt as _};
use http_body_util::BodyExt as _;
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sqlx::Connection as _;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub const KEY: &str = "test-key";

/// A running controller. It ends with the test.
pub struct Controller {
    pub database: Database,
    pub url: String,
    pub shutdown: CancellationToken,
    http: legacy::Client<legacy::connect::HttpConnector, Body>,
    _serving: AbortOnDropHandle<()>,
}

/// A response with its complete body.
pub struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Response {
    #[track_caller]
    pub fn json<T: DeserializeOwned>(&self) -> T {
        assert_eq!(self.status, StatusCode::OK, "{}", self.text());
        assert_eq!(self.headers[header::CONTENT_TYPE], "application/json");
        serde_json::from_slice(&self.body).unwrap_or_else(|err| panic!("{err}: {}", self.text()))
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// 200 without a body.
    #[track_caller]
    pub fn empty(&self) {
        assert_eq!((self.status, &*self.body), (StatusCode::OK, &b""[..]), "{}", self.text());
    }

    /// 404 without a body, which clients take for "no such object".
    #[track_caller]
    pub fn not_found(&self) {
        assert_eq!((self.status, &*self.body), (StatusCode::NOT_FOUND, &b""[..]), "{}", self.text());
        assert!(!self.headers.contains_key(header::CONTENT_TYPE));
    }

    /// This status, with a body that has this text.
    #[track_caller]
    pub fn says(&self, status: u16, part: &str) {
        assert!(self.status == status && self.text().contains(part), "{}: {}", self.status, self.text());
    }

    /// An error in JSON.
    #[track_caller]
    pub fn error(&self, status: u16, message: &str) -> ApiError {
        assert_eq!(self.status.as_u16(), status, "{}", self.text());
        let error: ApiError = serde_json::from_slice(&self.body).expect("an error in JSON");
        assert_eq!(error.message, message);
        assert!(!error.retry || status >= 500, "users' mistakes are not to be sent again: {}", self.text());
        error
    }
}

impl Controller {
    pub async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    pub async fn start_with(change: impl FnOnce(&mut Config)) -> Self {
        Self::start_in(Self::database().await, Mode::Standalone, change).await
    }

    /// A migrated database.
    pub async fn database() -> Database {
        Database::create(|options| async move {
            let mut connection = sqlx::PgConnection::connect_with(&options).await.expect("connect");
            flynn_controller::migrate(&mut connection).await.expect("migrate");
        })
        .await
    }

    pub async fn start_in(database: Database, mode: Mode, change: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new(KEY);
        change(&mut config);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let shutdown = CancellationToken::new();
        let serving = serve(config, database.options(), listener, mode, shutdown.clone());
        let serving = AbortOnDropHandle::new(tokio::spawn(async move { serving.await.expect("serve") }));
        let http = legacy::Client::builder(TokioExecutor::new()).build_http();
        Self { database, url, shutdown, http, _serving: serving }
    }

    pub fn client(&self) -> Client {
        Client::new(&self.url).with_basic_auth(KEY)
    }

    /// A request with exactly these headers.
    pub async fn raw(&self, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> Response {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.url));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::from(body.to_owned())).expect("a request");
        let response = async {
            let (parts, body) = self.http.request(request).await.expect("a response").into_parts();
            Response {
                status: parts.status,
                headers: parts.headers,
                body: body.collect().await.expect("a body").to_bytes(),
            }
        };
        tokio::time::timeout(flynn_test_support::timeout::seconds(120), response).await.expect("a response in time")
    }

    pub async fn send(&self, method: Method, path: &str, body: &Value) -> Response {
        let authorization = authorization(KEY);
        let headers =
            [("authorization", &*authorization), ("content-type", "application/json"), ("accept", "application/json")];
        self.raw(method, path, &headers, &if body.is_null() { String::new() } else { body.to_string() }).await
    }

    pub async fn get(&self, path: &str) -> Response {
        self.send(Method::GET, path, &Value::Null).await
    }

    pub async fn post(&self, path: &str, body: &Value) -> Response {
        self.send(Method::POST, path, body).await
    }

    pub async fn put(&self, path: &str, body: &Value) -> Response {
        self.send(Method::PUT, path, body).await
    }

    pub async fn delete(&self, path: &str) -> Response {
        self.send(Method::DELETE, path, &Value::Null).await
    }

    pub async fn app(&self, name: &str) -> App {
        self.post("/apps", &json!({ "name": name })).await.json()
    }

    /// An artifact that needs no download.
    pub async fn artifact(&self, uri: &str) -> Artifact {
        self.post("/artifacts", &json!({ "type": "flynn", "uri": uri, "manifest": manifest() })).await.json()
    }

    /// A release of an app with an artifact and processes of these types.
    pub async fn release(&self, app: &App, types: &[&str]) -> Release {
        let artifact = self.artifact(&format!("http://blobstore.discoverd/{}.json", app.name)).await;
        let processes: BTreeMap<_, _> = types.iter().map(|kind| (kind, json!({ "args": ["run", kind] }))).collect();
        let release =
            json!({ "app_id": app.id, "artifacts": [artifact.id], "env": { "A": "1" }, "processes": processes });
        self.post("/releases", &release).await.json()
    }

    /// Waits until the response to a GET has this text.
    pub async fn wait_for_text(&self, path: &str, part: &str) {
        let deadline = std::time::Instant::now() + flynn_test_support::timeout::seconds(30);
        loop {
            let text = self.get(path).await.text();
            if text.contains(part) {
                return;
            }
            assert!(std::time::Instant::now() < deadline, "{path} lacks {part:?}: {text}");
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    }

    pub async fn acquire_acme_lease(&self, holder: &str) -> Response {
        self.put("/acme/lease", &json!({ "holder": holder })).await
    }

    pub async fn acme_records(&self, after: i64) -> AcmeRecords {
        self.get(&format!("/acme/records?after={after}")).await.json()
    }

    /// Reads an HTTP route of the app `shop` again.
    pub async fn fetch_route(&self, route: &Route) -> Route {
        self.get(&format!("/apps/shop/routes/http/{}", route.id)).await.json()
    }

    /// Creates a route of the app `shop`.
    pub async fn route(&self, route: &Value) -> Response {
        self.post("/apps/shop/routes", route).await
    }

    /// All events of these types, oldest first.
    pub async fn events(&self, types: &str) -> Vec<Event> {
        let mut events: Vec<Event> = self.get(&format!("/events?object_types={types}")).await.json();
        events.reverse();
        events
    }

    /// A stream of objects.
    pub async fn stream<T: DeserializeOwned + Debug + Send + 'static>(&self, path: &str) -> Items<T> {
        let stream = self.client().events::<T>(path).await.expect("open the stream");
        Items(Box::pin(stream.map(|item| item.map_err(|err| err.to_string()))))
    }
}

/// Reads a stream's items with a timeout.
pub struct Items<T>(Pin<Box<dyn Stream<Item = Result<T, String>> + Send>>);

impl<T> Items<T> {
    pub async fn next(&mut self) -> T {
        self.outcome().await.expect("the stream is still open").expect("an item")
    }

    /// The next item, an error, or the end.
    pub async fn outcome(&mut self) -> Option<Result<T, String>> {
        tokio::time::timeout(flynn_test_support::timeout::seconds(60), self.0.next()).await.expect("an item in time")
    }
}

pub fn authorization(key: &str) -> String {
    use base64::Engine as _;
    format!("Basic {}", base64::prelude::BASE64_STANDARD.encode(format!(":{key}")))
}

/// An image with one layer.
pub fn manifest() -> Value {
    json!({
        "_type": "application/vnd.flynn.image.manifest.v1+json",
        "entrypoints": { "_default": { "args": ["/bin/app"], "env": { "FROM": "image" }, "cwd": "/app" } },
        "rootfs": [{
            "platform": { "architecture": "amd64", "os": "linux" },
            "layers": [{ "id": "layer1", "type": "application/vnd.flynn.image.squashfs.v1", "length": 5, "hashes": { "sha512_256": "ab" } }]
        }]
    })
}

/// The data of an event.
pub fn data(event: &Event) -> Value {
    serde_json::from_str(event.data.as_ref().expect("data").get()).expect("JSON")
}

/// Starts a provider that accepts every request.
pub async fn provider() -> (String, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let make = || async { axum::Json(json!({ "id": uuid::Uuid::new_v4(), "env": {} })) };
    let serving = axum::serve(listener, axum::Router::new().fallback(make));
    (url, AbortOnDropHandle::new(tokio::spawn(async move { serving.await.unwrap() })))
}
