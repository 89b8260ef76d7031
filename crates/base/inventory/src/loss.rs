//! Lists the data that is lost with some hosts, or with a purge.

use std::fmt;

use flynn_types::engine::Engine;
use flynn_types::inventory::CopyRecord;
use flynn_types::size::megabytes;
use flynn_types::time::GoTime;

use crate::inventory::{Inventory, Volume};
use crate::item::{Deletion, Item};
use crate::server::{Extent, Hosts, Server};

/// The loss of one item for one of its apps. It displays as one line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Loss {
    /// The name of the app, with a note if the app is deleted.
    pub owner: String,
    /// Such as `the volume /data of web on host1 (ID)`.
    pub description: String,
    pub extent: Extent,
    /// Names the last good copy that remains, or says that there is none. `None` if the copies are unknown.
    pub copy: Option<String>,
}

/// A deleted app or resource whose purge would free space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Purge {
    /// The id of the app or resource.
    pub object: String,
    /// Everything that the purge deletes, on any host.
    pub losses: Vec<Loss>,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.owner, self.description)?;
        self.copy.as_ref().map_or(Ok(()), |copy| write!(f, "; {copy}"))
    }
}

impl Inventory {
    /// Returns the data on `hosts` that is lost with them, or that may lose its newest writes, sorted by app.
    ///
    /// The `absent` hosts may never return, so neither their replicas nor their copies count.
    pub fn loss(&self, hosts: &Hosts<'_>, absent: &Hosts<'_>) -> Vec<Loss> {
        let is_gone = |host: &str| hosts.contains(host) || absent.contains(host);
        let mut losses = Vec::new();

        for volume in self.volumes.iter().filter(|volume| !volume.is_retired && hosts.contains(volume.host.as_str())) {
            losses.extend(self.losses_of(&volume.item, &describe_volume(volume), Extent::Everything, &is_gone));
        }
        for server in &self.servers {
            if server.replicas.iter().any(|replica| hosts.contains(replica.host.as_str()))
                && let Some(extent) = server.extent(is_gone)
            {
                losses.extend(self.losses_in(server, extent, &is_gone));
            }
        }

        for database in self.databases_without_replicas(absent) {
            let copy = database.last_good_copy(|host| absent.contains(host));
            if copy.and_then(|copy| copy.host.as_deref()).is_some_and(|host| hosts.contains(host)) {
                let description = format!("the newest copy of its lost database ({})", database.id);
                losses.extend(self.losses_of(database, &description, Extent::Everything, &is_gone));
            }
        }

        losses.sort();
        losses
    }

    /// Returns the databases that only backups still have. A cache has no replicas either, but no data in its copies.
    fn databases_without_replicas(&self, absent: &Hosts<'_>) -> Vec<&Item> {
        let mut databases: Vec<&Item> = self.lost_databases.iter().collect();
        for server in self.servers.iter().filter(|server| !server.replicas.is_empty()) {
            if server.extent(|host| absent.contains(host)) >= Some(Extent::PerhapsEverything) {
                databases.extend(&server.tenants);
            }
        }
        databases
    }

    /// Returns the losses of a server's tenants if `extent` of the server's data is lost.
    pub fn losses_in(&self, server: &Server, extent: Extent, is_gone: &dyn Fn(&str) -> bool) -> Vec<Loss> {
        let mut losses = Vec::new();
        for tenant in &server.tenants {
            losses.extend(self.losses_of(tenant, &describe_database(server, tenant, extent), extent, is_gone));
        }

        // Partial records lack the deleted tenants.
        if self.is_partial && server.tenants.is_empty() {
            let description = "any deleted database in this server".to_owned();
            losses.push(Loss { owner: server.name.clone(), description, extent, copy: None });
        }
        losses.sort();
        losses
    }

    /// Whether one of these hosts stores the newest good copy of some item.
    pub fn has_newest_copies_on(&self, hosts: &Hosts<'_>) -> bool {
        let tenants = self.servers.iter().flat_map(|server| &server.tenants);
        let items = tenants.chain(self.volumes.iter().map(|volume| &volume.item));
        let mut places = items.filter_map(|item| item.copies.first()?.host.as_deref());
        places.any(|host| hosts.contains(host))
    }

    /// Returns the app or resource with data on one of these hosts that was deleted first, and before `deleted_before`.
    pub fn oldest_purge(&self, hosts: &Hosts<'_>, deleted_before: GoTime) -> Option<Purge> {
        let mut deletions: Vec<&Deletion> = Vec::new();
        // A volume that a drain has left behind is no reason to purge its copy on another host.
        for volume in self.volumes.iter().filter(|volume| !volume.is_retired && hosts.contains(volume.host.as_str())) {
            deletions.extend(&volume.item.deletion);
        }
        for server in &self.servers {
            if server.replicas.iter().any(|replica| hosts.contains(replica.host.as_str())) {
                deletions.extend(server.tenants.iter().filter_map(|tenant| tenant.deletion.as_ref()));
            }
        }

        let oldest = deletions.into_iter().filter(|deletion| deletion.at < deleted_before).min()?;
        Some(Purge { object: oldest.object.clone(), losses: self.losses_by_purge(&oldest.object) })
    }

    /// The purge of an app also takes the resources that the app has deleted earlier.
    fn losses_by_purge(&self, object: &str) -> Vec<Loss> {
        let is_purged = |item: &Item| {
            item.deletion.is_some() && (item.id == object || item.apps.iter().any(|app| app.id == object))
        };
        let mut losses = Vec::new();

        for volume in self.volumes.iter().filter(|volume| !volume.is_retired && is_purged(&volume.item)) {
            losses.extend(self.losses_of(&volume.item, &describe_volume(volume), Extent::Everything, &|_| false));
        }
        for server in &self.servers {
            for tenant in server.tenants.iter().filter(|tenant| is_purged(tenant)) {
                let description = describe_database(server, tenant, Extent::Everything);
                losses.extend(self.losses_of(tenant, &description, Extent::Everything, &|_| false));
            }
        }

        losses.sort();
        losses
    }

    fn losses_of(&self, item: &Item, description: &str, extent: Extent, is_gone: &dyn Fn(&str) -> bool) -> Vec<Loss> {
        let copy = (!self.is_partial).then(|| describe_copy(item.last_good_copy(is_gone)));
        let owners = item.owners().into_iter();
        owners.map(|owner| Loss { owner, description: description.to_owned(), extent, copy: copy.clone() }).collect()
    }
}

fn describe_volume(volume: &Volume) -> String {
    let Volume { item, host, path, .. } = volume;
    let job = if volume.job_type.is_empty() { "a one-off job" } else { &volume.job_type };
    format!("the volume {path} of {job} on {host} ({})", item.id)
}

fn describe_database(server: &Server, tenant: &Item, extent: Extent) -> String {
    let part = match extent {
        Extent::Everything => "all data",
        Extent::PerhapsEverything => "perhaps all data",
        Extent::NewestWrites if *server.engine == Engine::VALKEY => "perhaps the latest keys",
        Extent::NewestWrites => "perhaps the latest rows",
    };
    let state = if tenant.is_deleted_alone() { "deleted " } else { "" };
    format!("{part} of its {state}{} database in {} ({})", server.engine.provider, server.name, tenant.id)
}

fn describe_copy(copy: Option<&CopyRecord>) -> String {
    let Some(copy) = copy else { return "no good copy remains".to_owned() };

    let time = copy.created_at.0.unwrap_or_default().format("%F %R");
    let mut text = format!("last good copy: {time} UTC, backup {}", copy.backup);
    if copy.size_bytes > 0 {
        text += &format!(", {}", megabytes(copy.size_bytes as f64));
    }
    text
}
