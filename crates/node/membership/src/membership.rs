//! This host's part in the cluster: its secret, its tunnel, and its answers to other hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use flynn_discoverd::Admission;
use flynn_network::{Ipv4Net, KernelError, Tunnel, TunnelPeer};
use flynn_types::error::{ApiError, ErrorCode, with_causes};
use flynn_types::secret::Secret;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tracing::{error, info, warn};

use crate::join::{Exchange, Request, Welcome};
use crate::join_problems::{JoinProblem, JoinProblems, Step};
use crate::secret::ClusterSecret;
use crate::state::{INVITATION_SECONDS, JoinRules, State};
use crate::{JoinToken, addresses, storage};

pub struct Config {
    pub network: flynn_network::Config,
    pub state_dir: PathBuf,
    /// `--peer-ips`
    pub peers: BTreeSet<Ipv4Addr>,
    /// The private subnet of this host's address. If this host creates the secret, others may join from there.
    pub subnet: Option<Ipv4Net>,
    /// The private network of this host's address, however wide. The tunnel prefers the addresses that members have there.
    pub local_network: Option<Ipv4Net>,
    pub token: Option<JoinToken>,
    /// If not, this host neither creates a secret nor agrees to one. It still joins a cluster that has one.
    pub wants_secret: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error("read the cluster's secret from {}: restore it from another host, where it is the same", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("write {}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("set up the encrypted tunnel between hosts, which needs WireGuard or /dev/net/tun in the kernel")]
    Tunnel(#[from] KernelError),
    #[error("this cluster has no secret")]
    NoSecret,
    #[error("another command has changed the secret meanwhile")]
    OtherRotation,
}

pub struct Membership {
    pub(crate) config: Config,
    pub(crate) state: Mutex<State>,
    /// With the public keys of the peers, which are slow to derive, by their private keys. Locked while the kernel is changed.
    tunnel: tokio::sync::Mutex<(Tunnel, BTreeMap<flynn_wireguard::Key, flynn_wireguard::Key>)>,
    /// Locked while this host asks others for the secret, or creates it.
    pub(crate) joining: tokio::sync::Mutex<()>,
    /// Locked while the secret is written.
    pub(crate) saving: tokio::sync::Mutex<()>,
    pub(crate) left_behind: tokio::sync::Notify,
    /// Wakes the loops of a host that was alone.
    pub(crate) has_peers: tokio::sync::watch::Sender<bool>,
    pub(crate) join_problems: Mutex<JoinProblems>,
    /// The last problem of each source, so that retries do not fill the log.
    problems: Mutex<BTreeMap<String, String>>,
}

pub(crate) fn now() -> i64 {
    chrono::Utc::now().timestamp()
}

impl Membership {
    /// Reads the secret. If there is one, brings the tunnel up; [`Self::run`] retries that after an error.
    pub async fn open(config: Config) -> Result<Self, MembershipError> {
        let (secret, cache) = storage::load(&config.state_dir)?;
        let mut state = State::new(secret, cache, config.token.is_some());
        state.rotation = storage::load_rotation(&config.state_dir)?;
        // A crash has interrupted the last step of a switch.
        if state.rotation.next == state.secret {
            state.rotation.next = None;
        }
        state.set_nodes(&config.peers);
        let tunnel = (Tunnel::new(config.network.clone())?, BTreeMap::new()).into();
        let membership = Self {
            config,
            state: state.into(),
            tunnel,
            joining: ().into(),
            saving: ().into(),
            has_peers: tokio::sync::watch::Sender::default(),
            left_behind: tokio::sync::Notify::new(),
            join_problems: Mutex::default(),
            problems: Mutex::default(),
        };
        membership.repair_tunnel().await;
        Ok(membership)
    }

    /// Returns the addresses and subnets of the other hosts, or `None` without a secret.
    pub fn member_networks(&self) -> Option<BTreeSet<Ipv4Net>> {
        self.secret()?;
        let hosts = self.other_hosts().into_iter();
        Some(hosts.flat_map(|(address, subnets)| subnets.into_iter().chain([address.into()])).collect())
    }

    /// Whether the address belongs to a container of a member. This is known from disk, before the network is up.
    pub fn is_container(&self, ip: IpAddr) -> bool {
        matches!(ip, IpAddr::V4(ip) if self.state.lock().is_container(ip))
    }

    /// Sets the addresses that may use the ports without being members.
    pub fn set_allowed(&self, allowed: BTreeSet<Ipv4Net>) {
        self.state.lock().allowed = allowed;
    }

    pub(crate) fn own_address(&self) -> Ipv4Addr {
        self.config.network.external_ip
    }

    pub(crate) fn secret(&self) -> Option<ClusterSecret> {
        self.state.lock().secret.clone()
    }

    pub(crate) fn other_hosts(&self) -> BTreeMap<Ipv4Addr, BTreeSet<Ipv4Net>> {
        let mut hosts = self.state.lock().hosts();
        hosts.remove(&self.own_address());
        hosts
    }

    /// Returns the address to which packets for a member go.
    pub(crate) fn endpoint(&self, member: Ipv4Addr) -> Ipv4Addr {
        self.state.lock().cache.aliases.endpoint(member, self.config.local_network)
    }

    pub(crate) fn record_join_problem(&self, host: Ipv4Addr, step: Step, problem: &JoinProblem) {
        if self.join_problems.lock().record(host, step, problem, now()) {
            error!(remedy = problem.remedy, "{}", problem.problem);
        }
    }

    /// Logs a problem unless it is the last one of its source.
    pub(crate) fn report(&self, source: &str, problem: Option<String>) {
        let mut problems = self.problems.lock();
        match problem {
            Some(problem) if problems.get(source) != Some(&problem) => {
                error!(problem, "{source}");
                problems.insert(source.to_owned(), problem);
            }
            Some(_) => {}
            None => drop(problems.remove(source)),
        }
    }

    pub(crate) async fn repair_tunnel(&self) {
        self.has_peers.send_replace(!self.other_hosts().is_empty());
        if let Some(secret) = self.secret() {
            let outcome = self.reconcile_tunnel(&secret).await;
            self.report("cannot reach the other hosts", outcome.err().map(|err| with_causes(&err)));
        }
    }

    async fn reconcile_tunnel(&self, secret: &ClusterSecret) -> Result<(), MembershipError> {
        let (tunnel, public_keys) = &mut *self.tunnel.lock().await;
        let hosts = self.other_hosts();
        let mut cached = std::mem::take(public_keys);
        let mut peers = Vec::new();
        for (address, subnets) in hosts {
            let private_key = secret.tunnel_key(address);
            let public_key = cached.remove(&private_key).unwrap_or_else(|| flynn_wireguard::public_key(private_key));
            public_keys.insert(private_key, public_key);
            peers.push(TunnelPeer { address, endpoint: self.endpoint(address), public_key, subnets });
        }
        Ok(tunnel.reconcile(secret.tunnel_key(self.own_address()), &peers).await?)
    }

    /// Creates the cluster's secret, unless the tunnel does not work or the secret cannot be saved. Hold `joining`.
    pub(crate) async fn create_secret(
        &self,
        invited: BTreeSet<Ipv4Addr>,
        networks: BTreeSet<Ipv4Net>,
    ) -> Result<(), MembershipError> {
        let (secret, dir) = (ClusterSecret::generate(), &self.config.state_dir);
        let networks = networks.into_iter().chain(self.config.subnet).collect();
        let cache = {
            let cache = &mut self.state.lock().cache;
            cache.rules = JoinRules { networks, invited, invited_until: now() + INVITATION_SECONDS };
            cache.rules.invited.remove(&self.own_address());
            cache.clone()
        };
        storage::save_cache(dir, &cache).await?;
        let created = async {
            self.reconcile_tunnel(&secret).await?;
            storage::save_secret(dir, &secret).await
        };
        if let Err(err) = created.await {
            let (tunnel, public_keys) = &mut *self.tunnel.lock().await;
            public_keys.clear();
            tunnel.abandon().await?;
            return Err(err);
        }
        self.take_secret(secret);
        Ok(())
    }

    pub(crate) fn take_secret(&self, secret: ClusterSecret) {
        let mut state = self.state.lock();
        state.secret = Some(secret);
        info!("this host has the cluster's secret: traffic between hosts is encrypted");
        for address in state.outside_callers() {
            warn!(%address, "this address can no longer use the host's ports; flynn-host allow lets it");
        }
    }

    /// Waits until another host proves that the cluster was recovered without this one.
    pub async fn wait_until_left_behind(&self) {
        self.left_behind.notified().await;
    }

    async fn welcome(
        &self,
        caller: IpAddr,
        cluster: Option<String>,
        request: &[u8],
    ) -> Result<serde_json::Value, ApiError> {
        let secret = self.secret().ok_or_else(|| ApiError::object_not_found("this host has no secret"))?;
        let request: Request = serde_json::from_slice(request).map_err(|_| ApiError::syntax())?;
        let IpAddr::V4(caller) = caller else { return Err(ApiError::validation("", "hosts join by IPv4")) };
        if cluster.zip(request.cluster.as_ref()).is_some_and(|(own, theirs)| own != *theirs) {
            return Err(ApiError::new(ErrorCode::ObjectExists, "the caller belongs to another cluster"));
        }
        let address = request.address.unwrap_or(caller);
        let token = self.admit_request(&secret, caller, &request)?;

        let mut private_addresses = addresses::private_addresses();
        let (welcome, is_new) = {
            let mut state = self.state.lock();
            let is_new = !request.is_inquiry && !state.hosts().contains_key(&address);
            if !request.is_inquiry {
                if token.is_some() {
                    state.cache.rules.invited.retain(|host| ![caller, address].contains(host));
                }
                state.add_alias(address, address);
                state.add_guest(address, now());
                state.expect_in_tunnel(address, now());
            }

            private_addresses.retain(|own| !state.cache.subnets.values().flatten().any(|subnet| subnet.contains(*own)));
            let mut host_ids = state.host_ids.clone();
            host_ids.insert(self.config.network.host_id.to_string(), self.own_address());
            let welcome = Welcome {
                secret,
                history: state.rotation.history.clone(),
                rules: state.cache.rules.clone(),
                hosts: state.established_hosts(),
                host_ids,
                address: Some(self.own_address()),
                private_addresses,
                aliases: state.cache.aliases.clone(),
            };
            (welcome, is_new)
        };
        if is_new {
            info!(%address, has_token = token.is_some(), "a host joins");
            // The caller's first handshake follows the answer at once.
            self.repair_tunnel().await;
        }
        let response = Exchange::new(token).respond(&request, &welcome).ok_or_else(ApiError::syntax)?;
        serde_json::to_value(response).map_err(|err| ApiError::internal(err.to_string()))
    }

    /// Returns the caller's token, if it has one. A refusal is recorded for this host's operator too.
    fn admit_request(
        &self,
        secret: &ClusterSecret,
        caller: Ipv4Addr,
        request: &Request,
    ) -> Result<Option<JoinToken>, ApiError> {
        let decision = self.state.lock().check_join(secret, caller, request, now());
        match decision {
            Ok(token) => {
                self.join_problems.lock().clear(caller, Step::Admission);
                Ok(token)
            }
            Err(refusal) => {
                self.record_join_problem(
                    caller,
                    Step::Admission,
                    &JoinProblem::refusal_of(caller, refusal.to_string()),
                );
                let notices = serde_json::json!(self.state.lock().rotation.history.recovery_notices);
                Err(ApiError::new(ErrorCode::Forbidden, refusal.to_string()).with_detail(notices))
            }
        }
    }

    /// Creates the secret of a new cluster, unless a peer has one: this host must then join that peer's cluster.
    async fn found_cluster(&self) -> Result<(), String> {
        let _joining = self.joining.lock().await;
        if self.secret().is_some() {
            return Ok(());
        }
        let answers = self.ask(self.other_hosts().into_keys().collect(), None).await;
        if !answers.is_empty() || self.config.token.is_some() {
            return Err("this host joins an existing cluster".to_owned());
        }
        if !self.config.wants_secret {
            return Ok(());
        }
        let created = self.create_secret(self.config.peers.clone(), BTreeSet::new()).await;
        let created = created.map_err(|err| with_causes(&err));
        self.report("cannot create a cluster; --no-encryption does without a tunnel", created.clone().err());
        created
    }
}

impl Admission for Membership {
    fn is_member(&self, peer: SocketAddr, local: IpAddr) -> bool {
        self.state.lock().admit(peer, local)
    }

    fn answer_join<'a>(
        &'a self,
        peer: IpAddr,
        cluster: Option<String>,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<serde_json::Value, ApiError>> {
        Box::pin(self.welcome(peer, cluster, request))
    }

    fn prepare_cluster(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.found_cluster())
    }

    fn database_key(&self) -> Option<Secret> {
        self.secret().as_ref().map(ClusterSecret::database_key)
    }

    fn database_keys(&self) -> Vec<Secret> {
        let state = self.state.lock();
        let secrets = state.secret.iter().chain(&state.rotation.next);
        secrets.map(ClusterSecret::database_key).chain(state.rotation.history.database_keys.clone()).collect()
    }
}

impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Membership").finish_non_exhaustive()
    }
}
