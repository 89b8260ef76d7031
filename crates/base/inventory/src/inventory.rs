//! Joins the controller's records into servers and volumes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use flynn_types::controller::DETACHED;
use flynn_types::inventory::{AppRecord, CopyRecord, DataRecords, DatabaseRecord, VolumeRecord};

use crate::item::{Deletion, Item};
use crate::server::Server;

/// This system app keeps each file on two of its volumes, and counts the files that have a single copy itself.
const BLOBSTORE: &str = "blobstore";

#[derive(Clone, Debug, Default)]
pub struct Inventory {
    pub servers: Vec<Server>,
    /// Each has the only copy of its files.
    pub volumes: Vec<Volume>,
    /// The databases whose server was given up. Only their copies are left.
    pub lost_databases: Vec<Item>,
    /// The records come from a controller of an earlier release, which lists neither copies nor deleted databases.
    pub is_partial: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Volume {
    pub item: Item,
    pub host: String,
    pub job_type: String,
    pub path: String,
    /// No job gets this volume any more, for example because a drain has copied it. It only takes space.
    pub is_retired: bool,
}

/// The records by the ids through which other records refer to them.
struct Index<'a> {
    apps: BTreeMap<&'a str, &'a AppRecord>,
    copies_by_item: BTreeMap<&'a str, Vec<&'a CopyRecord>>,
    volumes_by_app: BTreeMap<&'a str, Vec<&'a VolumeRecord>>,
}

impl Inventory {
    pub fn new(records: &DataRecords) -> Self {
        let index = Index::new(records);
        let mut inventory = Self::default();

        for app in &records.apps {
            let volumes = index.volumes_of(&app.id).iter().filter(|volume| !volume.is_destroyed);
            match Server::named(&app.name).filter(|_| app.is_system) {
                Some(mut server) => {
                    volumes.for_each(|volume| server.add_volume(volume));
                    inventory.servers.push(server);
                }
                None if app.is_system && app.name == BLOBSTORE => {}
                None => inventory.volumes.extend(volumes.map(|volume| index.volume(app, volume))),
            }
        }

        for database in &records.databases {
            if let Some(server) = inventory.servers.iter_mut().find(|server| server.name == database.server) {
                server.tenants.push(index.tenant(database));
            } else if database.server.is_empty() {
                inventory.lost_databases.push(index.tenant(database));
            }
        }
        inventory
    }

    pub fn server(&self, name: &str) -> Option<&Server> {
        self.servers.iter().find(|server| server.name == name)
    }

    /// Returns the server whose peer has, or had, this volume.
    pub fn server_with_volume(&self, id: &str) -> Option<&Server> {
        self.servers.iter().find(|server| server.volumes.iter().any(|volume| volume.id == id))
    }
}

impl<'a> Index<'a> {
    fn new(records: &'a DataRecords) -> Self {
        let apps = records.apps.iter().map(|app| (app.id.as_str(), app)).collect();
        let mut index = Self { apps, copies_by_item: BTreeMap::new(), volumes_by_app: BTreeMap::new() };
        for copy in &records.copies {
            index.copies_by_item.entry(&copy.item).or_default().push(copy);
        }
        for volume in &records.volumes {
            index.volumes_by_app.entry(&volume.app_id).or_default().push(volume);
        }
        index
    }

    fn volumes_of(&self, app_id: &str) -> &[&'a VolumeRecord] {
        self.volumes_by_app.get(app_id).map_or(&[], Vec::as_slice)
    }

    /// Returns the copies of these items, newest first.
    fn copies_of(&self, ids: &[&str]) -> Vec<CopyRecord> {
        let mut copies = Vec::new();
        for id in ids {
            copies.extend(self.copies_by_item.get(id).into_iter().flatten().copied().cloned());
        }
        copies.sort_by_key(|copy| Reverse(copy.created_at));
        copies
    }

    fn volume(&self, app: &AppRecord, record: &VolumeRecord) -> Volume {
        // A drain gives a volume a new id, so its copies from before the drain are those of its predecessors.
        let mut ids = vec![record.id.as_str()];
        for other in self.volumes_of(&app.id) {
            if is_predecessor(other, record) {
                ids.push(&other.id);
            }
        }

        let item = Item {
            id: record.id.clone(),
            apps: vec![app.clone()],
            deletion: Deletion::of_app(app),
            copies: self.copies_of(&ids),
        };
        Volume {
            item,
            host: record.host.clone(),
            job_type: record.job_type.clone(),
            path: record.path.clone(),
            is_retired: record.decommissioned_at.is_some(),
        }
    }

    fn tenant(&self, record: &DatabaseRecord) -> Item {
        let apps: Vec<AppRecord> =
            record.app_ids.iter().filter_map(|id| self.apps.get(id.as_str())).copied().cloned().collect();

        let own_deletion = record.deleted_at.map(|at| Deletion { at, object: record.id.clone() });
        let with_app = match &apps[..] {
            [only] => Deletion::of_app(only),
            _ => None,
        };
        Item { id: record.id.clone(), apps, deletion: own_deletion.or(with_app), copies: self.copies_of(&[&record.id]) }
    }
}

/// Whether `old` has belonged to the job that has `new` now. Both are of the same app.
fn is_predecessor(old: &VolumeRecord, new: &VolumeRecord) -> bool {
    let has_job = new.number.is_some_and(|number| number != DETACHED) && new.decommissioned_at.is_none();
    let is_same_mount = (old.number, &old.job_type, &old.path) == (new.number, &new.job_type, &new.path);
    has_job && is_same_mount && old.decommissioned_at.is_some()
}
