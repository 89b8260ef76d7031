//! Adds the platform's own lines to the logs of apps: deployments, starts and exits of jobs, errors of the router.
//!
//! Like a program's own log, this one is set up once, with [`forward`], and written to from anywhere.
//!
//! **Invariant:** writing never waits. Lines are dropped while no log aggregator takes them.

#![forbid(unsafe_code)]

use std::sync::OnceLock;
use std::time::Duration;

use chrono::{DateTime, Utc};
use flynn_discoverd_client::Client as Discovery;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tracing::debug;

const AGGREGATORS: &str = "logaggregator";
const QUEUE_CAPACITY: usize = 2000;
/// A batch of the longest lines must fit into one request.
const MAX_BATCH: usize = 200;
const MAX_LINE_BYTES: usize = 1000;
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: OnceLock<mpsc::Sender<Line>> = OnceLock::new();

/// An item in the body of an aggregator's `POST /lines`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Line {
    /// The app's id.
    pub app: String,
    pub time: DateTime<Utc>,
    pub text: String,
}

pub fn write(app_id: &str, mut text: String) {
    let Some(queue) = QUEUE.get() else { return };
    while text.len() > MAX_LINE_BYTES {
        text.pop();
    }
    let _ = queue.try_send(Line { app: app_id.to_owned(), time: Utc::now(), text }); // the queue may be full
}

/// Sends the lines of this process to all aggregators, for as long as the process lives.
pub fn forward(discovery: Discovery) {
    QUEUE.get_or_init(|| {
        let (sender, mut lines) = mpsc::channel(QUEUE_CAPACITY);
        tokio::spawn(async move {
            let mut batch = Vec::new();
            while lines.recv_many(&mut batch, MAX_BATCH).await > 0 {
                let _ = tokio::time::timeout(TIMEOUT, send(&discovery, &batch)).await;
                batch.clear();
                tokio::time::sleep(BATCH_INTERVAL).await;
            }
        });
        sender
    });
}

async fn send(discovery: &Discovery, batch: &[Line]) {
    let aggregators = discovery.instances(AGGREGATORS).await.unwrap_or_default();
    // Discovery has the syslog port, not that of the API.
    let requests = aggregators.iter().filter_map(|instance| instance.addr.rsplit_once(':')).map(|(ip, _)| async move {
        let client = flynn_http_client::Client::new(&format!("http://{ip}"));
        if let Err(err) = client.put_json(http::Method::POST, "/lines", batch).await {
            debug!(%err, ip, "cannot add lines to the logs of apps");
        }
    });
    futures_util::future::join_all(requests).await;
}
