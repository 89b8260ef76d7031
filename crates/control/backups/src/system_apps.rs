//! Describes the system apps in a backup.

use std::collections::BTreeMap;

use flynn_backup::cluster as backup;
use flynn_core::ApiState;
use flynn_store as store;
use flynn_store::{Error, HasUuid as _, ReleaseUuid, Result};
use flynn_types::controller::ExpandedFormation;
use flynn_types::error::ApiError;

/// Returns the system apps that a restore needs before it has a database.
pub(crate) async fn describe(api: &ApiState) -> Result<BTreeMap<&'static str, ExpandedFormation>> {
    let mut sql = api.sql().await?;
    let mut apps = BTreeMap::new();
    for (name, is_required) in backup::described_apps() {
        let described = async {
            let app = store::app::get(&mut sql, name).await?;
            let app_id = app.uuid()?;
            let release_id = ReleaseUuid::parse(&app.release_id)?;
            let release = store::release::get(&mut sql, release_id).await?;
            let counts = store::formation::find(&mut sql, app_id, release_id).await?;
            let counts = counts.map(|stored| stored.formation.processes).unwrap_or_default();
            Ok(backup::described(app, release, counts))
        };
        match described.await {
            Ok(app) => drop(apps.insert(name, app)),
            Err(Error::NotFound) if !is_required => {}
            Err(Error::NotFound) => {
                return Err(ApiError::internal(format!("a backup needs the app {name:?}, which does not exist")).into());
            }
            Err(err) => return Err(err),
        }
    }
    Ok(apps)
}
