//! Resources and volumes belong to an app, not to one of its releases.
//!
//! A stored release never changes. Wherever it is about to run, and where it is read as the app's current release, the controller
//! adds the app's attached resources and volume mounts. A rollback therefore keeps both, whichever client asks for it.
//! It also replaces the passwords that a rotation has ended, so no rollback brings one back.

pub mod attachments;
pub mod owner;
mod passwords;
mod variables;

use std::collections::BTreeMap;

use flynn_store as store;
use flynn_store::attachment::{Link, StoredAttachment};
use flynn_store::{HasUuid, Result};
use flynn_types::controller::{App, Release, VolumeMount, VolumeReq};
use sqlx::PgConnection;

use passwords::Replacements;

#[derive(Default)]
pub struct AppData {
    attachments: Vec<StoredAttachment>,
    /// Only for attached resources. Any other app would learn the new password from the old one.
    to_present_passwords: Replacements,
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
            let data = all.entry(stored.app_id.clone()).or_default();
            if stored.link != Link::Detached {
                data.to_present_passwords.add_to_present(&stored);
            }
            data.attachments.push(stored);
        }
        for (app_id, mount) in store::volume_mount::of_apps(sql, &ids).await? {
            all.entry(app_id).or_default().mounts.push(mount);
        }
        Ok(all)
    }

    pub async fn of(sql: &mut PgConnection, app: &App) -> Result<Self> {
        Ok(Self::of_all(sql, std::slice::from_ref(app)).await?.remove(&app.id).unwrap_or_default())
    }

    /// Returns the id of the attached resource that provides each variable of a release. A value of the user's has an empty id.
    pub fn sources(&self, release: &Release) -> BTreeMap<String, String> {
        let mut sources = BTreeMap::new();
        let env = self.with_present_passwords(release.clone()).env;
        sources.extend(env.keys().map(|name| (name.clone(), String::new())));

        for stored in self.attachments.iter().filter(|stored| stored.link != Link::Detached) {
            let mut variables = stored.attachment.variables();
            variables.retain(|name, value| env.get(name) == Some(value));
            sources.extend(variables.into_keys().map(|name| (name, stored.attachment.resource.id.clone())));
        }
        sources
    }

    /// Returns the data as it would be if this resource were detached.
    #[must_use]
    pub fn without_resource(mut self, id: &str) -> Self {
        for stored in self.attachments.iter_mut().filter(|stored| stored.attachment.resource.id == id) {
            stored.link = Link::Detached;
        }
        self
    }

    /// Returns the release as it is stored, except for the passwords that a rotation has ended.
    pub fn with_present_passwords(&self, mut release: Release) -> Release {
        self.to_present_passwords.apply_to_release(&mut release);
        release
    }

    pub fn add_to(&self, release: Release) -> Release {
        let mut release = self.with_present_passwords(release);
        variables::apply(&self.attachments, &mut release.env);

        let mut to_interim = Replacements::default();
        for stored in self.attachments.iter().filter(|stored| stored.link != Link::Detached) {
            to_interim.add_to_interim(stored);
        }
        to_interim.apply_to_release(&mut release);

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
