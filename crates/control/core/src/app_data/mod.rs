//! Resources and volumes belong to an app, not to one of its releases.
//!
//! A stored release never changes. Wherever it is about to run, and where it is read as the app's current release, the controller
//! adds the app's attached resources and volume mounts. A rollback therefore keeps both, whichever client asks for it.

pub mod attachments;
mod variables;

use std::collections::BTreeMap;

use flynn_store as store;
use flynn_store::attachment::{Link, StoredAttachment};
use flynn_store::{HasUuid, Result};
use flynn_types::controller::{App, Release, VolumeMount, VolumeReq};
use sqlx::PgConnection;

#[derive(Default)]
pub struct AppData {
    attachments: Vec<StoredAttachment>,
    mounts: Vec<VolumeMount>,
}

impl AppData {
    /// Loads the data of many apps, by app id. The releases of system apps are complete, because hosts also start them directly.
    pub async fn of_all(sql: &mut PgConnection, apps: &[App]) -> Result<BTreeMap<String, Self>> {
        let ids = apps.iter().filter(|app| !app.is_system()).map(App::uuid).collect::<Result<Vec<_>>>()?;
        let mut all = BTreeMap::<String, Self>::new();
        if ids.is_empty() {
            return Ok(all);
        }

        for stored in store::attachment::of_apps(sql, &ids).await? {
            all.entry(stored.app_id.clone()).or_default().attachments.push(stored);
        }
        for (app_id, mount) in store::volume_mount::of_apps(sql, &ids).await? {
            all.entry(app_id).or_default().mounts.push(mount);
        }
        Ok(all)
    }

    pub async fn of(sql: &mut PgConnection, app: &App) -> Result<Self> {
        Ok(Self::of_all(sql, std::slice::from_ref(app)).await?.remove(&app.id).unwrap_or_default())
    }

    /// Returns the data as it would be if this resource were detached.
    #[must_use]
    pub fn without_resource(mut self, id: &str) -> Self {
        for stored in self.attachments.iter_mut().filter(|stored| stored.attachment.resource.id == id) {
            stored.link = Link::Detached;
        }
        self
    }

    pub fn add_to(&self, mut release: Release) -> Release {
        variables::apply(&self.attachments, &mut release.env);

        for mount in &self.mounts {
            let Some(process) = release.processes.get_mut(&mount.job_type) else { continue };
            if !process.volumes.iter().any(|volume| volume.path == mount.path) {
                process.volumes.push(VolumeReq { path: mount.path.clone(), delete_on_stop: false });
            }
            let key = VolumeMount::size_key(&mount.job_type, &mount.path);
            release.meta.remove(&key);
            release.meta.extend((mount.size_bytes > 0).then(|| (key, mount.size_bytes.to_string())));
        }
        release
    }
}
