//! Reads new events once for all streams of this process.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use flynn_store as store;
use flynn_store::SchemaChange;
use flynn_store::event::{Filter, StoredEvent};
use flynn_tasks::Backoff;
use parking_lot::Mutex;
use sqlx::{Acquire as _, PgPool};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

/// Events that are buffered for a slow reader before it is disconnected.
const MAX_BUFFERED_EVENTS: usize = 1000;
/// Events read at once.
const BATCH_SIZE: i64 = 500;
/// Polling covers lost notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The database's host may fail without closing the connection.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Notifications within this time of the first one share a query.
const BATCH_WINDOW: Duration = Duration::from_millis(2);
/// Notification channel for migrations.
const SCHEMA_CHANNEL: &str = "schema_migrations";
/// How long streams stay open while the database is unreachable. A failover is shorter, and loses no events.
const DATABASE_OUTAGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Why the controller closed a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    #[error("event stream buffer overflow")]
    Overflow,
    #[error("the database cannot be read")]
    DatabaseUnreachable,
    #[error("controller: shutting down")]
    ShuttingDown,
}

struct Subscriber {
    filter: Filter,
    events: mpsc::Sender<Result<Arc<StoredEvent>, CloseReason>>,
    close_reason: Arc<Mutex<Option<CloseReason>>>,
}

/// The events of one reader.
pub struct Subscription {
    events: mpsc::Receiver<Result<Arc<StoredEvent>, CloseReason>>,
    close_reason: Arc<Mutex<Option<CloseReason>>>,
}

impl Subscription {
    /// Waits for the next event. No event follows an error.
    pub async fn next(&mut self) -> Result<Arc<StoredEvent>, CloseReason> {
        match self.events.recv().await {
            Some(event) => event,
            None => Err(self.close_reason.lock().unwrap_or(CloseReason::ShuttingDown)),
        }
    }
}

/// Delivers every event to the matching subscribers, in the order of ids.
pub struct Feed {
    subscribers: Arc<Mutex<Vec<Subscriber>>>,
    shutdown: CancellationToken,
    _reader: AbortOnDropHandle<()>,
}

impl Feed {
    /// Starts reading the events after `newest`.
    pub fn start(pool: PgPool, changes: SchemaChange, newest: i64, shutdown: CancellationToken) -> Self {
        let subscribers = Arc::<Mutex<Vec<Subscriber>>>::default();
        let reader = read(pool, changes, newest, Arc::clone(&subscribers), shutdown.clone());
        Self { subscribers, shutdown, _reader: AbortOnDropHandle::new(tokio::spawn(reader)) }
    }

    /// Subscribes to future events, including those that are committed but not read yet.
    pub fn subscribe(&self, filter: Filter) -> Subscription {
        let (sender, events) = mpsc::channel(MAX_BUFFERED_EVENTS);
        let close_reason = Arc::default();
        let subscriber = Subscriber { filter, events: sender, close_reason: Arc::clone(&close_reason) };
        if !self.shutdown.is_cancelled() {
            self.subscribers.lock().push(subscriber);
        }
        Subscription { events, close_reason }
    }
}

async fn read(
    pool: PgPool,
    changes: SchemaChange,
    mut position: i64,
    subscribers: Arc<Mutex<Vec<Subscriber>>>,
    shutdown: CancellationToken,
) {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    let mut failing_since: Option<Instant> = None;
    loop {
        let listening = follow(&pool, &changes, &subscribers, &mut position, || {
            if failing_since.take().is_some() {
                info!("events can be read again");
            }
            backoff.reset();
        });
        let Some(Err(err)) = shutdown.run_until_cancelled(listening).await else { break };
        if failing_since.is_none() {
            warn!(%err, "events cannot be read");
        }
        if failing_since.get_or_insert_with(Instant::now).elapsed() > DATABASE_OUTAGE_TIMEOUT {
            close_all(&subscribers, CloseReason::DatabaseUnreachable);
        }
        if shutdown.run_until_cancelled(tokio::time::sleep(backoff.pause())).await.is_none() {
            break;
        }
    }
    close_all(&subscribers, CloseReason::ShuttingDown);
}

/// Listens and reads until the database fails. Notifications only trigger a read; events are read by id.
async fn follow(
    pool: &PgPool,
    changes: &SchemaChange,
    subscribers: &Mutex<Vec<Subscriber>>,
    position: &mut i64,
    mut on_success: impl FnMut(),
) -> Result<(), sqlx::Error> {
    let mut listener = flynn_database::listen(pool, &["events", SCHEMA_CHANNEL]).await?;
    changes.record(); // a notification may have been missed while disconnected
    loop {
        loop {
            // Using the listening connection also checks that its server is still alive.
            let sql = (&mut listener).acquire().await?;
            let events = tokio::time::timeout(READ_TIMEOUT, store::event::after(sql, *position, BATCH_SIZE)).await;
            let events = events.unwrap_or(Err(sqlx::Error::PoolTimedOut))?;
            on_success();
            let Some(newest) = events.last() else { break };
            *position = newest.id;
            deliver(subscribers, events);
        }
        // One query is enough for a burst of notifications.
        let mut until = Instant::now() + POLL_INTERVAL;
        let mut is_first = true;
        while let Ok(notification) = tokio::time::timeout_at(until, listener.try_recv()).await {
            let lost = || sqlx::Error::Protocol("lost the LISTEN connection".into());
            if notification?.ok_or_else(lost)?.channel() == SCHEMA_CHANNEL {
                changes.record();
            }
            if std::mem::take(&mut is_first) {
                until = Instant::now() + BATCH_WINDOW;
            }
        }
    }
}

fn deliver(subscribers: &Mutex<Vec<Subscriber>>, events: Vec<StoredEvent>) {
    let events: VecDeque<_> = events.into_iter().map(Arc::new).collect();
    subscribers.lock().retain(|subscriber| {
        for event in events.iter().filter(|event| subscriber.filter.matches(event)) {
            match subscriber.events.try_send(Ok(Arc::clone(event))) {
                Ok(()) => {}
                Err(TrySendError::Closed(_)) => return false,
                Err(TrySendError::Full(_)) => {
                    *subscriber.close_reason.lock() = Some(CloseReason::Overflow);
                    return false;
                }
            }
        }
        !subscriber.events.is_closed()
    });
}

fn close_all(subscribers: &Mutex<Vec<Subscriber>>, close_reason: CloseReason) {
    for subscriber in subscribers.lock().drain(..) {
        *subscriber.close_reason.lock() = Some(close_reason);
    }
}
