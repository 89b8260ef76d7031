//! Follows the route and backend events of all routers.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::time::Duration;

use flynn_discoverd_client::Client;
use flynn_http::ClientError;
use flynn_tasks::Backoff;
use flynn_types::discoverd::EventKind;
use flynn_types::discoverd::HOST_SERVICE;
use flynn_types::router::StreamEvent;
use flynn_types::secret::Secret;
use futures_util::{Stream, StreamExt as _};
use tracing::debug;

use super::{Config, Inbox, host_client};
use crate::Event;

const ROUTER_SERVICE: &str = "router-api";
const EVENT_TYPES: &str = "set,remove,backend-up,backend-down,backend-drained";
/// The timeout for each path to a router, because a firewall may drop its packets.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// The most events of one router that are queued together.
const MAX_BATCH: usize = 256;

type Events = Pin<Box<dyn Stream<Item = Result<StreamEvent, ClientError>> + Send>>;

/// Follows all routers.
pub(super) fn watch(inbox: &Inbox, config: &Config) {
    let connector = Connector { discoverd: config.discoverd.clone(), key: config.host_auth_key.clone() };
    let inbox = inbox.clone();
    let mut watch = config.discoverd.watch(ROUTER_SERVICE);
    inbox.clone().spawn(async move {
        let mut followed = BTreeMap::new();
        loop {
            let event = watch.next().await;
            let Some(router) = event.instance else { continue };
            match event.kind {
                EventKind::Up | EventKind::Update if !followed.contains_key(&router.id) => {
                    let events = follow(inbox.clone(), connector.clone(), router.id.clone(), router.addr);
                    followed.insert(router.id, inbox.spawn_guarded(events));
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

async fn follow(inbox: Inbox, connector: Connector, id: String, addr: String) {
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    loop {
        match connector.open(&addr).await {
            Ok(events) => forward(&inbox, &id, events, &mut backoff).await,
            Err(err) => debug!(router = id, %err, "cannot read the router's events"),
        }
        tokio::time::sleep(backoff.pause()).await;
    }
}

/// Queues a router's events until its stream ends.
async fn forward(inbox: &Inbox, id: &str, events: Events, backoff: &mut Backoff) {
    inbox.put(Event::RouterUp(id.to_owned())).await;

    let mut batches = events.ready_chunks(MAX_BATCH);
    while let Some(results) = batches.next().await {
        let mut batch = Vec::with_capacity(results.len());
        for result in results {
            match result {
                Ok(event) => {
                    backoff.reset();
                    batch.push(Event::Router { router: id.to_owned(), event });
                }
                Err(err) => debug!(router = id, %err, "cannot read the router's events"),
            }
        }
        inbox.put_router_batch(batch).await;
    }
}

/// Connects to routers on other hosts.
#[derive(Clone)]
struct Connector {
    discoverd: Client,
    key: Option<Secret>,
}

impl Connector {
    /// Opens a router's event stream through the first path that works:
    ///
    /// 1. The API of its host, whose port is open between hosts. Hosts of earlier versions do not relay events.
    /// 2. Its host's address in the overlay network, which tunnels through firewalls.
    /// 3. Its own port, which firewalls between hosts may block.
    async fn open(&self, addr: &str) -> Result<Events, ClientError> {
        let url = |addr: &str| format!("http://{addr}/events?types={EVENT_TYPES}");
        let client = flynn_http::Client::new("").with_timeout(OPEN_TIMEOUT);
        if let Some(host) = self.host_at(addr).await {
            match tokio::time::timeout(OPEN_TIMEOUT, host.router_events(EVENT_TYPES)).await {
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
