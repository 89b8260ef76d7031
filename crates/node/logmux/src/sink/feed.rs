//! The task that feeds one sink.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use flynn_types::host::SinkCursor;
use flynn_types::time::GoTime;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::time::{Instant, timeout};

use super::config::Target;
use super::merge::{BatchProgress, Key, Merger};
use super::render::Renderer;
use super::transport::{EncodedBatch, SinkConnection, connect};
use super::{Connection, Progress, cursors};
use crate::config::Limits;
use crate::mux::Core;
use crate::writer::Writer;

/// The size at which a batch is sent.
const BATCH_BYTES: usize = 64 * 1024;
/// How long an idle sink waits for more lines after the first one.
const BATCH_WINDOW: Duration = Duration::from_millis(5);
const MIN_RETRY_DELAY: Duration = Duration::from_millis(250);
/// A connection that lasted this long resets the back-off.
const BACKOFF_RESET_THRESHOLD: Duration = Duration::from_secs(5);

pub(super) struct Feed {
    id: String,
    host_id: String,
    log_dir: std::path::PathBuf,
    limits: Limits,
    writer: Arc<Writer>,
    target: Target,
    renderer: Option<Renderer>,
    progress: Arc<Mutex<Progress>>,
}

impl Feed {
    pub(super) fn new(core: &Arc<Core>, id: &str, target: Target, progress: Arc<Mutex<Progress>>) -> Self {
        Self {
            id: id.to_owned(),
            host_id: core.config.host_id.to_string(),
            log_dir: core.config.log_dir.clone(),
            limits: core.config.limits.clone(),
            writer: Arc::clone(&core.writer),
            renderer: Some(Renderer::new(Arc::downgrade(core), target.clone())),
            target,
            progress,
        }
    }

    pub(super) async fn run(mut self) {
        let mut failures = 0;
        loop {
            self.report(Connection::Connecting, None);
            let opened = timeout(self.limits.connect_timeout, self.open()).await;
            let timed_out = || io::Error::new(io::ErrorKind::TimedOut, "the connection or its TLS handshake timed out");
            let err = match opened.unwrap_or_else(|_| Err(timed_out())) {
                Ok((connection, merger)) => {
                    merger.positions().clone_into(&mut self.progress.lock().positions);
                    tracing::info!(sink = self.id, "log sink is connected");
                    self.report(Connection::Connected, None);
                    let since = Instant::now();
                    let err = self.send_until_failure(connection, merger).await;
                    if since.elapsed() >= BACKOFF_RESET_THRESHOLD {
                        failures = 0;
                    }
                    err
                }
                Err(err) => err,
            };
            let delay = flynn_tasks::exponential_delay(MIN_RETRY_DELAY, self.limits.max_retry_delay, failures);
            let delay = delay.mul_f64(rand::rng().random_range(0.5..1.0));
            failures += 1;
            if failures == 1 {
                tracing::warn!(sink = self.id, %err, "log sink is not connected, its lines wait in the logs");
            }
            self.report(Connection::Waiting, Some(err.to_string()));
            tokio::time::sleep(delay).await;
        }
    }

    /// Connects and finds the position to resume at.
    async fn open(&self) -> io::Result<(SinkConnection, Merger)> {
        let (positions, sent_last) = {
            let progress = self.progress.lock();
            (progress.positions.clone(), progress.cursor)
        };
        let log_dir = self.log_dir.clone();
        let Target::Aggregator { addr } = &self.target else {
            let connection = connect(&self.target).await?;
            if positions.is_empty() && sent_last.is_some() {
                return Ok((connection, self.merger_after(sent_last).await?));
            }
            return Ok((connection, Merger::resume(&log_dir, positions)));
        };
        let host = addr.rsplit_once(':').map_or(addr.as_str(), |(host, _)| host);
        let received = cursors::fetch_cursor(host, self.limits.aggregator_http_port, &self.host_id).await?;
        let connection = connect(&self.target).await?;
        // If the last sent message arrived, all did, and our positions are more precise than its cursor.
        let merger = if received.is_some() && received == sent_last && !positions.is_empty() {
            Merger::resume(&log_dir, positions)
        } else {
            self.merger_after(received).await?
        };
        Ok((connection, merger))
    }

    async fn merger_after(&self, cursor: Option<SinkCursor>) -> io::Result<Merger> {
        let key = cursor.and_then(|cursor| Some((cursor.time.0?.timestamp_micros(), u32::try_from(cursor.seq).ok()?)));
        let log_dir = self.log_dir.clone();
        let ends = self.writer.published.all();
        flynn_tasks::blocking(move || Merger::after(&log_dir, key, &ends)).await
    }

    /// Sends messages as they are logged, until that fails.
    async fn send_until_failure(&mut self, mut connection: SinkConnection, mut merger: Merger) -> io::Error {
        let mut ticks = self.writer.published.ticks();
        loop {
            ticks.borrow_and_update();
            let (batch, outgoing);
            (merger, batch, outgoing) = match self.next_batch(merger).await {
                Ok(read) => read,
                Err(err) => return err,
            };
            if !outgoing.ends.is_empty()
                && let Err(err) = connection.send(&outgoing, self.limits.write_timeout).await
            {
                return err;
            }
            let idle = batch.messages == 0;
            self.advance(batch);
            if idle {
                tokio::select! {
                    err = connection.wait_until_closed() => return err,
                    changed = ticks.changed() => if changed.is_err() {
                        std::future::pending::<()>().await;
                    },
                }
                tokio::time::sleep(BATCH_WINDOW).await;
            }
        }
    }

    /// Reads and renders the next messages.
    async fn next_batch(&mut self, mut merger: Merger) -> io::Result<(Merger, BatchProgress, EncodedBatch)> {
        let ends = self.writer.published.all();
        let Some(mut renderer) = self.renderer.take() else { return Err(io::Error::other("renderer is lost")) };
        let work = flynn_tasks::blocking(move || {
            let mut outgoing = EncodedBatch::default();
            let batch = merger.read_batch(&ends, |app, bytes, message, missing| {
                if let Some(message) = message.filter(|_| missing > 0) {
                    renderer.write_missing(missing, bytes, message, &mut outgoing.bytes);
                }
                let app_name = ends.get(app).map_or("", |end| end.app_name.as_str());
                renderer.write(bytes, message, app_name, &mut outgoing.bytes);
                outgoing.ends.push(outgoing.bytes.len());
                outgoing.bytes.len() < BATCH_BYTES
            });
            (renderer, merger, batch, outgoing)
        });
        let (renderer, merger, batch, outgoing) = work.await?;
        self.renderer = Some(renderer);
        Ok((merger, batch?, outgoing))
    }

    fn advance(&self, batch: BatchProgress) {
        if batch.positions.is_empty() && batch.dropped == 0 {
            return;
        }
        if batch.dropped > 0 {
            tracing::warn!(
                sink = self.id,
                messages = batch.dropped,
                "log lines were rotated away before they were sent"
            );
        }
        let mut progress = self.progress.lock();
        progress.positions.extend(batch.positions);
        progress.sent += batch.messages;
        progress.dropped += batch.dropped;
        progress.cursor = batch.last.map(cursor).or(progress.cursor);
        progress.changed = true;
    }

    fn report(&self, connection: Connection, error: Option<String>) {
        let mut progress = self.progress.lock();
        if progress.connection != connection {
            progress.since = Utc::now();
        }
        progress.connection = connection;
        // The last error stays visible during retries.
        if error.is_some() || connection == Connection::Connected {
            progress.error = error;
        }
    }
}

fn cursor(key: Key) -> SinkCursor {
    let (micros, seq) = key;
    SinkCursor { time: GoTime(DateTime::<Utc>::from_timestamp_micros(micros)), seq: seq.into() }
}
