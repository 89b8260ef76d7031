//! Behaviour of Docker Hub and other public registries that the reference registry lacks. A local server imitates it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse as _, Redirect, Response};
use flynn_oci::{Digest, Error, Image, Login, Logins};
use futures_util::StreamExt as _;
use http::{HeaderMap, StatusCode, Uri, header};
use parking_lot::Mutex;

use crate::fixture::TestImage;

struct Request {
    /// The server's own `host:port`.
    address: String,
    uri: Uri,
    headers: HeaderMap,
    body: String,
    /// How many earlier requests had this path.
    repeats: usize,
}

impl Request {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// Returns the test image's manifest or one of its blobs.
    fn content(&self) -> Vec<u8> {
        let image = TestImage::new();
        let mut blobs = [&image.config, &image.layers[0], &image.layers[1]].into_iter();
        let blob = blobs.find(|blob| self.uri.path().ends_with(&Digest::of(blob).to_string()));
        blob.cloned().unwrap_or_else(|| image.manifest().to_string().into())
    }

    /// Responds with the content if the request has the token, and else with a challenge.
    fn content_for_token(&self) -> Response {
        if self.header("authorization") == "Bearer abc" {
            return self.content().into_response();
        }
        let challenge = format!(r#"Bearer realm="http://{}/token",service="hub""#, self.address);
        (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, challenge)]).into_response()
    }
}

/// Starts a server and returns its address. It refuses requests without a `User-Agent`.
async fn serve(respond: impl Fn(Request) -> Response + Clone + Send + Sync + 'static) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let counts = Arc::new(Mutex::new(BTreeMap::<String, usize>::new()));
    let own = address.clone();
    let handler = move |uri: Uri, headers: HeaderMap, body: String| {
        let repeats = *counts.lock().entry(uri.path().to_owned()).and_modify(|count| *count += 1).or_default();
        let request = Request { address: own.clone(), uri, headers, body, repeats };
        let is_anonymous = request.header("user-agent").is_empty();
        std::future::ready(if is_anonymous { StatusCode::FORBIDDEN.into_response() } else { respond(request) })
    };
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(handler)).into_future());
    address
}

async fn pull(address: &str, login: Option<Login>) -> Result<Image, Error> {
    Image::from_registry(&format!("{address}/shop").parse().unwrap(), login, "amd64").await
}

#[tokio::test]
async fn pulling_works_with_either_token_field_or_both() {
    for token in [
        r#"{"token":"abc","access_token":"abc","expires_in":300}"#,
        r#"{"token":"abc","access_token":""}"#,
        r#"{"token":"","access_token":"abc"}"#,
        r#"{"access_token":"abc"}"#,
    ] {
        let address = serve(move |request| match request.uri.path() {
            "/token" => token.into_response(),
            _ => request.content_for_token(),
        });
        TestImage::new().assert_matches(&pull(&address.await, None).await.unwrap()).await;
    }
}

#[tokio::test]
async fn pulling_with_an_identity_token_refreshes_it() {
    let form =
        "service=hub&scope=repository%3Ashop%3Apull&grant_type=refresh_token&refresh_token=r%2B1&client_id=flynn";
    let address = serve(move |request| match request.uri.path() {
        "/token" if request.body == form => r#"{"access_token":"abc"}"#.into_response(),
        _ => request.content_for_token(),
    })
    .await;
    // The user is "0" and the password is empty, as `docker login` stores them beside a token.
    let config = format!(r#"{{"auths":{{"{address}":{{"auth":"MDo=","identitytoken":"r+1"}}}}}}"#);
    let login = Logins::parse(&config).unwrap().of(&address);
    TestImage::new().assert_matches(&pull(&address, login).await.unwrap()).await;
}

#[tokio::test]
async fn pulling_follows_redirects_without_passing_on_the_login() {
    let mirror = serve(|request| match (request.uri.path(), request.header("authorization")) {
        ("/token", "") => r#"{"token":"abc"}"#.into_response(),
        (_, "" | "Bearer abc") => request.content_for_token(),
        _ => StatusCode::BAD_REQUEST.into_response(),
    })
    .await;
    let registry = serve(move |request| match request.header("authorization") {
        "" => (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Basic")]).into_response(),
        _ => Redirect::temporary(&format!("http://{mirror}{}", request.uri)).into_response(),
    });
    let login = Login { user: "me".into(), password: "secret".into() };
    TestImage::new().assert_matches(&pull(&registry.await, Some(login)).await.unwrap()).await;
}

#[tokio::test]
async fn pulling_waits_out_a_short_rate_limit_and_reports_a_long_one() {
    let limited = |seconds: &'static str| {
        serve(move |request| match request.repeats {
            0 => (StatusCode::TOO_MANY_REQUESTS, [(header::RETRY_AFTER, seconds)]).into_response(),
            _ => request.content().into_response(),
        })
    };
    let started_at = Instant::now();
    TestImage::new().assert_matches(&pull(&limited("1").await, None).await.unwrap()).await;
    // The manifest, the configuration and two layers.
    assert!(started_at.elapsed() >= Duration::from_secs(4));
    let err = pull(&limited("21600").await, None).await.unwrap_err();
    assert!(matches!(err, Error::RateLimited { .. }), "{err}");
}

#[tokio::test]
async fn pulling_resumes_a_layer_whose_connection_breaks() {
    for supports_ranges in [true, false] {
        let address = serve(move |request| {
            let content = Bytes::from(request.content());
            let offset = request.header("range").trim_start_matches("bytes=").trim_end_matches('-').parse::<usize>();
            match offset {
                Ok(offset) if supports_ranges => (StatusCode::PARTIAL_CONTENT, content.slice(offset..)).into_response(),
                _ if request.repeats == 0 && content.len() > 100_000 => {
                    let parts = [Ok(content.slice(..100_001)), Err(std::io::Error::other("reset"))];
                    // Yielding lets the server send the first part before it closes the connection.
                    let parts = futures_util::stream::iter(parts).then(|part| async move {
                        tokio::task::yield_now().await;
                        part
                    });
                    Body::from_stream(parts).into_response()
                }
                _ => content.into_response(),
            }
        });
        TestImage::new().assert_matches(&pull(&address.await, None).await.unwrap()).await;
    }
}
