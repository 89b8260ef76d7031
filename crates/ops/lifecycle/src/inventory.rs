//! Reads the inventory of the cluster's data from the controller and from discovery.

use flynn_controller_client::Client as Controller;
use flynn_http::ClientError;
use flynn_inventory::Inventory;
use flynn_types::controller::{Volume, VolumeState};
use flynn_types::deleted::DeletedObject;
use flynn_types::engine::{PLATFORM_SERVER, TenantId};
use flynn_types::inventory::{AppRecord, DataRecords, DatabaseRecord, VolumeRecord};
use flynn_types::sirenia::ClusterState;

use crate::{Lifecycle, LifecycleError};

/// The controller's records, before they are joined.
pub(crate) struct Records {
    pub(crate) data: DataRecords,
    /// See [`Inventory::is_partial`].
    pub(crate) is_partial: bool,
}

impl Records {
    pub(crate) async fn read(controller: &Controller) -> Result<Self, ClientError> {
        Ok(match controller.data_records().await? {
            Some(data) => Self { data, is_partial: false },
            None => Self { data: of_earlier_controller(controller).await?, is_partial: true },
        })
    }

    pub(crate) fn join(&self) -> Inventory {
        Inventory { is_partial: self.is_partial, ..Inventory::new(&self.data) }
    }
}

impl Lifecycle {
    /// Returns the inventory without the roles of its replicas.
    pub async fn inventory(&self) -> Result<Inventory, LifecycleError> {
        Ok(Records::read(&self.cluster.controller().await?).await?.join())
    }

    /// Includes the stopped servers of deleted resources, whose states stay in discovery.
    pub(crate) async fn assign_roles(&self, inventory: &mut Inventory) -> Result<(), LifecycleError> {
        let discoverd = &self.cluster.discoverd;
        for server in &mut inventory.servers {
            let state = discoverd.document::<Option<ClusterState>>(&server.name).read().await?;
            if let Some(state) = state.and_then(|revision| revision.value) {
                server.assign_roles(&state, &discoverd.instances(&server.name).await?);
            }
        }
        Ok(())
    }
}

/// During an update, the hosts are new before the controller is.
async fn of_earlier_controller(controller: &Controller) -> Result<DataRecords, ClientError> {
    let mut records = DataRecords::default();

    for app in controller.apps().await? {
        let mut record = AppRecord::default();
        record.is_system = app.is_system();
        (record.id, record.name) = (app.id, app.name);
        records.apps.push(record);
    }
    for deleted in controller.deleted_objects().await?.into_iter().filter(|it| it.kind == DeletedObject::APP) {
        let mut record = AppRecord::default();
        (record.id, record.name, record.deleted_at) = (deleted.id, deleted.app, Some(deleted.deleted_at));
        records.apps.push(record);
    }

    records.volumes = controller.volume_list().await?.iter().filter(|it| is_lasting(it)).map(volume_record).collect();

    for resource in controller.all_resources().await? {
        let mut record = DatabaseRecord::default();
        record.server = match TenantId::parse(&resource.external_id) {
            Some(id) => id.instance.to_string(),
            None if resource.external_id.starts_with("/databases/") => PLATFORM_SERVER.to_owned(),
            None => continue,
        };
        (record.id, record.app_ids) = (resource.id, resource.apps);
        records.databases.push(record);
    }
    Ok(records)
}

pub(crate) fn is_lasting(volume: &Volume) -> bool {
    volume.state == VolumeState::Created && !volume.delete_on_stop
}

pub(crate) fn volume_record(volume: &Volume) -> VolumeRecord {
    let mut record = VolumeRecord::default();
    record.id.clone_from(&volume.id);
    record.app_id.clone_from(&volume.app_id);
    record.host.clone_from(&volume.host_id);
    record.job_type.clone_from(&volume.job_type);
    record.path.clone_from(&volume.path);
    record.number = volume.number();
    record.decommissioned_at = volume.decommissioned_at;
    record
}
