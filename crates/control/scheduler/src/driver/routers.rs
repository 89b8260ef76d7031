//! Follows the route and backend events of all routers.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use flynn_discoverd_client::Client;
use flynn_http::ClientError;
use flynn_router_snapshot::{Item, Opening, Snapshot};
use flynn_tasks::Backoff;
use flynn_types::discoverd::EventKind;
use flynn_types::discoverd::HOST_SERVICE;
use flynn_types::secret::Secret;
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use tokio::sync::watch;
use tracing::debug;

use super::{Config, Inbox, host_client};
use crate::Event;

const ROUTER_SERVICE: &str = "router-api";
const EVENT_TYPES: &str = "set,remove,backend-up,backend-down,backend-drained";
/// The timeout for each path to a router, because a firewall may drop its packets.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// The most events of one router that are queued together.
const MAX_BATCH: usize = 256;
/// This many routers are asked at once. The others wait a moment for the first snapshot, which they then need not send.
const EAGER_ROUTERS: usize = 3;
const FIRST_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1);

type Events = Pin<Box<dyn Stream<Item = Result<Item, ClientError>> + Send>>;

/// The snapshot that some router has sent last. The digest is empty until then.
#[derive(Clone, Default)]
struct CachedSnapshot {
    digest: String,
    snapshot: Arc<Snapshot>,
}

/// Follows all routers.
pub(super) fn watch(inbox: &Inbox, config: &Config) {
    let connector = Connector {
        discoverd: config.discoverd.clone(),
        key: config.host_auth_key.clone(),
        cache: watch::Sender::default(),
    };
    let inbox = inbox.clone();
    let mut watch = config.discoverd.watch(ROUTER_SERVICE);
    inbox.clone().spawn(async move {
        let mut followed = BTreeMap::new();
        loop {
            let event = watch.next().await;
            let Some(router) = event.instance else { continue };
            match event.kind {
                EventKind::Up | EventKind::Update if !followed.contains_key(&router.id) => {
                    inbox.put(Event::RouterSilent(router.id.clone())).await;
                    let events = follow(inbox.clone(), connector.clone(), router.id.clone(), router.addr);
                    let delay = if followed.len() < EAGER_ROUTERS { Duration::ZERO } else { FIRST_SNAPSHOT_TIMEOUT };
                    let first_snapshot = wait_for_snapshot(connector.cache.subscribe(), delay);
                    followed.insert(router.id, inbox.spawn_guarded(first_snapshot.then(|()| events)));
                }
                EventKind::Down => {
                    followed.remove(&router.id);
                    inbox.put(Event::RouterDown(router.id)).await;
                }
                _ => {}
            }
        }
    });
}

async fn wait_for_snapshot(mut cache: watch::Receiver<CachedSnapshot>, limit: Duration) {
    let arrival = cache.wait_for(|cache| !cache.digest.is_empty());
    let _ = tokio::time::timeout(limit, arrival).await; // routers of earlier versions send none
}

async fn follow(inbox: Inbox, connector: Connector, id: String, addr: String) {
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    loop {
        match connector.events(&id, &addr).await {
            Ok(events) => {
                inbox.put(Event::RouterUp(id.clone())).await;
                let mut batches = events.ready_chunks(MAX_BATCH);
                while let Some(batch) = batches.next().await {
                    backoff.reset();
                    inbox.put_router_batch(batch).await;
                }
                inbox.put(Event::RouterSilent(id.clone())).await;
            }
            Err(err) => debug!(router = id, %err, "cannot read the router's events"),
        }
        tokio::time::sleep(backoff.pause()).await;
    }
}

/// Connects to routers on other hosts.
#[derive(Clone)]
struct Connector {
    discoverd: Client,
    key: Option<Secret>,
    cache: watch::Sender<CachedSnapshot>,
}

impl Connector {
    /// Opens a router's stream, and translates its items.
    async fn events(&self, id: &str, addr: &str) -> Result<impl Stream<Item = Event> + Unpin, ClientError> {
        let offered = self.cache.borrow().clone();
        let items = self.open(addr, &format!("types={EVENT_TYPES}&demand=true&snapshot={}", offered.digest)).await?;
        Ok(items.filter_map(move |item| {
            let item = item.inspect_err(|err| debug!(router = id, %err, "cannot read the router's events"));
            std::future::ready(item.ok().map(|item| self.translate(id.to_owned(), item, &offered)))
        }))
    }

    fn translate(&self, router: String, item: Item, offered: &CachedSnapshot) -> Event {
        match item {
            Item::Event(event) => Event::Router { router, event: *event },
            Item::Demand(demand) => Event::RouterDemand { router, demand },
            Item::Opening(Opening { snapshot: None, .. }) => {
                Event::RouterSnapshot { router, snapshot: Arc::clone(&offered.snapshot) }
            }
            Item::Opening(Opening { snapshot: Some(snapshot), digest }) => {
                let snapshot = Arc::new(snapshot);
                self.cache.send_replace(CachedSnapshot { digest, snapshot: Arc::clone(&snapshot) });
                Event::RouterSnapshot { router, snapshot }
            }
        }
    }

    /// Opens a router's event stream through the first path that works:
    ///
    /// 1. The API of its host, whose port is open between hosts. Hosts of earlier versions do not relay events.
    /// 2. Its host's address in the overlay network, which tunnels through firewalls.
    /// 3. Its own port, which firewalls between hosts may block.
    async fn open(&self, addr: &str, query: &str) -> Result<Events, ClientError> {
        let url = |addr: &str| format!("http://{addr}/events?{query}");
        let client = flynn_http::Client::new("").with_timeout(OPEN_TIMEOUT);
        if let Some(host) = self.host_at(addr).await {
            match tokio::time::timeout(OPEN_TIMEOUT, host.router_stream(query)).await {
                Ok(Ok(events)) => return Ok(Box::pin(events)),
                Ok(Err(err)) => debug!(addr, %err, "the router's host does not relay events"),
                Err(_) => debug!(addr, "the router's host is unreachable"),
            }
            if let Some(overlay) = overlay_address(&host, addr).await
                && let Ok(events) = client.events(&url(&overlay)).await
            {
                return Ok(Box::pin(events));
            }
        }
        Ok(Box::pin(client.events(&url(addr)).await?))
    }

    /// Returns a client of the host that has the router's IP address.
    async fn host_at(&self, router: &str) -> Option<flynn_host_client::Client> {
        let ip = router.parse::<SocketAddr>().ok()?.ip();
        let hosts = self.discoverd.instances(HOST_SERVICE).await.ok()?;
        let host = hosts.iter().find(|host| host.addr.parse::<SocketAddr>().is_ok_and(|addr| addr.ip() == ip))?;
        host_client(&host.addr, self.key.as_ref())
    }
}

/// Returns the host's overlay address with the port of `addr`.
async fn overlay_address(host: &flynn_host_client::Client, addr: &str) -> Option<String> {
    let port = addr.parse::<SocketAddr>().ok()?.port();
    let status = tokio::time::timeout(OPEN_TIMEOUT, host.status()).await.ok()?.ok()?;
    let gateway: Ipv4Addr = status.network?.subnet.split('/').next()?.parse().ok()?;
    Some(format!("{gateway}:{port}"))
}
