//! Wakes tasks on PostgreSQL's `NOTIFY`. A notification only signals a change; the task reads the data itself.

use std::time::Duration;

use flynn_tasks::Backoff;
use flynn_types::id::AppId;
use sqlx::PgPool;
use tokio::sync::broadcast::{self, error::RecvError};
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;
use uuid::Uuid;

use super::lease::QUERY_TIMEOUT;

/// The number of buffered notifications. A subscriber that lags further behind wakes up and reads the database.
const CAPACITY: usize = 1024;
/// Channel of new jobs of the queue.
const JOBS_CHANNEL: &str = "que_jobs";
/// Channel of events; the payload is `<id>` or `<id>:<app>`.
const EVENTS_CHANNEL: &str = "events";
/// The server is pinged after this long without a notification.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notification {
    /// The queue has changed.
    Jobs,
    /// An event of an app.
    Event(AppId),
    /// The listener has connected, and may have missed notifications before.
    Connected,
}

/// One `LISTEN` connection, shared by the whole process.
pub(crate) struct NotifyListener {
    sender: broadcast::Sender<Notification>,
    _listening: AbortOnDropHandle<()>,
}

impl NotifyListener {
    pub(crate) fn start(pool: PgPool) -> Self {
        let (sender, _) = broadcast::channel(CAPACITY);
        let listening = tokio::spawn(listen(pool, sender.clone()));
        Self { sender, _listening: AbortOnDropHandle::new(listening) }
    }

    pub(crate) fn subscribe(&self) -> Subscription {
        Subscription(self.sender.subscribe())
    }
}

pub(crate) struct Subscription(broadcast::Receiver<Notification>);

impl Subscription {
    /// Waits for a notification that `matters`. Callers must also poll.
    pub(crate) async fn wait(&mut self, matters: impl Fn(&Notification) -> bool) {
        loop {
            match self.0.recv().await {
                Ok(Notification::Connected) | Err(RecvError::Lagged(_)) => return,
                Ok(notification) if matters(&notification) => return,
                Ok(_) => {}
                Err(RecvError::Closed) => std::future::pending().await,
            }
        }
    }
}

async fn listen(pool: PgPool, sender: broadcast::Sender<Notification>) {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    loop {
        let err = follow(&pool, &sender, || backoff.reset()).await;
        debug!(%err, "LISTEN connection lost: reconnecting");
        tokio::time::sleep(backoff.pause()).await;
    }
}

async fn follow(
    pool: &PgPool,
    sender: &broadcast::Sender<Notification>,
    mut on_connected: impl FnMut(),
) -> sqlx::Error {
    let following = async {
        let mut listener = flynn_database::listen(pool, &[JOBS_CHANNEL, EVENTS_CHANNEL]).await?;
        on_connected();
        let _ = sender.send(Notification::Connected); // there may be no subscriber
        loop {
            let Ok(received) = tokio::time::timeout(IDLE_TIMEOUT, listener.try_recv()).await else {
                // The server's host may have died without closing the connection.
                let ping = tokio::time::timeout(QUERY_TIMEOUT, sqlx::query("SELECT 1").execute(&mut listener));
                ping.await.unwrap_or(Err(sqlx::Error::PoolTimedOut))?;
                continue;
            };
            let Some(notification) = received? else { return Ok(()) };
            let app =
                notification.payload().split_once(':').and_then(|(_, app)| app.parse::<Uuid>().ok()).map(AppId::from);
            let parsed = if notification.channel() == JOBS_CHANNEL {
                Some(Notification::Jobs)
            } else {
                app.map(Notification::Event)
            };
            parsed.map(|parsed| sender.send(parsed));
        }
    };
    following.await.err().unwrap_or_else(|| sqlx::Error::Protocol("the server closed the connection".into()))
}
