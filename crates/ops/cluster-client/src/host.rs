//! A host as discovery shows it.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_types::id::HostId;

pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// A registered host, with clients that carry the hosts' key.
#[derive(Clone, Debug)]
pub struct Host {
    pub id: HostId,
    /// `IP:PORT` of its API.
    pub addr: String,
    /// The metadata of its registration.
    pub meta: BTreeMap<String, String>,
    pub client: flynn_host_client::Client,
    /// For the endpoints that only daemons and operators use, which `client` lacks.
    pub api: flynn_http_client::Client,
}

impl Host {
    pub fn is_draining(&self) -> bool {
        self.meta.contains_key("drain")
    }

    /// Whether the host refuses new jobs because it shuts down or its disk is full.
    pub fn is_closed(&self) -> bool {
        self.meta.contains_key("shutdown") || self.meta.contains_key("disk-full")
    }

    pub fn tags(&self) -> impl Iterator<Item = (&str, &str)> {
        self.meta.iter().filter_map(|(key, value)| Some((key.strip_prefix("tag:")?, value.as_str())))
    }
}
