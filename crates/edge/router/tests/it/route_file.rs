//! The router with a route file.

use std::path::Path;
use std::time::{Duration, Instant};

use flynn_router::Router;
use flynn_router::source::file;
use flynn_telemetry::Metrics;

use crate::backend::Backend;
use crate::client::Client;
use crate::rig::{settings, within};

fn text(host: &str, backend: &Backend) -> String {
    let address = backend.address;
    format!(
        r#"{{"routes": [{{"domain": "{host}", "service": "s"}}], "services": {{"s": {{"instances": ["{address}"]}}}}}}"#
    )
}

/// Writes the file, in place or by rename, and returns the time until the host has the expected response.
async fn served_after(
    path: &Path,
    text: &str,
    in_place: bool,
    round_trip: impl AsyncFn() -> String,
    response: &str,
) -> Duration {
    if in_place {
        std::fs::write(path, text).expect("the folder is ours");
    } else {
        let new = path.with_extension("new");
        std::fs::write(&new, text).expect("the folder is ours");
        std::fs::rename(&new, path).expect("the folder is ours");
    }
    let start = Instant::now();
    while round_trip().await != response {
        assert!(start.elapsed() < crate::rig::WAIT_TIMEOUT, "{response} is never served");
    }
    start.elapsed()
}

#[tokio::test]
async fn a_changed_file_is_served_and_a_bad_one_changes_nothing() {
    let (one, two) = (Backend::named("1").await, Backend::named("2").await);
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("routes.json");
    std::fs::write(&path, text("one", &one)).expect("the folder is ours");
    let router = Router::new(settings(), &Metrics::new("flynn_router"));
    let follow = tokio::spawn(file::follow(path.clone(), router.changes()));
    within(router.wait_until_synced()).await;
    let serving = router.listen("v1", flynn_router::Sockets::default()).expect("loopback has free ports");
    let address = serving.addresses()[0];
    let round_trip = async || {
        let mut client = Client::connect(address).await;
        format!("{}{}", client.get("one", "/").await.text().trim(), client.get("two", "/").await.text().trim())
    };
    assert_eq!(round_trip().await, "1Not Found");
    let mut slowest = Duration::ZERO;
    for round in 0..10 {
        let in_place = round % 2 == 0;
        let (host, backend, response) = match round % 4 {
            0 | 3 => ("two", &two, "Not Found2"),
            _ => ("one", &one, "1Not Found"),
        };
        slowest = slowest.max(served_after(&path, &text(host, backend), in_place, round_trip, response).await);
    }
    // 50 ms are promised; the rest is for a machine that does other things.
    assert!(slowest < Duration::from_millis(500), "{slowest:?}");
    let before = round_trip().await;
    for bad in ["", "{\"routes\": 1}", &text("three", &one)[..40]] {
        std::fs::write(&path, bad).expect("the folder is ours");
        // Wait several polls, in which an invalid file would have been applied.
        tokio::time::sleep(Duration::from_millis(60)).await;
        assert_eq!(round_trip().await, before);
    }
    std::fs::remove_file(&path).expect("the folder is ours");
    assert_eq!(round_trip().await, before);
    served_after(&path, &text("two", &one), true, round_trip, "Not Found1").await;
    follow.abort();
}
