//! The server's view of the service registry.

use std::net::IpAddr;
use std::sync::Arc;

/// The service registry as DNS sees it. It is called for every query on the serving thread, so it must not block. Build
/// a view when the service changes, not on lookup.
pub trait Directory: Send + Sync + 'static {
    /// Returns the service with this lower-case name, if it exists.
    fn service(&self, name: &str) -> Option<ServiceView>;

    /// Whether the service's leader is being replaced as planned. Queries for the leader then wait for its successor.
    fn is_changing_leader(&self, _name: &str) -> bool {
        false
    }

    /// Returns the addresses of a lower-case name outside of the zone that only some clients know, such as `db` in a project.
    /// With `None`, the query is forwarded.
    fn private_name(&self, _client: IpAddr, _name: &str) -> Option<Vec<IpAddr>> {
        None
    }

    /// Whether a service that is not found is certain not to exist. False until the first data from the cluster
    /// arrives. Until then the response is SERVFAIL, which resolvers do not cache, instead of NXDOMAIN.
    fn is_complete(&self) -> bool {
        true
    }
}

/// A snapshot of a service.
#[derive(Clone, Debug)]
pub struct ServiceView {
    pub instances: Arc<[Instance]>,
    pub leader: Option<Arc<Instance>>,
}

/// An instance with its address parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// Lower-case hexadecimal digest.
    pub id: String,
    pub proto: String,
    /// `None` when the instance registered a host name: it then has no address records.
    pub ip: Option<IpAddr>,
    pub port: u16,
    /// The instance's `DNS_NAME`. It resolves as `NAME.SERVICE.discoverd`, and can outlast an address, which the id cannot.
    pub name: Option<String>,
    /// A later registration has a higher index.
    pub index: u64,
}

impl From<&flynn_types::discoverd::Instance> for Instance {
    fn from(instance: &flynn_types::discoverd::Instance) -> Self {
        let (ip, port) = match instance.host_port() {
            Some((host, port)) => (host.parse().ok(), port),
            None => (None, 0),
        };
        let name = instance.meta.get("DNS_NAME").cloned();
        Self { id: instance.id.clone(), proto: instance.proto.clone(), ip, port, name, index: instance.index }
    }
}
