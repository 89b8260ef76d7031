//! What routers say of routes and backends.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::time::Duration;

use flynn_discoverd_client::Client;
use flynn_http::{Backoff, ClientError};
use flynn_types::discoverd::EventKind;
use flynn_types::router::StreamEvent;
use futures_util::{Stream, StreamExt as _};
use tracing::debug;

use super::discovery::HOSTS;
use super::{Config, Inbox, host_client};
use crate::Event;

const ROUTERS: &str = "router-api";
const EVENTS: &str = "set,remove,backend-up,backend-down,backend-drained";
/// Longest wait for an answer on one of the ways to a router: a firewall may drop what goes there.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

type Events = Pin<Box<dyn Stream<Item = Result<StreamEvent, ClientError>> + Send>>;

/// Follows all routers.
pub(super) fn watch(inbox: &Inbox, config: &Config) {
    let ways = Ways { discoverd: config.discoverd.clone(), key: config.host_auth_key.clone() };
    let (inbox, mut watch) = (inbox.clone(), config.discoverd.watch(ROUTERS));
    inbox.clone().spawn(async move {
        let mut followed = BTreeMap::new();
        loop {
            let event = watch.next().await;
            let Some(router) = event.instance else { continue };
            match event.kind {
                EventKind::Up | EventKind::Update if !followed.contains_key(&router.id) => {
                    let events = follow(inbox.clone(), ways.clone(), router.id.clone(), router.addr);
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

async fn follow(inbox: Inbox, ways: Ways, id: String, addr: String) {
    let mut pause = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    loop {
        match ways.open(&addr).await {
            Ok(mut events) => {
                inbox.put(Event::RouterUp(id.clone())).await;
                while let Some(event) = events.next().await {
                    match event {
                        Ok(event) => {
                            pause.reset();
                            inbox.put(Event::Router { router: id.clone(), event }).await;
                        }
                        Err(err) => debug!(router = id, %err, "router's events"),
                    }
                }
            }
            Err(err) => debug!(router = id, %err, "router's events"),
        }
        tokio::time::sleep(pause.pause()).await;
    }
}

/// The ways to a router on another host.
#[derive(Clone)]
struct Ways {
    discoverd: Client,
    key: Option<String>,
}

impl Ways {
    /// Opens a router's events, on the first of these ways that leads there:
    ///
    /// 1. The API of its host, whose port is open between hosts. Hosts of earlier versions do not pass events on.
    /// 2. Its host's address in the overlay network, which crosses firewalls in packets of its own.
    /// 3. Its own port, which firewalls between hosts need not open.
    async fn open(&self, addr: &str) -> Result<Events, ClientError> {
        let url = |addr: &str| format!("http://{addr}/events?types={EVENTS}");
        let client = flynn_http::Client::new("").with_timeout(OPEN_TIMEOUT);
        if let Some(host) = self.host_at(addr).await {
            match tokio::time::timeout(OPEN_TIMEOUT, host.router_events(EVENTS)).await {
                Ok(Ok(events)) => return Ok(Box::pin(events)),
                Ok(Err(err)) => debug!(addr, %err, "the router's host does not pass events on"),
                Err(_) => debug!(addr, "the router's host does not answer"),
            }
            if let Some(overlay) = overlay_address(&host, addr).await
                && let Ok(events) = client.events(&url(&overlay)).await
            {
                return Ok(Box::pin(events));
            }
        }
        Ok(Box::pin(client.events(&url(addr)).await?))
    }

    /// The API of the host with a router's address.
    async fn host_at(&self, router: &str) -> Option<flynn_host_client::Client> {
        let ip = router.parse::<SocketAddr>().ok()?.ip();
        let hosts = self.discoverd.instances(HOSTS).await.ok()?;
        let host = hosts.iter().find(|host| host.addr.parse::<SocketAddr>().is_ok_and(|addr| addr.ip() == ip))?;
        host_client(&host.addr, self.key.as_deref())
    }
}

/// A port of a host at its address in the overlay network.
async fn overlay_address(host: &flynn_host_client::Client, addr: &str) -> Option<String> {
    let port = addr.parse::<SocketAddr>().ok()?.port();
    let status = tokio::time::timeout(OPEN_TIMEOUT, host.status()).await.ok()?.ok()?;
    let gateway: Ipv4Addr = status.network?.subnet.split('/').next()?.parse().ok()?;
    Some(format!("{gateway}:{port}"))
}
