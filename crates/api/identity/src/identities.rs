//! Asks the cluster who has an address.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use flynn_discoverd_client::{Client as Discoverd, DiscoverdError};
use flynn_http::ClientError;
use flynn_lease::Leases;
use flynn_types::discoverd::HOST_SERVICE;
use flynn_types::error::{ApiError, ErrorCode, with_causes};
use flynn_types::host::JobIdentity;
use tracing::warn;

use crate::leases::{self, Owner};
use crate::{Allow, Caller};

const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Identifies callers. It caches nothing: guarded requests are rare, and addresses are reused.
#[derive(Clone)]
pub struct Identities(Source);

#[derive(Clone)]
enum Source {
    Cluster(Option<Discoverd>),
    Local(Arc<dyn Fn(IpAddr) -> Caller + Send + Sync>),
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Identities")
    }
}

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error(transparent)]
    Discovery(#[from] DiscoverdError),
    #[error("its host {0} is down")]
    HostDown(String),
    #[error("its host does not answer")]
    Host(#[from] ClientError),
}

impl Identities {
    /// Without discovery, there is no cluster, and all callers but those on loopback are strangers.
    pub fn new(discoverd: Option<&Discoverd>) -> Self {
        Self(Source::Cluster(discoverd.map(|client| client.clone().with_retry_timeout(QUERY_TIMEOUT))))
    }

    /// For a server in a host's network, where the jobs of other hosts have their host's address.
    pub fn local(identify: impl Fn(IpAddr) -> Caller + Send + Sync + 'static) -> Self {
        Self(Source::Local(Arc::new(identify)))
    }

    /// Fails with 403 unless the caller at this address is allowed, or with 503 if the cluster cannot say who it is.
    pub async fn check(&self, ip: IpAddr, allow: Allow) -> Result<(), ApiError> {
        if allow.admits(&Caller::Stranger) {
            return Ok(());
        }
        let caller = self.caller(ip).await?;
        if allow.admits(&caller) {
            return Ok(());
        }
        warn!(%ip, ?caller, "refusing a caller");
        Err(ApiError::new(ErrorCode::Forbidden, format!("{caller} may not do this; a host of the cluster may")))
    }

    /// Fails with 503 if the cluster cannot say who has this address.
    pub async fn caller(&self, ip: IpAddr) -> Result<Caller, ApiError> {
        let unknown = |err| ApiError::unavailable(format!("cannot identify the caller at {ip}: {}", with_causes(&err)));
        self.identify(ip.to_canonical()).await.map_err(unknown)
    }

    async fn identify(&self, ip: IpAddr) -> Result<Caller, LookupError> {
        let discoverd = match &self.0 {
            Source::Cluster(discoverd) => discoverd,
            Source::Local(identify) => return Ok(identify(ip)),
        };
        let (Some(discoverd), IpAddr::V4(ip), false) = (discoverd, ip, ip.is_loopback()) else {
            return Ok(if ip.is_loopback() { Caller::Host } else { Caller::Stranger });
        };
        let leases = discoverd.document::<Leases>(flynn_lease::SERVICE).read().await?;
        match leases.as_ref().and_then(|leases| leases::owner(&leases.value, ip)) {
            None => Ok(Caller::Stranger),
            Some(Owner::Host) => Ok(Caller::Host),
            Some(Owner::ContainerOf(host)) => ask_host(discoverd, host.as_str(), ip).await,
        }
    }
}

/// Whether this machine has the address.
pub fn is_local_address(ip: IpAddr) -> bool {
    // Even where any address can be bound (ip_nonlocal_bind), only the machine's own ones have a route to themselves.
    UdpSocket::bind((ip, 0)).and_then(|socket| socket.connect((ip, 1))).is_ok()
}

async fn ask_host(discoverd: &Discoverd, id: &str, ip: Ipv4Addr) -> Result<Caller, LookupError> {
    let hosts = discoverd.instances(HOST_SERVICE).await?;
    let host = hosts.iter().find(|host| host.meta.get("id").is_some_and(|candidate| candidate == id));
    let host = host.ok_or_else(|| LookupError::HostDown(id.to_owned()))?;
    let client = flynn_http::Client::new(&format!("http://{}", host.addr)).with_timeout(QUERY_TIMEOUT);
    match client.get_json::<JobIdentity>(&format!("/host/addresses/{ip}")).await {
        Err(err) if err.is_not_found() => Ok(Caller::Stranger),
        job => Ok(job?.into()),
    }
}
