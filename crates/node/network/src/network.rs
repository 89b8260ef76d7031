//! The daemon's handle to this host's network.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use flynn_tasks::Backoff;
use flynn_types::error::with_causes;
use flynn_types::id::{HostId, JobId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{Instrument as _, error, info, info_span, warn};

use crate::attachment::{self, AttachError, AttachSpec, Attachment};
use crate::dead_connections::Sweeps;
use crate::kernel::Netlink;
use crate::lease::{self, Claim, Decision, InvalidSettings, Lease, Leases, Peer};
use crate::pool::{AllocateError, Pool};
use crate::reconciler::{ReconcileError, Reconciler};
use crate::store::{CasError, LeaseStore, LeaseStoreError};
use crate::{Access, Config, Ipv4Net, KernelError};

/// Timeout for checking whether a departed host's machine is still up.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// This host's part of the container network. Dropping it stops the reconciler and leaves the kernel's state in place.
#[derive(Debug)]
pub struct Network {
    pub(crate) shared: Arc<Shared>,
    pub(crate) sweeps: Sweeps,
    lease: watch::Receiver<Option<Lease>>,
    requests: mpsc::Sender<oneshot::Sender<Result<(), ReconcileError>>>,
    stop: Mutex<Option<DropGuard>>,
    task: Mutex<Option<JoinHandle<()>>>,
}

/// State shared by the [`Network`] and its reconciler.
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) netlink: Netlink,
    pub(crate) store: Arc<dyn LeaseStore>,
    state: Mutex<State>,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("config", &self.config).finish_non_exhaustive()
    }
}

/// The current state of the network.
pub(crate) struct State {
    pub(crate) lease: Lease,
    pub(crate) pool: Pool,
    pub(crate) mtu: u32,
    /// Index of the bridge.
    pub(crate) bridge: u32,
    /// The other hosts; `None` until the document was read.
    pub(crate) peers: Option<Vec<Peer>>,
    /// The document as last read, for status.
    pub(crate) leases: Leases,
    /// The address of another daemon that claims our host id.
    pub(crate) conflict: Option<Ipv4Addr>,
    /// The errors of the latest attempts.
    pub(crate) store_error: Option<String>,
    pub(crate) kernel_error: Option<String>,
    /// Other programs' chains that may drop containers' packets.
    pub(crate) foreign_drops: Vec<String>,
    /// Number of repairs since the start.
    pub(crate) repairs: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Settings(#[from] InvalidSettings),
    #[error("set up the network")]
    Kernel(#[from] KernelError),
    #[error("set up the network")]
    Reconcile(#[from] ReconcileError),
}

impl Shared {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Network {
    /// Brings the network up. With a saved lease, it does not wait for the store. Otherwise it logs and retries until
    /// it gets a lease, even if the network is out of subnets.
    ///
    /// Call from the network namespace where the bridge belongs; then [`Self::reserve`] the addresses of containers
    /// that run, before the first [`Self::allocate`].
    pub async fn start(config: Config, store: Arc<dyn LeaseStore>, saved: Option<Lease>) -> Result<Self, StartError> {
        let saved = saved.filter(|lease| {
            let ours = lease.host_id == config.host_id;
            if !ours {
                warn!(saved = %lease.host_id, host_id = %config.host_id, "ignoring the saved lease of another host");
            }
            ours
        });
        let netlink = Netlink::open()?;
        let (lease, leases) = match saved {
            Some(lease) => (lease, None),
            None => {
                let (lease, leases) = acquire(&config, store.as_ref()).await?;
                (lease, Some(leases))
            }
        };
        info!(subnet = %lease.subnet, network = %lease.network, "network has its subnet");
        let state = State {
            pool: Pool::new(lease.subnets()),
            mtu: 0,
            bridge: 0,
            peers: leases.as_ref().map(|leases| lease::peers(leases, &lease, config.external_ip)),
            leases: leases.unwrap_or_default(),
            conflict: None,
            store_error: None,
            kernel_error: None,
            foreign_drops: Vec::new(),
            repairs: 0,
            lease: lease.clone(),
        };
        let shared = Arc::new(Shared { config, netlink, store, state: Mutex::new(state) });
        let (lease_sender, lease) = watch::channel(Some(lease));
        let (requests, inbox) = mpsc::channel(16); // full: callers wait for the next pass
        let mut reconciler = Reconciler::new(Arc::clone(&shared), lease_sender)?;
        reconciler.reconcile(true).await?;
        let stop = CancellationToken::new();
        let span = info_span!("network", host_id = %shared.config.host_id);
        let task = tokio::spawn(reconciler.run(inbox, stop.clone()).instrument(span));
        Ok(Self {
            shared,
            sweeps: Sweeps::default(),
            lease,
            requests,
            stop: Mutex::new(Some(stop.drop_guard())),
            task: Mutex::new(Some(task)),
        })
    }

    /// Watches the lease, which the caller should save on disk. It is always set, and changes only if the host leases
    /// an additional subnet or the cluster's document was lost or restored.
    pub fn lease(&self) -> watch::Receiver<Option<Lease>> {
        self.lease.clone()
    }

    /// The bridge's address.
    pub fn gateway(&self) -> Ipv4Addr {
        self.shared.state().lease.gateway()
    }

    /// This host's first subnet.
    pub fn subnet(&self) -> Ipv4Net {
        self.shared.state().lease.subnet
    }

    /// Whether a container of any host may have this address. The first two of a subnet are those of its host.
    pub fn is_for_containers(&self, ip: Ipv4Addr) -> bool {
        let lease = &self.shared.state().lease;
        lease.network.contains(ip) && (ip & lease.subnet.host_mask()).to_bits() > 1
    }

    /// The network of all hosts.
    pub fn network(&self) -> Ipv4Net {
        self.shared.state().lease.network
    }

    /// Largest packet of a container, in bytes.
    pub fn mtu(&self) -> u32 {
        self.shared.state().mtu
    }

    /// Allocates an address to a job until [`Self::release`]. If the job already has one, returns that.
    pub fn allocate(&self, job: &JobId, requested: Option<Ipv4Addr>) -> Result<Ipv4Addr, AllocateError> {
        self.shared.state().pool.allocate(job, requested)
    }

    /// Allocates any free address, leasing an additional subnet if all are in use.
    pub async fn allocate_or_extend(&self, job: &JobId) -> Result<Ipv4Addr, AllocateError> {
        match self.allocate(job, None) {
            Err(AllocateError::Exhausted) => {
                if let Err(err) = self.reconcile().await {
                    warn!(%job, err = %with_causes(&err), "cannot set up an additional subnet");
                }
                self.allocate(job, None)
            }
            result => result,
        }
    }

    /// Records the address of a running container that an earlier daemon started.
    pub fn reserve(&self, job: &JobId, ip: Ipv4Addr) {
        let reserved = self.shared.state().pool.reserve(job, ip);
        if let Err(err) = reserved {
            warn!(%job, %ip, %err, "cannot reserve the address of a running container");
        }
    }

    /// Releases a job's address. Call after [`Self::detach`].
    pub fn release(&self, job: &JobId) {
        self.shared.state().pool.release(job);
    }

    /// Connects a job at its allocated address: creates a network namespace, pinned at `netns_path`, with `lo` and
    /// `eth0` up and a route through the bridge. Leaves nothing behind on error.
    pub async fn attach(
        &self,
        job: &JobId,
        ip: Ipv4Addr,
        access: Access,
        netns_path: &Path,
    ) -> Result<Attachment, AttachError> {
        let spec = |shared: &Shared| {
            let state = shared.state();
            AttachSpec {
                job,
                ip,
                prefix_len: state.lease.subnet_of(ip).prefix_len(),
                gateway: state.lease.subnet_of(ip).first_host(),
                network: state.lease.network,
                mtu: state.mtu,
                bridge: state.bridge,
                access,
                netns: netns_path,
            }
        };
        let netlink = &self.shared.netlink;
        let first = attachment::attach(netlink, &spec(&self.shared)).await;
        match first {
            // The bridge may just have been deleted: reconcile and retry once.
            Err(err @ AttachError::Kernel { .. }) => match self.reconcile().await {
                Ok(()) => attachment::attach(netlink, &spec(&self.shared)).await,
                Err(_) => Err(err),
            },
            result => result,
        }
    }

    /// Removes a job's interface and namespace if they exist, even if an earlier daemon created them.
    pub async fn detach(&self, job: &JobId, netns_path: &Path) {
        let ip = self.shared.state().pool.jobs().find(|(id, _)| *id == job).map(|(_, ip)| ip);
        if let Err(err) = attachment::detach(&self.shared.netlink, job, ip, netns_path).await {
            error!(%job, err = %with_causes(&err), "cannot disconnect job from the network");
        }
    }

    /// Triggers a reconciliation and waits for its result.
    pub async fn reconcile(&self) -> Result<(), ReconcileError> {
        let (reply, result) = oneshot::channel();
        self.requests.send(reply).await.map_err(|_| ReconcileError::Stopped)?;
        result.await.unwrap_or(Err(ReconcileError::Stopped))
    }

    /// Stops the reconciler. The kernel's state stays in place for the next daemon.
    pub async fn shutdown(&self) {
        drop(self.stop.lock().take());
        let task = self.task.lock().take();
        if let Some(task) = task
            && let Err(err) = task.await
        {
            error!(%err, "the network reconciler failed");
        }
    }
}

/// Finds a host that has left the cluster and whose machine is unreachable. If only its daemon is down, its containers
/// may still be in use.
async fn departed(config: &Config, store: &dyn LeaseStore, leases: &Leases) -> Option<HostId> {
    for host in lease::departed(leases, &store.hosts()?, config.external_ip) {
        let is_up = match host.last_seen_at {
            Some(ip) => is_alive((ip, config.discovery_port).into()).await,
            None => false,
        };
        if !is_up {
            return Some(host.host_id);
        }
    }
    None
}

/// Whether a machine responds at an address, if only by refusing the connection.
async fn is_alive(address: SocketAddr) -> bool {
    match tokio::time::timeout(PROBE_TIMEOUT, flynn_tcp::connect(address)).await {
        Ok(Err(err)) => err.kind() == io::ErrorKind::ConnectionRefused,
        Ok(Ok(_)) => true,
        Err(_) => false,
    }
}

/// Picks a random index below `count`.
fn choose(count: usize) -> usize {
    rand::random_range(0..count)
}

/// Returns the back-off for retrying after a write conflict with another host.
fn conflict_backoff() -> Backoff {
    Backoff::new(Duration::from_millis(5), Duration::from_millis(250))
}

/// Retries until it gets a lease for a host that has no saved one.
async fn acquire(config: &Config, store: &dyn LeaseStore) -> Result<(Lease, Leases), InvalidSettings> {
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    let mut last_message = String::new();
    loop {
        let message = match claim(config, store, None, false).await {
            Ok(result) => return Ok(result),
            Err(ClaimFailure::Settings(err)) => return Err(err),
            Err(err) => with_causes(&err),
        };
        if message != last_message {
            warn!(err = %message, "no subnet for this host yet");
            last_message = message;
        }
        tokio::time::sleep(backoff.pause()).await;
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClaimFailure {
    #[error(transparent)]
    Settings(InvalidSettings),
    #[error(transparent)]
    OutOfSubnets(lease::OutOfSubnets),
    #[error(transparent)]
    Store(#[from] LeaseStoreError),
}

/// Records this host's subnets in the document: the saved ones, and one more if `needs_subnet` is set. Returns the
/// lease and the document. Retries write conflicts without limit, because each one means that another host made
/// progress.
pub(crate) async fn claim(
    config: &Config,
    store: &dyn LeaseStore,
    saved: Option<&Lease>,
    needs_subnet: bool,
) -> Result<(Lease, Leases), ClaimFailure> {
    let settings = config.settings();
    let claim = Claim {
        host_id: &config.host_id,
        external_ip: config.external_ip,
        status_port: config.status_port,
        preferred: saved.map(|lease| lease.subnet),
        additional: saved.map_or(&[], |lease| &lease.additional),
        needs_subnet,
        settings: &settings,
    };
    let mut backoff = conflict_backoff();
    loop {
        let (mut leases, index) = store.read().await?;
        let mut decision = lease::decide(&leases, &claim, choose);
        if let Err(lease::ClaimError::OutOfSubnets(_)) = decision
            && let Some(host) = departed(config, store, &leases).await
        {
            warn!(%host, "no subnet is free; reclaiming that of a host that left the cluster");
            leases.forget(&host);
            decision = lease::decide(&leases, &claim, choose);
        }
        let (lease, leases) = match decision {
            Ok(Decision::Keep(lease)) => return Ok((lease, leases)),
            Ok(Decision::Write(lease, leases)) => (lease, leases),
            Err(lease::ClaimError::Settings(err)) => return Err(ClaimFailure::Settings(err)),
            Err(lease::ClaimError::OutOfSubnets(err)) => return Err(ClaimFailure::OutOfSubnets(err)),
        };
        match store.compare_and_set(&leases, index).await {
            Ok(()) => return Ok((lease, leases)),
            Err(CasError::Conflict) => tokio::time::sleep(backoff.pause()).await,
            Err(CasError::Store(err)) => return Err(err.into()),
        }
    }
}
