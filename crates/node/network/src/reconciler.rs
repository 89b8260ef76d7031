//! Reconciles the kernel and the lease document with the desired state, on every change notification and periodically.
//! It keeps no state that it cannot rebuild.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use flynn_types::error::with_causes;
use rtnetlink::MulticastGroup;
use rtnetlink::packet_route::link::InfoKind;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::attachment::veth_name;
use crate::firewall_events::FirewallEvents;
use crate::kernel::{Link, change};
use crate::lease::{self, Lease, Leases, Peer};
use crate::network::{ClaimFailure, Shared, claim};
use crate::{FirewallError, KernelError, bridge, firewall, other_firewalls, overlay, proc_sys};

/// How often to check state whose changes may not wake the reconciler: the firewall, forwarding entries, the lease
/// document.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(5);
/// Kernel notifications arrive in bursts.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(50);
/// A pass lists all interfaces, and each new job causes one. So the more jobs there are, the longer a pass waits.
const DEBOUNCE_PER_JOB_DELAY: Duration = Duration::from_millis(1);
/// Timeout for reading and updating the lease document.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
/// Listing the firewall rules spawns a process, so it is done rarely unless the kernel reports a change.
const PASSES_BETWEEN_FIREWALL_CHECKS: u32 = 11;
/// Number of lease syncs before we reclaim a lease from another daemon with our host id. It is high because only an
/// operator can fix duplicate ids; reclaiming still repairs a document restored from a backup.
const SYNCS_BEFORE_RECLAIM: u32 = 12;

#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    #[error(transparent)]
    Kernel(#[from] KernelError),
    #[error(transparent)]
    Firewall(#[from] FirewallError),
    #[error("the network was shut down")]
    Stopped,
}

/// Netlink notifications about changed interfaces, addresses and routes.
struct LinkEvents {
    changed: mpsc::Receiver<()>,
    connection: AbortHandle,
    forwarder: AbortHandle,
}

impl Drop for LinkEvents {
    fn drop(&mut self) {
        self.connection.abort();
        self.forwarder.abort();
    }
}

impl LinkEvents {
    fn subscribe() -> Result<Self, KernelError> {
        use futures_util::StreamExt as _;
        let groups = [MulticastGroup::Link, MulticastGroup::Ipv4Ifaddr, MulticastGroup::Ipv4Route];
        let (connection, _, mut messages) = rtnetlink::new_multicast_connection(&groups)
            .map_err(|err| KernelError::new("listen to changes of the network", err))?;
        let connection = tokio::spawn(connection).abort_handle();
        let (notify, changed) = mpsc::channel(1); // full: a notification is already pending
        let forwarder = tokio::spawn(async move {
            while messages.next().await.is_some() {
                let _ = notify.try_send(());
            }
        });
        Ok(Self { changed, connection, forwarder: forwarder.abort_handle() })
    }
}

pub(crate) struct Reconciler {
    shared: Arc<Shared>,
    lease: watch::Sender<Option<Lease>>,
    link_events: LinkEvents,
    /// The lease for which we wrote the firewall table, and nft's listing of the result.
    firewall: Option<(Lease, String)>,
    /// The listing after the last repair, if it differed from the one in `firewall`.
    divergent_listing: Option<String>,
    started: bool,
    /// The peers last applied to the kernel.
    applied: Option<Vec<Peer>>,
    firewall_events: FirewallEvents,
    /// Passes until the firewall is checked even without a change notification.
    passes_until_firewall_check: u32,
    syncs_in_conflict: u32,
}

type Waiters = Vec<oneshot::Sender<Result<(), ReconcileError>>>;

impl Reconciler {
    pub(crate) fn new(shared: Arc<Shared>, lease: watch::Sender<Option<Lease>>) -> Result<Self, KernelError> {
        let link_events = LinkEvents::subscribe()?;
        let firewall_events = FirewallEvents::listen()?;
        Ok(Self {
            shared,
            lease,
            link_events,
            firewall: None,
            divergent_listing: None,
            started: false,
            applied: None,
            firewall_events,
            passes_until_firewall_check: 0,
            syncs_in_conflict: 0,
        })
    }

    pub(crate) async fn run(
        mut self,
        mut inbox: mpsc::Receiver<oneshot::Sender<Result<(), ReconcileError>>>,
        stop: CancellationToken,
    ) {
        let mut period = tokio::time::interval(RECONCILE_INTERVAL);
        period.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut document = self.shared.store.watch();
        let mut store_watched = true;
        let work = async {
            loop {
                let mut waiters = Waiters::new();
                let (mut read_document, mut full) = (false, true);
                tokio::select! {
                    _ = period.tick() => read_document = true,
                    changed = document.changed(), if store_watched => {
                        // If the watch has closed, the store is still polled.
                        store_watched = changed.is_ok();
                        read_document = true;
                    }
                    Some(()) = self.link_events.changed.recv() => {
                        let jobs = u32::try_from(self.shared.state().pool.jobs().count()).unwrap_or_default();
                        tokio::time::sleep(DEBOUNCE_DELAY + DEBOUNCE_PER_JOB_DELAY * jobs).await;
                        let _ = self.link_events.changed.try_recv();
                        full = false;
                    }
                    Some(waiter) = inbox.recv() => {
                        waiters.push(waiter);
                        while let Ok(waiter) = inbox.try_recv() {
                            waiters.push(waiter);
                        }
                        read_document = self.shared.state().pool.is_nearly_full();
                    }
                }
                if read_document {
                    self.sync_lease().await;
                }
                self.run_pass(waiters, full).await;
            }
        };
        stop.run_until_cancelled(work).await;
    }

    /// Reconciles the kernel's state once and sends the result to all waiters.
    async fn run_pass(&mut self, waiters: Waiters, full: bool) {
        let outcome = if full { self.reconcile(!waiters.is_empty()).await } else { self.reconcile_links().await };
        let message = outcome.as_ref().err().map(|err| with_causes(err));
        let is_new = {
            let mut state = self.shared.state();
            let is_new = message.is_some() && state.kernel_error != message;
            state.kernel_error.clone_from(&message);
            is_new
        };
        if is_new && let Some(message) = &message {
            error!(err = %message, "cannot reconcile the network; retrying");
        }
        // The error is not `Clone`: the first waiter gets the original, and the others get its message.
        let mut outcome = Some(outcome);
        for waiter in waiters {
            let own = match (&message, outcome.take()) {
                (_, Some(first)) => first,
                (None, None) => Ok(()),
                (Some(message), None) => {
                    let same = std::io::Error::other(message.clone());
                    Err(KernelError::new("reconcile the network", same).into())
                }
            };
            let _ = waiter.send(own); // the caller may have been cancelled
        }
    }

    /// Reconciles links and firewall. `force` checks the firewall even if no change was reported.
    pub(crate) async fn reconcile(&mut self, force: bool) -> Result<(), ReconcileError> {
        self.reconcile_links().await?;
        self.reconcile_firewall(force).await
    }

    /// Reconciles devices, addresses, routes, neighbours and forwarding entries.
    async fn reconcile_links(&mut self) -> Result<(), ReconcileError> {
        let shared = Arc::clone(&self.shared);
        let (config, netlink) = (&shared.config, &shared.netlink);
        let (lease, peers) = {
            let state = shared.state();
            (state.lease.clone(), state.peers.clone())
        };
        let mut repairs: u64 = 0;
        let underlay = overlay::underlay(netlink, config).await?;
        let (bridge, bridge_changed) =
            bridge::ensure(netlink, &config.bridge_name, &lease, underlay.overlay_mtu).await?;
        {
            let mut state = shared.state();
            state.bridge = bridge.index;
            state.mtu = underlay.overlay_mtu;
        }
        repairs += u64::from(bridge_changed);
        repairs += self.reconcile_ports(&bridge).await?;
        let (device, device_changed) = overlay::ensure_device(netlink, config, &lease, &underlay).await?;
        repairs += u64::from(device_changed);
        if let Some(peers) = &peers {
            let changes = overlay::apply_peers(netlink, &device, peers).await?;
            if self.applied.as_ref() == Some(peers) {
                repairs += u64::try_from(changes).unwrap_or(u64::MAX);
            } else if changes > 0 {
                info!(changes, peers = peers.len(), "overlay brought up to date");
            }
        }
        self.applied = peers;
        repairs += u64::from(proc_sys::enable_forwarding()?);
        if self.started && repairs > 0 {
            warn!(repairs, "repaired external changes to the network");
            shared.state().repairs += repairs;
        }
        self.started = true;
        Ok(())
    }

    /// Puts containers' interfaces that lost their bridge back on it.
    async fn reconcile_ports(&self, bridge: &Link) -> Result<u64, KernelError> {
        let desired: HashMap<String, String> = {
            let state = self.shared.state();
            state.pool.jobs().map(|(job, ip)| (veth_name(ip), job.to_string())).collect()
        };
        if desired.is_empty() {
            return Ok(0);
        }
        let mut repairs = 0;
        let netlink = &self.shared.netlink;
        for link in netlink.links().await? {
            let ours = link.kind == Some(InfoKind::Veth)
                && desired.get(&link.name).is_some_and(|job| link.alias.as_deref() == Some(job));
            if ours && (link.controller != Some(bridge.index) || !link.is_up) {
                let message = change(link.index).controller(bridge.index).up().build();
                match netlink.set_link(&link.name, message).await {
                    Ok(()) => repairs += 1,
                    Err(err) if err.is_not_found() => {} // its container just exited
                    Err(err) => return Err(err),
                }
            }
        }
        Ok(repairs)
    }

    async fn reconcile_firewall(&mut self, force: bool) -> Result<(), ReconcileError> {
        let shared = Arc::clone(&self.shared);
        let lease = shared.state().lease.clone();
        let table = &shared.config.nft_table;
        let written = self.firewall.as_ref().is_some_and(|(written_for, _)| *written_for == lease);
        if self.firewall_events.has_changed() || force || !written {
            self.passes_until_firewall_check = 0;
        }
        if let Some(left) = self.passes_until_firewall_check.checked_sub(1) {
            self.passes_until_firewall_check = left;
            return Ok(());
        }
        let is_intact = match &self.firewall {
            Some((written_for, text)) if *written_for == lease => {
                firewall::list("ip", table).await?.as_ref() == Some(text)
            }
            _ => false,
        };
        if !is_intact {
            if self.firewall.is_some() {
                warn!(table, "the firewall table differs from the desired rules; replacing it");
                shared.state().repairs += 1;
            }
            let text = firewall::apply(&shared.config, &lease).await?;
            match (&self.firewall, text) {
                // Another program may add rules between our write and the listing. So the first listing stays the
                // reference, unless the same new one appears twice, as when an upgraded nft formats our rules
                // differently.
                (Some((written_for, expected)), Some(text)) if *written_for == lease && *expected != text => {
                    if self.divergent_listing.as_ref() == Some(&text) {
                        self.firewall = Some((lease, text));
                    } else {
                        self.divergent_listing = Some(text);
                    }
                }
                (_, text) => self.firewall = text.map(|text| (lease, text)),
            }
        }
        // The host works without this wherever the operator has opened the other firewall.
        let admitted = other_firewalls::admit(&shared.config).await;
        let mut drops = firewall::foreign_drops(table).await?;
        match admitted {
            Ok(has_iptables) => drops.retain(|chain| !has_iptables || chain != other_firewalls::IPTABLES_FORWARD),
            Err(err) => warn!(%err, "cannot let the containers through another program's firewall"),
        }
        let is_new = shared.state().foreign_drops != drops;
        if is_new {
            if !drops.is_empty() {
                warn!(chains = ?drops, "another program's firewall drops forwarded packets: containers may be cut off");
            }
            shared.state().foreign_drops = drops;
        }
        // Reset only on success, so that the next pass retries after an error.
        self.passes_until_firewall_check = PASSES_BETWEEN_FIREWALL_CHECKS;
        Ok(())
    }

    /// Reads the document, renews our lease if necessary, and updates the peers.
    async fn sync_lease(&mut self) {
        let shared = Arc::clone(&self.shared);
        let outcome = tokio::time::timeout(STORE_TIMEOUT, self.read_or_claim()).await;
        let message = match outcome {
            Ok(Ok((lease, leases))) => {
                self.adopt(lease, leases);
                None
            }
            Ok(Err(err)) => Some(with_causes(&err)),
            Err(_) => Some(format!("the lease store did not respond within {} s", STORE_TIMEOUT.as_secs())),
        };
        let is_new = {
            let mut state = shared.state();
            let is_new = state.store_error != message;
            state.store_error.clone_from(&message);
            is_new
        };
        match message {
            Some(err) if is_new => warn!(%err, "cannot renew this host's subnet; keeping the current lease and peers"),
            _ => {}
        }
    }

    async fn read_or_claim(&mut self) -> Result<(Lease, Leases), ClaimFailure> {
        let shared = Arc::clone(&self.shared);
        let config = &shared.config;
        let store = shared.store.as_ref();
        let (own_lease, has_synced, needs_subnet) = {
            let state = shared.state();
            (state.lease.clone(), state.peers.is_some(), state.pool.is_nearly_full())
        };
        // On the first read, a different address is our own previous one. After that, another daemon wrote it.
        if has_synced {
            let (leases, _) = store.read().await?;
            let entry = leases.iter().find(|(_, entry)| entry.host_id.as_ref() == Some(&config.host_id));
            let conflicting_ip = entry.map(|(_, entry)| entry.public_ip).filter(|ip| *ip != config.external_ip);
            let is_new = {
                let mut state = shared.state();
                let is_new = conflicting_ip.is_some() && state.conflict != conflicting_ip;
                state.conflict = conflicting_ip;
                is_new
            };
            if let Some(ip) = conflicting_ip {
                if is_new {
                    error!(%ip, "another daemon uses this host's id; give every host an id of its own (--id)");
                }
                self.syncs_in_conflict += 1;
                if self.syncs_in_conflict < SYNCS_BEFORE_RECLAIM {
                    return Ok((own_lease, leases));
                }
            }
            self.syncs_in_conflict = 0;
        }
        claim(config, store, Some(&own_lease), needs_subnet).await
    }

    fn adopt(&self, lease: Lease, leases: Leases) {
        let shared = &self.shared;
        let peers = lease::peers(&leases, &lease, shared.config.external_ip);
        let changed_from = {
            let mut state = shared.state();
            state.peers = Some(peers);
            state.leases = leases;
            let old = state.lease.clone();
            if old != lease {
                state.pool.set_subnets(lease.subnets());
                state.lease = lease.clone();
            }
            (old != lease).then_some(old)
        };
        if let Some(old) = changed_from {
            for lost in old.subnets().filter(|old| !lease.subnets().any(|subnet| subnet == *old)) {
                error!(
                    old = %lost, new = %lease.subnet,
                    "another host leased this host's subnet; restart the jobs with old addresses to reconnect them"
                );
            }
            for added in lease.subnets().filter(|subnet| !old.subnets().any(|old| old == *subnet)) {
                info!(subnet = %added, "leased an additional subnet");
            }
            self.lease.send_replace(Some(lease));
        }
    }
}
