//! Files arrive whole or not at all, from web servers, mirrors and bundles.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::IntoResponse as _;
use flynn_http::Client;
use flynn_release::Source;
use flynn_types::error::with_causes;
use futures_util::{StreamExt as _, stream};
use http::{StatusCode, header};
use parking_lot::Mutex;

use crate::fixture::{Fixture, program};

/// A server breaks each connection after this many bytes.
const BYTES_PER_CONNECTION: usize = 300_000;

fn target_file(fixture: &Fixture, state: &str) -> PathBuf {
    fs::read_dir(fixture.path(state).join("targets")).unwrap().next().unwrap().unwrap().path()
}

/// Returns the server, and the offsets that clients have asked it for.
async fn unreliable_server(dir: PathBuf) -> (Source, Arc<Mutex<Vec<usize>>>) {
    let offsets = Arc::new(Mutex::new(Vec::new()));
    let requested = Arc::clone(&offsets);
    let router = axum::Router::new().fallback(async move |request: Request| {
        let Ok(file) = fs::read(dir.join(&request.uri().path()[1..])) else {
            return StatusCode::NOT_FOUND.into_response();
        };
        let range = request.headers().get(header::RANGE).map(|range| range.to_str().unwrap());
        let offset = range.map(|range| range.trim_start_matches("bytes=").trim_end_matches('-').parse().unwrap());
        requested.lock().extend(offset);
        let rest = &file[offset.unwrap_or(0)..];
        let sent = rest[..rest.len().min(BYTES_PER_CONNECTION)].to_vec();
        // The pause lets the server send the bytes first.
        let failure = stream::iter((sent.len() < rest.len()).then_some(Err("broken"))).then(async |failure| {
            tokio::task::yield_now().await;
            failure
        });
        let status = if offset.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
        (status, Body::from_stream(stream::iter([Ok(sent)]).chain(failure))).into_response()
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, router).into_future());
    (Source::web(Client::new(&url)), offsets)
}

#[tokio::test]
async fn a_download_resumes_after_broken_connections_and_after_a_crash() {
    let fixture = Fixture::new("plain");
    fs::write(fixture.path("program.partial"), &program()[..1000]).unwrap();
    let (server, offsets) = unreliable_server(fixture.path("after")).await;
    fixture.download(server, &[]).await.unwrap();
    let offsets = offsets.lock();
    assert!(offsets[0] == 1000 && offsets.len() >= 4 && offsets.is_sorted(), "{offsets:?}");
}

#[tokio::test]
async fn damaged_local_files_are_replaced() {
    let fixture = Fixture::new("plain");
    fs::write(fixture.path("program"), "damaged").unwrap();
    fs::write(fixture.path("program.partial"), "damaged").unwrap();
    fixture.download(fixture.source("after"), &[]).await.unwrap();
}

#[tokio::test]
async fn a_changed_file_is_refused_and_leaves_nothing() {
    let fixture = Fixture::new("plain");
    let length = program().len();
    for (length, reason) in
        [(length, "its hash differs"), (length - 1, "is shorter than"), (length + 1, "is longer than")]
    {
        fs::write(target_file(&fixture, "after"), vec![7; length]).unwrap();
        let err = fixture.download(fixture.source("after"), &[]).await.unwrap_err();
        assert!(err.contains(reason), "{err}");
        assert!(!fixture.path("program").exists() && !fixture.path("program.partial").exists());
    }
}

#[tokio::test]
async fn mirrors_come_first_and_bad_ones_are_skipped() {
    let fixture = Fixture::new("plain");
    let (good, bad) = (target_file(&fixture, "before"), target_file(&fixture, "after"));
    fs::write(&bad, "changed").unwrap();
    let mirrors = ["missing", "after", "before"].map(|state| fixture.source(state));
    fixture.download(fixture.source("after"), &mirrors).await.unwrap();
    fs::remove_file(fixture.path("program")).unwrap();
    fs::rename(good, bad).unwrap();
    fixture.download(fixture.source("after"), &[fixture.source("before")]).await.unwrap();
}

#[tokio::test]
async fn an_unreachable_repository_is_named() {
    let fixture = Fixture::new("plain");
    let url = format!("http://127.0.0.1:{}", flynn_test_support::port::reserve());
    let err = fixture.download(Source::web(Client::new(&url)), &[]).await.unwrap_err();
    assert!(err.starts_with(&format!("cannot read 2.root.json from {url}")), "{err}");
    assert!(!fixture.path("tuf.db").exists());
}

#[tokio::test]
async fn an_error_page_is_named_by_its_status_and_not_quoted() {
    let router = axum::Router::new().fallback(async || (StatusCode::BAD_GATEWAY, "<html>\n<h1>Bad gateway</h1>"));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, router).into_future());

    let err = Fixture::new("plain").download(Source::web(Client::new(&url)), &[]).await.unwrap_err();

    assert_eq!(err, format!("cannot read 2.root.json from {url}: the server answers with HTTP status 502"));
}

#[tokio::test]
async fn a_bundle_works_unless_it_is_cut_off_or_compressed() {
    let fixture = Fixture::new("plain");
    let script = "cd after; echo v20270101.0 >version; tar -cf ../whole.tar *; cd ..; head -c 500000 whole.tar >cut.tar; gzip -k whole.tar";
    assert!(Command::new("sh").args(["-ec", script]).current_dir(fixture.path("")).status().unwrap().success());
    let (bundle, version) = Source::bundle(&fixture.path("whole.tar")).await.unwrap();
    assert_eq!(version.to_string(), "v20270101.0");
    fixture.download(bundle, &[]).await.unwrap();
    for (name, reason) in [("cut.tar", "cut off"), ("whole.tar.gz", "not an uncompressed tar")] {
        let err = with_causes(&Source::bundle(&fixture.path(name)).await.unwrap_err());
        assert!(err.contains(reason), "{err}");
    }
}

#[tokio::test]
async fn a_release_is_downloaded_from_a_server_that_has_no_folders() {
    let fixture = Fixture::new("plain");
    let target = target_file(&fixture, "after");
    fs::rename(&target, fixture.path("after").join(target.file_name().unwrap())).unwrap();
    let (server, _) = unreliable_server(fixture.path("after")).await;

    assert_eq!(fixture.download(server, &[]).await, Ok(()));
}
