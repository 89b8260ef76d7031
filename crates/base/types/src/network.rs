//! The network policy: the destinations that the jobs of apps may connect to.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The service whose metadata is the [`NetworkPolicy`]. Its instances are the hosts, each with the addresses of its jobs.
pub const SERVICE: &str = "flynn-network";

/// The ports that routers keep free for TCP routes.
pub const TCP_ROUTE_PORTS: RangeInclusive<u16> = 3000..=3500;

/// The ports of hosts that jobs may connect to: those of the routers.
pub const ROUTER_PORTS: [RangeInclusive<u16>; 3] = [80..=80, 443..=443, TCP_ROUTE_PORTS];

/// The group of a router's processes, by which the host's firewall recognises their connections. It lies just below the ids of
/// apps' jobs, far from those of the host's own users.
pub const ROUTER_GROUP: u32 = 1_879_048_191;

/// The address from which discovery sees the router of its own host.
pub const ROUTER_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 80);

/// The time to live with which a router's connections to containers start. All other callers start with 64.
pub const ROUTER_TTL: u8 = 8;

/// The addresses that are not the internet: RFC 1918, shared addresses, and the metadata services of clouds.
pub const PRIVATE_NETWORKS: [&str; 7] = [
    "10.0.0.0/8",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "100.64.0.0/10",
    "169.254.0.0/16",
    "168.63.129.16/32",
    "192.0.0.192/32",
];

/// Each app has its own password there.
const DATABASE_SERVICE: &str = "postgres";

/// The cluster's rules for connections from the jobs of apps. System apps are exempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NetworkPolicy {
    /// Otherwise jobs reach everything, and the other fields have no effect.
    pub isolated: bool,
    /// For each app's id, the ids of the apps that it reaches.
    pub links: BTreeMap<String, BTreeSet<String>>,
    /// The services that every app reaches.
    pub public_services: BTreeSet<String>,
    /// The private networks that every app reaches, as in `10.1.0.0/16`.
    pub allowed_networks: BTreeSet<String>,
}

impl NetworkPolicy {
    /// Returns the public services and the database.
    pub fn open_services(&self) -> impl Iterator<Item = &str> {
        self.public_services.iter().map(String::as_str).chain([DATABASE_SERVICE])
    }

    /// Whether the jobs of the app with the id `from` reach those of `to`.
    pub fn connects(&self, from: &str, to: &str) -> bool {
        from == to || self.links.get(from).is_some_and(|targets| targets.contains(to))
    }
}

/// Lets the jobs of one app connect to those of another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppLink {
    /// The name of the app that connects.
    pub app: String,
    pub team: String,
    /// The name of the app that is reached.
    pub target: String,
    pub target_team: String,
}

/// A TCP connection that a job has opened.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Connection {
    /// The id of the job's app.
    pub app: String,
    #[schemars(with = "String")]
    pub destination: SocketAddrV4,
    /// The id of the app whose job has that address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination_app: Option<String>,
}
