//! Removing what containers or a whole daemon left behind.

use std::collections::BTreeSet;
use std::path::PathBuf;

use flynn_types::error::with_causes;
use flynn_types::id::JobId;
use rtnetlink::packet_route::link::InfoKind;
use tracing::{info, warn};

use crate::kernel::Netlink;
use crate::{Config, FirewallError, KernelError, Network, firewall, namespace, other_firewalls};

#[derive(Debug, thiserror::Error)]
pub enum CleanUpError {
    #[error(transparent)]
    Kernel(#[from] KernelError),
    #[error(transparent)]
    Firewall(#[from] FirewallError),
}

impl Network {
    /// Removes the bridge, the containers' interfaces, the overlay device (with its routes and routing rules, and
    /// its process), the firewall tables and rules, and the pinned namespaces. The lease remains, and IP forwarding stays enabled
    /// because other programs may rely on it. Continues after errors and returns the first one.
    pub async fn clean_up(config: &Config) -> Result<(), CleanUpError> {
        let mut first_error: Option<CleanUpError> = None;
        let mut record = |result: Result<(), CleanUpError>| {
            if let Err(err) = result {
                first_error.get_or_insert(err);
            }
        };
        let netlink = Netlink::open()?;
        record(crate::tunnel::remove(&netlink, config).await.map_err(Into::into));
        let links = netlink.links().await?;
        let named = |name: &str| links.iter().find(|link| link.name == name).map(|link| link.index);
        let bridge = named(&config.bridge_name);
        let ports = links
            .iter()
            .filter(|link| link.kind == Some(InfoKind::Veth) && bridge.is_some() && link.controller == bridge);
        let indexes = ports.map(|port| port.index).chain(bridge).chain(named(&config.overlay_name));
        for index in indexes {
            record(netlink.delete_link(index).await.map_err(Into::into));
        }
        for table in [&config.nft_table, &crate::port_guard::table(config)] {
            record(firewall::remove(table).await.map_err(Into::into));
        }
        record(crate::isolation::remove(config).await.map_err(Into::into));
        if let Err(err) = other_firewalls::withdraw().await {
            warn!(%err, "cannot remove our rules from another program's firewall");
        }
        match namespace::pins_below(&config.pins_dir) {
            Ok(pins) => pins.iter().for_each(|pin| record(namespace::remove_pin(pin).map_err(Into::into))),
            Err(err) => record(Err(err.into())),
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Removes the interfaces and pinned namespaces of jobs that are not in `live`, which a killed daemon may leave
    /// behind. Returns how many it removed. A pin belongs to the job that its parent directory is named after.
    pub async fn remove_leftovers(&self, live: &BTreeSet<JobId>) -> usize {
        match self.try_remove_leftovers(live).await {
            Ok(removed) => {
                if removed > 0 {
                    info!(removed, "removed interfaces and namespaces of exited jobs");
                }
                removed
            }
            Err(err) => {
                warn!(err = %with_causes(&err), "cannot remove interfaces and namespaces of exited jobs");
                0
            }
        }
    }

    async fn try_remove_leftovers(&self, live: &BTreeSet<JobId>) -> Result<usize, KernelError> {
        let netlink = &self.shared.netlink;
        let bridge = self.shared.state().bridge;
        let is_live = |text: &str| live.iter().any(|job| job.as_str() == text);
        let mut removed = 0;
        for link in netlink.links().await? {
            let ours = link.kind == Some(InfoKind::Veth) && link.controller == Some(bridge);
            if ours && !link.alias.as_deref().is_some_and(is_live) {
                netlink.delete_link(link.index).await?;
                removed += 1;
            }
        }
        let is_orphaned = |pin: &PathBuf| {
            let job = pin.parent().and_then(|dir| dir.file_name()).and_then(|name| name.to_str());
            job.is_some_and(|job| job.parse::<JobId>().is_ok() && !is_live(job))
        };
        for pin in namespace::pins_below(&self.shared.config.pins_dir)?.iter().filter(|pin| is_orphaned(pin)) {
            namespace::remove_pin(pin)?;
            removed += 1;
        }
        Ok(removed)
    }
}
