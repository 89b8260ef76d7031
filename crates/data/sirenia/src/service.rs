//! Stores the cluster state and the peer's registration in a discoverd service.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use chrono::Utc;
use flynn_catalogue::pooler;
use flynn_discoverd_client::{Client, DiscoverdError, Registration, SWITCH_OVER_META, Watch};
use flynn_types::discoverd::{EventKind, Instance, LeaderType, ServiceConfig, ServiceMeta};
use flynn_types::sirenia::{ClusterState, PeerInfo, Role};
use tokio::sync::{Mutex, watch};
use tracing::{error, warn};

use crate::driver::{Discovery, Handle, Views};
use crate::{View, WriteFailure};

/// Short, because the database may be fenced during a write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const PROBE_INTERVAL: Duration = Duration::from_millis(800);
/// Leaves room for four attempts to connect, so that lost packets do not add up to a failover.
const PROBE_TIMEOUT: Duration = Duration::from_millis(700);
/// About three seconds.
const MAX_FAILED_PROBES: u32 = 3;

/// The service that a peer is part of.
#[derive(Debug)]
pub struct Service {
    client: Client,
    name: String,
    instance: Instance,
    registration: Mutex<Option<Registration>>,
    marked_instances: watch::Sender<BTreeMap<String, String>>,
}

impl Service {
    /// Creates the service if needed, with a manually set leader, and registers the peer.
    pub async fn join(client: &Client, name: &str, instance: Instance) -> Result<Self, DiscoverdError> {
        client.add_service(name, &ServiceConfig { leader_type: LeaderType::Manual }).await?;
        let registration = Mutex::new(Some(client.register(name, instance.clone())));
        let client = client.clone().with_retry_timeout(WRITE_TIMEOUT);
        Ok(Self { client, name: name.to_owned(), instance, registration, marked_instances: watch::Sender::default() })
    }

    /// Adds the mark of a switch-over to this peer's registration, or removes it.
    pub(crate) async fn mark_switch_over(&self, mark: Option<&str>) {
        let mut instance = self.instance.clone();
        if let Some(mark) = mark {
            instance.meta.insert(SWITCH_OVER_META.to_owned(), mark.to_owned());
        }
        if let Some(registration) = &*self.registration.lock().await {
            registration.update(instance);
        }
    }

    /// Watches the poolers on the hosts, if this database has any.
    pub(crate) fn watch_poolers(&self) -> Option<Watch> {
        pooler::pooled_instance(&self.name).map(|instance| self.client.watch(&pooler::service(instance)))
    }

    /// Follows the marks by the ids of their instances, as of the last view.
    pub(crate) fn marked_instances(&self) -> watch::Receiver<BTreeMap<String, String>> {
        self.marked_instances.subscribe()
    }

    /// Deregisters the sync of this primary, or the primary of this sync, when its host has vanished. Its registration
    /// would expire only later. A mistake costs a failover, but no data: a peer that is alive registers again.
    pub async fn evict_unreachable_partner(&self, peer: &Handle) -> ! {
        let mut failures = 0;
        loop {
            tokio::time::sleep(if failures == 0 { PROBE_INTERVAL } else { PROBE_INTERVAL / 4 }).await;
            let PeerInfo { role, state, .. } = peer.snapshot().peer;
            let state = state.filter(|state| state.freeze.is_none()).unwrap_or_default();
            let partner = match role {
                Role::Primary => state.sync,
                Role::Sync => state.primary,
                _ => None,
            };
            let Some((partner, witness)) = partner.zip(state.asyncs.first()) else {
                failures = 0;
                continue;
            };
            // If the async is unreachable too, this peer is the one that is cut off.
            failures = if is_reachable(&partner).await || !is_reachable(witness).await { 0 } else { failures + 1 };
            if failures >= MAX_FAILED_PROBES {
                warn!(addr = partner.addr, "a peer is unreachable: deregistering it");
                // Not retried, because a late request could hit a peer that has returned.
                let client = self.client.clone().with_retry_timeout(Duration::ZERO);
                if client.remove_instance(&self.name, &partner.id).await.is_ok() {
                    failures = 0;
                }
            }
        }
    }

    /// Starts watching the service.
    pub fn views(&self) -> ServiceViews {
        ServiceViews {
            watch: self.client.watch(&self.name),
            complete: false,
            last: View::default(),
            marked_instances: self.marked_instances.clone(),
        }
    }
}

/// Whether the peer's host responds at the port of its API. The kernel does so however busy the peer is. A refusal counts
/// too: the host then deregisters the job itself.
async fn is_reachable(peer: &Instance) -> bool {
    let Ok(server) = peer.addr.parse::<SocketAddr>() else { return true };
    let api = SocketAddr::new(server.ip(), server.port().saturating_add(1));
    let connection = tokio::time::timeout(PROBE_TIMEOUT, flynn_tcp::connect(api)).await;
    connection.is_ok_and(|result| result.err().is_none_or(|err| err.kind() == ErrorKind::ConnectionRefused))
}

#[async_trait]
impl Discovery for Service {
    async fn write(&self, index: u64, cluster: &ClusterState, leader: &str) -> Result<u64, WriteFailure> {
        let data = serde_json::value::to_raw_value(cluster).map_err(|err| {
            error!(%err, "the cluster state cannot be encoded");
            WriteFailure::Refused
        })?;
        let meta = ServiceMeta { data: Some(data), index, leader_id: leader.to_owned() };
        match self.client.set_meta(&self.name, &meta).await {
            Ok(written) => Ok(written.index),
            Err(err) if err.is_conflict() => Err(WriteFailure::Refused),
            Err(err) => {
                // This includes definite refusals for other reasons. Treating them as uncertain only costs one more
                // write.
                error!(service = self.name, err = &err as &dyn std::error::Error, "the cluster state was not written");
                Err(WriteFailure::Uncertain)
            }
        }
    }

    async fn deregister(&self) {
        let registration = self.registration.lock().await.take();
        if let Some(registration) = registration {
            registration.deregister().await;
        }
    }
}

/// Builds views from a service's event stream.
pub struct ServiceViews {
    watch: Watch,
    /// Whether the first replay is over.
    complete: bool,
    last: View,
    marked_instances: watch::Sender<BTreeMap<String, String>>,
}

#[async_trait]
impl Views for ServiceViews {
    async fn next(&mut self) -> View {
        loop {
            let event = self.watch.next().await;
            self.complete |= event.kind == EventKind::Current;
            if self.complete && event.kind != EventKind::Leader {
                return self.view();
            }
        }
    }
}

impl ServiceViews {
    fn view(&mut self) -> View {
        let current = self.watch.view();
        self.last.peers = current.instances.values().cloned().collect();

        let mut marked = BTreeMap::new();
        for peer in &mut self.last.peers {
            if let Some(mark) = peer.meta.remove(SWITCH_OVER_META) {
                marked.insert(peer.id.clone(), mark);
            }
        }
        self.marked_instances.send_replace(marked);

        self.last.at = Utc::now().into();
        if let Some(meta) = &current.meta {
            match ClusterState::from_meta(meta) {
                Ok(cluster) => (self.last.index, self.last.cluster) = (meta.index, cluster),
                // The last valid state stays in effect. Writes are refused until an operator repairs the document.
                Err(err) => {
                    error!(index = meta.index, %err, "service metadata is not a valid cluster state: repair it")
                }
            }
        }
        self.last.clone()
    }
}
