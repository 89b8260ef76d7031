//! Routes, with their certificates, from the controller.
//!
//! The event stream is opened before the list is read, so that no change is missed. A broken stream is reopened, at
//! another controller if there is one, and resumes after the last event. The list is read again if resuming is
//! impossible, and every few minutes in any case.

mod connection_status;
mod endpoints;
mod route_cache;

use std::sync::Arc;
use std::time::Duration;

use flynn_controller_client::{Client, ClientError, RouteChange, RouteEvent};
pub use flynn_controller_client::{Endpoint, Endpoints};
use flynn_tasks::Backoff;
use futures_util::StreamExt as _;
use rand::RngExt as _;
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

pub use connection_status::ControllerStatus;
pub use endpoints::locate;
pub use route_cache::{RouteCache, RouteCacheError};

use super::{Change, Changes, Policies};

/// Maximum time between two full lists. Jitter shortens it, so that routers do not all ask at once.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
/// Bounds of the back-off after a failure.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Sends the controller's routes until the router stops, and writes them to `cache` if there is one.
pub async fn follow(
    endpoints: Endpoints,
    changes: Changes,
    cache: Option<RouteCache>,
    controller_status: Arc<ControllerStatus>,
) {
    let listener = changes.clone();
    let cache_writer = cache.map(RouteCache::start_writer);
    let follower = Follower {
        endpoints,
        changes,
        cache_writer,
        controller_status,
        policies: Policies::default(),
        last_event_id: None,
        list_at: Instant::now(),
    };
    tokio::select! {
        () = follower.run() => {}
        () = listener.closed() => {}
    }
}

struct Follower {
    endpoints: Endpoints,
    changes: Changes,
    cache_writer: Option<route_cache::CacheWriter>,
    controller_status: Arc<ControllerStatus>,
    policies: Policies,
    /// The last event that was forwarded.
    last_event_id: Option<i64>,
    /// When the list is to be read again.
    list_at: Instant,
}

/// Why a session with a controller ended.
#[derive(Debug, thiserror::Error)]
enum SessionEnd {
    #[error(transparent)]
    Failed(#[from] ClientError),
    #[error("the controller ended the stream")]
    StreamClosed,
    #[error("the controller is no longer registered at this address")]
    Deregistered,
    #[error("the controller's database was rolled back")]
    RolledBack,
    #[error("the router has stopped")]
    RouterStopped,
}

impl Follower {
    async fn run(mut self) {
        let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
        let mut has_warned = false;
        let controller_status = Arc::clone(&self.controller_status);
        let mut last: Option<Endpoint> = None;
        while let Some(endpoint) = Endpoint::choose(&mut self.endpoints, last.as_ref()).await {
            let mut on_progress = || {
                backoff.reset();
                controller_status.mark_connected();
                if std::mem::take(&mut has_warned) {
                    info!(controller = endpoint.url, "reconnected to the controller's route stream");
                }
            };
            let mut watched = self.endpoints.clone();
            let reason = tokio::select! {
                reason = self.session(&endpoint, &mut on_progress) => reason,
                () = endpoint.wait_until_removed(&mut watched) => SessionEnd::Deregistered,
            };
            controller_status.mark_disconnected();
            let delay = match &reason {
                SessionEnd::RouterStopped => return,
                SessionEnd::Deregistered | SessionEnd::RolledBack => Duration::ZERO,
                SessionEnd::Failed(_) | SessionEnd::StreamClosed => backoff.pause(),
            };
            if has_warned {
                debug!(controller = endpoint.url, err = %reason, "cannot follow the controller's routes");
            } else {
                warn!(controller = endpoint.url, err = %reason, "cannot follow the controller's routes: serving the last known ones");
            }
            has_warned = true;
            last = Some(endpoint);
            tokio::time::sleep(delay).await;
        }
    }

    /// Follows one controller until it fails. Cancel safe: the next session resumes after the last forwarded event.
    async fn session(&mut self, endpoint: &Endpoint, on_progress: &mut impl FnMut()) -> SessionEnd {
        match self.follow(&endpoint.client(), on_progress).await {
            Ok(reason) | Err(reason) => reason,
        }
    }

    async fn follow(&mut self, client: &Client, on_progress: &mut impl FnMut()) -> Result<SessionEnd, SessionEnd> {
        if let Some(last_event_id) = self.last_event_id
            && client.newest_event().await? < last_event_id
        {
            // The database was rolled back, so new events will reuse ids that we have seen.
            self.last_event_id = None;
            return Err(SessionEnd::RolledBack);
        }
        let mut events = client.route_changes(self.last_event_id).await?;
        if self.last_event_id.is_none() {
            // The stream does not include earlier changes.
            self.list(client).await?;
        }
        on_progress();
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(self.list_at) => self.list(client).await?,
                event = events.next() => match event {
                    Some(event) => self.apply(client, event?).await?,
                    None => return Ok(SessionEnd::StreamClosed),
                },
            }
            on_progress();
        }
    }

    /// Fetches and sends the full list of routes.
    async fn list(&mut self, client: &Client) -> Result<(), SessionEnd> {
        let mut routes = Vec::new();
        for route in client.routes().await? {
            match route {
                Ok(route) => routes.push(route),
                Err(err) => error!(%err, "skipping an invalid route"),
            }
        }
        // An older controller has no policies, which must not open the routes that have one.
        if let Some(policies) = client.served_policies("").await? {
            self.set_policies(policies.into()).await?;
        }
        if let Some(cache_writer) = &mut self.cache_writer {
            cache_writer.replace_all(&routes, &self.policies);
        }
        self.send(Change::Routes(routes)).await?;
        let delay = RESYNC_INTERVAL.mul_f64(rand::rng().random_range(0.5..=1.0));
        self.list_at = Instant::now() + delay;
        Ok(())
    }

    async fn apply(&mut self, client: &Client, RouteEvent { id, change }: RouteEvent) -> Result<(), SessionEnd> {
        match change {
            RouteChange::Set(route) => {
                self.refresh_policy(client, &route.id).await?;
                if let Some(cache_writer) = &mut self.cache_writer {
                    cache_writer.set(&route, &self.policies);
                }
                self.send(Change::Set(route)).await?;
            }
            RouteChange::Removed { id } => {
                if let Some(cache_writer) = &mut self.cache_writer {
                    cache_writer.remove(&id);
                }
                self.send(Change::Remove { id: id.into() }).await?;
            }
            RouteChange::Unreadable(err) => error!(%err, "ignoring an invalid route update"),
        }
        self.last_event_id = Some(id);
        Ok(())
    }

    /// A changed policy announces itself as an event of its route.
    async fn refresh_policy(&mut self, client: &Client, route: &str) -> Result<(), SessionEnd> {
        let Some(found) = client.served_policies(route).await? else { return Ok(()) };
        if found.get(route) == self.policies.get(route) {
            return Ok(());
        }
        let mut policies = (*self.policies).clone();
        policies.remove(route);
        policies.extend(found);
        self.set_policies(policies.into()).await
    }

    async fn set_policies(&mut self, policies: Policies) -> Result<(), SessionEnd> {
        self.send(Change::Policies(Arc::clone(&policies))).await?;
        self.policies = policies;
        Ok(())
    }

    async fn send(&self, change: Change) -> Result<(), SessionEnd> {
        self.changes.send(change).await.map_err(|_| SessionEnd::RouterStopped)
    }
}
