//! Finds the volumes that an app may manage, and reports their changes.

use flynn_store as store;
use flynn_store::{Change, HasUuid as _, NewEvent, Result, invalid};
use flynn_types::controller::{App, EventType, Volume, VolumeState};
use flynn_types::error::ApiError;
use sqlx::PgConnection;

pub fn event(volume: &Volume) -> NewEvent {
    NewEvent::new(EventType::Volume, &volume.id, volume).app_str(&volume.app_id)
}

/// Numbers the volumes of an earlier version. A controller does this before it serves.
pub async fn adopt(mut change: Change) -> Result<()> {
    for volume in store::volume::adopt(change.sql()).await? {
        change.emit(event(&volume));
    }
    change.commit().await
}

/// Returns the volumes of an app that still have their data. Those of system apps are the platform's to manage.
pub async fn managed(sql: &mut PgConnection, app: &App) -> Result<Vec<Volume>> {
    if app.is_system() {
        return Err(invalid("", format!("the platform manages the volumes of the system app {}", app.name)));
    }
    let mut volumes = store::volume::of_app(sql, app.uuid()?).await?;
    volumes.retain(|volume| volume.state != VolumeState::Destroyed && !volume.delete_on_stop);
    Ok(volumes)
}

pub fn find<'a>(volumes: &'a [Volume], id: &str) -> Result<&'a Volume> {
    let found = volumes.iter().find(|volume| volume.id == id);
    found.ok_or_else(|| ApiError::object_not_found(format!("the app has no volume {id}")).into())
}
