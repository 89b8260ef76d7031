//! The cluster's rules for joining, as a document in discoverd.

use std::collections::BTreeSet;

use flynn_discoverd_client::{Client, DiscoverdError};
use flynn_network::Ipv4Net;
use flynn_types::discoverd::MEMBERSHIP_SERVICE;
use serde::{Deserialize, Serialize};

const WIDEST_TRUSTED_PREFIX: u8 = 20;

/// The metadata of [`MEMBERSHIP_SERVICE`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// Once set, no host creates another secret.
    pub has_secret: bool,
    /// The id of the host that creates the secret of an existing cluster.
    pub creator: Option<String>,
    /// The networks from which hosts join without a token.
    pub join_networks: BTreeSet<Ipv4Net>,
    /// The networks that an operator has named with `flynn-host allow-join`.
    pub confirmed_networks: BTreeSet<Ipv4Net>,
}

impl Policy {
    /// Whether machines of other people may be in this private network.
    pub fn may_be_shared(network: Ipv4Net) -> bool {
        // Linode's network for all customers of a data centre, 192.168.128.0/17, is among the wide ones.
        // Its addresses alone prove nothing: offices and clouds' own private networks use small parts of that range too.
        network.prefix_len() < WIDEST_TRUSTED_PREFIX
    }

    /// Returns the networks that may be shared, and that no operator has chosen.
    pub fn doubtful_networks(&self) -> impl Iterator<Item = Ipv4Net> {
        self.join_networks.difference(&self.confirmed_networks).copied().filter(|network| Self::may_be_shared(*network))
    }

    pub async fn read(discoverd: &Client) -> Result<Self, DiscoverdError> {
        Ok(discoverd.document(MEMBERSHIP_SERVICE).read().await?.map(|revision| revision.value).unwrap_or_default())
    }

    /// Says which machines may join without a token.
    pub fn describe(&self) -> String {
        let networks = self.join_networks.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        if !self.has_secret {
            "The cluster has no secret yet. Until it has, every machine that reaches port 1111 may join.".to_owned()
        } else if networks.is_empty() {
            "No network may join this cluster by itself. New hosts need flynn-host join-token, or flynn-host allow-join CIDR.".to_owned()
        } else {
            format!(
                "Every machine in {networks} may join this cluster, and so control it. flynn-host allow-join --remove CIDR ends that."
            )
        }
    }

    pub(crate) fn announces_secret(&self) -> bool {
        self.has_secret || self.creator.is_some()
    }
}
