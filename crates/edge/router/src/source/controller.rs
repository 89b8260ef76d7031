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
use flynn_http::Backoff;
use futures_util::StreamExt as _;
use rand::Rng as _;
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

pub use connection_status::Contact;
pub use endpoints::locate;
pub use route_cache::{KeptError, RouteCache};

use super::{Change, Changes};

/// Maximum time between two full lists. Jitter shortens it, so that routers do not all ask at once.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
/// Bounds of the back-off after a failure.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Sends the controller's routes until the router stops, and writes them to `cache` if there is one.
pub async fn follow(endpoints: Endpoints, changes: Changes, kept: Option<RouteCache>, contact: Arc<Contact>) {
    let (listener, keeper) = (changes.clone(), kept.map(RouteCache::keeper));
    let follower = Follower { endpoints, changes, keeper, contact, seen: None, list_at: Instant::now() };
    tokio::select! {
        () = follower.run() => {}
        () = listener.closed() => {}
    }
}

struct Follower {
    endpoints: Endpoints,
    changes: Changes,
    keeper: Option<route_cache::Keeper>,
    contact: Arc<Contact>,
    /// The last event that was forwarded.
    seen: Option<i64>,
    /// When the list is to be read again.
    list_at: Instant,
}

/// Why a session with a controller ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error(transparent)]
    Failed(#[from] ClientError),
    #[error("the controller ended the stream")]
    ByController,
    #[error("the controller is gone from there")]
    Moved,
    #[error("the controller's database was taken back to an older state")]
    Rewound,
    #[error("nobody listens")]
    NobodyListens,
}

impl Follower {
    async fn run(mut self) {
        let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
        let mut is_told = false;
        let contact = Arc::clone(&self.contact);
        let mut last: Option<Endpoint> = None;
        while let Some(endpoint) = Endpoint::choose(&mut self.endpoints, last.as_ref()).await {
            let mut works = || {
                backoff.reset();
                contact.mark_connected();
                if std::mem::take(&mut is_told) {
                    info!(controller = endpoint.url, "routes are followed again");
                }
            };
            let mut watched = self.endpoints.clone();
            let ended = tokio::select! {
                ended = self.session(&endpoint, &mut works) => ended,
                () = endpoint.gone(&mut watched) => Ended::Moved,
            };
            contact.mark_disconnected();
            let pause = match &ended {
                Ended::NobodyListens => return,
                Ended::Moved | Ended::Rewound => Duration::ZERO,
                Ended::Failed(_) | Ended::ByController => backoff.pause(),
            };
            if is_told {
                debug!(controller = endpoint.url, err = %ended, "routes are not followed");
            } else {
                warn!(controller = endpoint.url, err = %ended, "routes are not followed, the last ones known are served");
            }
            is_told = true;
            last = Some(endpoint);
            tokio::time::sleep(pause).await;
        }
    }

    /// Follows one controller until it fails. Cancel safe: the next session resumes after the last forwarded event.
    async fn session(&mut self, endpoint: &Endpoint, works: &mut impl FnMut()) -> Ended {
        match self.follow(&endpoint.client(), works).await {
            Ok(ended) | Err(ended) => ended,
        }
    }

    async fn follow(&mut self, client: &Client, works: &mut impl FnMut()) -> Result<Ended, Ended> {
        if let Some(seen) = self.seen
            && client.newest_event().await? < seen
        {
            // The database was rolled back, so new events will reuse ids that we have seen.
            self.seen = None;
            return Err(Ended::Rewound);
        }
        let mut events = client.route_changes(self.seen).await?;
        if self.seen.is_none() {
            // The stream does not include earlier changes.
            self.list(client).await?;
        }
        works();
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(self.list_at) => self.list(client).await?,
                event = events.next() => match event {
                    Some(event) => self.take(event?).await?,
                    None => return Ok(Ended::ByController),
                },
            }
            works();
        }
    }

    /// Fetches and sends the full list of routes.
    async fn list(&mut self, client: &Client) -> Result<(), Ended> {
        let mut routes = Vec::new();
        for route in client.routes().await? {
            match route {
                Ok(route) => routes.push(route),
                Err(err) => error!(%err, "route is left out"),
            }
        }
        if let Some(keeper) = &mut self.keeper {
            keeper.all(&routes);
        }
        self.tell(Change::Routes(routes)).await?;
        let pause = RESYNC_INTERVAL.mul_f64(rand::rng().random_range(0.5..=1.0));
        self.list_at = Instant::now() + pause;
        Ok(())
    }

    async fn take(&mut self, RouteEvent { id, change }: RouteEvent) -> Result<(), Ended> {
        match change {
            RouteChange::Set(route) => {
                if let Some(keeper) = &mut self.keeper {
                    keeper.set(&route);
                }
                self.tell(Change::Set(route)).await?;
            }
            RouteChange::Removed { id } => {
                if let Some(keeper) = &mut self.keeper {
                    keeper.remove(&id);
                }
                self.tell(Change::Remove { id: id.into() }).await?;
            }
            RouteChange::Unreadable(err) => error!(%err, "route is left as it was"),
        }
        self.seen = Some(id);
        Ok(())
    }

    async fn tell(&self, change: Change) -> Result<(), Ended> {
        self.changes.send(change).await.map_err(|_| Ended::NobodyListens)
    }
}
