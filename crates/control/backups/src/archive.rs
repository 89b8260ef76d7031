//! Writes a complete backup as a stream, in the layout of `flynn_backup::complete`.

use std::collections::BTreeMap;
use std::io;

use chrono::Utc;
use flynn_archive::parts;
use flynn_backup::cluster::{APPS, DUMPS, directory_name};
use flynn_backup::complete::{CONTENTS, PLATFORM, WITHOUT_INSTANCES};
use flynn_core::{ApiState, hosts, network, resources};
use flynn_destination::streams::{self, ChunkWriter, Chunks};
use flynn_instances::{request_error, tenant};
use flynn_store as store;
use flynn_store::{Error, HasUuid, Result};
use flynn_types::backup::{BACKUP_VOLUMES_META, BackupOptions, Contents, SavedDatabase, SavedVolume};
use flynn_types::controller::{App, Resource, Volume, VolumeState};
use flynn_types::engine::{ResourceOptions, TenantId};
use tokio::sync::oneshot;

use crate::failure::failure;
use crate::{job, system_apps};

/// Scripts know these words from earlier clients.
const PLATFORM_FAILURE: &str = "error dumping postgres database: error running postgres export";

/// Has PostgreSQL count its rows, for a backup that will be proven.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Counts {
    Taken,
    Omitted,
}

struct Writer {
    api: ApiState,
    directory: String,
    output: ChunkWriter,
    /// By id, without the system apps.
    apps: BTreeMap<String, App>,
    contents: Contents,
}

/// Returns the archive, and its contents once it is complete.
pub(crate) fn stream(api: &ApiState, options: BackupOptions, counts: Counts) -> (Chunks, oneshot::Receiver<Contents>) {
    let (api, (finished, contents)) = (api.clone(), oneshot::channel());
    let archive = streams::from_task(|output| async move {
        let directory = directory_name(Utc::now());
        let mut writer = Writer { api, directory, output, apps: BTreeMap::new(), contents: Contents::default() };
        writer.add_all(options, counts).await?;
        let _ = finished.send(writer.contents); // a client reads them from the archive
        Ok(())
    });
    (archive, contents)
}

fn while_saving(object: &str, err: Error) -> Error {
    failure(format!("cannot back up {object}: {}", err.message()))
}

impl Writer {
    async fn add_all(&mut self, options: BackupOptions, counts: Counts) -> Result<()> {
        // The controller's own database is dumped at some moment between these two lists.
        let mut resources = store::resource::list(&mut *self.api.sql().await?).await?;
        self.contents.platform_bytes =
            self.add_platform().await.map_err(|err| failure(format!("{PLATFORM_FAILURE}: {}", err.message())))?;
        resources.extend(store::resource::list(&mut *self.api.sql().await?).await?);
        resources.sort_by(|one, other| (&one.external_id, &one.id).cmp(&(&other.external_id, &other.id)));
        resources.dedup_by(|one, other| one.id == other.id);

        let apps = store::access::list(&mut *self.api.sql().await?, None).await?;
        self.apps = apps.into_iter().filter(|it| !it.app.is_system()).map(|it| (it.app.id.clone(), it.app)).collect();
        for resource in resources {
            self.add_resource(resource, counts).await?;
        }
        let volumes = store::volume::list(&mut *self.api.sql().await?).await?;
        for volume in volumes {
            self.add_volume(volume, options).await?;
        }

        self.list_other_omissions().await?;
        self.contents.network = network::policy(&self.api).await?;
        self.add(CONTENTS, json(&self.contents)).await?;
        Ok(self.output.0.send(parts::END.to_vec().into()).await.map_err(io::Error::other)?)
    }

    /// Returns the member's length.
    async fn add(&self, name: &str, input: Chunks) -> Result<u64> {
        let (directory, name, output) = (self.directory.clone(), name.to_owned(), self.output.clone());
        Ok(streams::consume(input, move |input| parts::write_member(&directory, &name, input, output)).await?)
    }

    async fn add_platform(&self) -> Result<u64> {
        if !flynn_database::saved_dumps::waiting(&mut *self.api.sql().await?).await?.is_empty() {
            return Err(failure("the cluster is still loading the databases of its last restore"));
        }
        let described = system_apps::describe(&self.api).await?;
        self.add(APPS, json(&described)).await?;

        let mut job = DUMPS[0].job(&described).ok_or_else(|| failure("the app postgres has no release"))?;
        job.env.insert(WITHOUT_INSTANCES.to_owned(), "true".to_owned());
        let (directory, output) = (self.directory.clone(), self.output.0.downgrade());
        let pass_on = move |message: &[u8]| {
            // A message matters when the dump waits, and then the channel has room.
            if let (Some(output), Ok(entry)) = (output.upgrade(), parts::entry(&directory, parts::NOTE, message)) {
                let _ = output.try_send(entry.into());
            }
        };
        self.add(PLATFORM, job::run(&self.api, DUMPS[0].app, job, streams::from_bytes(""), pass_on).await?).await
    }

    async fn add_resource(&mut self, resource: Resource, counts: Counts) -> Result<()> {
        let app = resource.apps.iter().find_map(|id| self.apps.get(id)).map(|app| app.name.clone());
        if app.is_none() && !resource.apps.is_empty() && TenantId::parse(&resource.external_id).is_none() {
            return Ok(()); // the platform's own
        }

        let provider = store::resource::get_provider(&mut *self.api.sql().await?, &resource.provider_id).await?;
        let app = app.unwrap_or_else(|| "no app".to_owned());
        let object = format!("the {} resource {} of {app}", provider.name, resource.id);
        let current = store::resource::get(&mut *self.api.sql().await?, store::parse_uuid(&resource.id)?).await;
        if !resources::is_in_our_server(&provider, &resource) {
            self.contents.left_out.push(format!("{object}, which is not in a server of this cluster"));
        } else if matches!(current, Err(Error::NotFound)) {
            self.contents.left_out.push(format!("{object}, which was deleted during the backup"));
        } else {
            let saved = self.add_database(resource, app, counts).await.map_err(|err| while_saving(&object, err))?;
            self.contents.databases.push(saved);
        }
        Ok(())
    }

    async fn add_database(&self, resource: Resource, app: String, counts: Counts) -> Result<SavedDatabase> {
        let tenant = tenant::client(&self.api, &resource).await?;
        let id = TenantId::parse(&resource.external_id);
        let usage = match tenant.usage().await {
            // It is in the platform's dump anyway, and an update reaches that server last.
            Err(_) if id.is_none() => Default::default(),
            usage => usage.map_err(request_error)?,
        };
        let mut saved = SavedDatabase {
            resource: resource.id,
            external_id: resource.external_id,
            app,
            size_bytes: usage.size_bytes,
            limits: usage.own_limits,
            options: ResourceOptions::default(),
        };

        if let Some((id, member)) = id.zip(saved.member()) {
            let release = flynn_instances::release_of(&mut *self.api.sql().await?, &id.instance.to_string()).await?;
            saved.options = ResourceOptions::of_instance(id.instance, &release);
            let dump = tenant.dump_with_counts(counts == Counts::Taken).await.map_err(request_error)?;
            let dump = streams::from_body(dump.bytes);
            self.add(&member, if member.ends_with(".gz") { streams::compress(dump) } else { dump }).await?;
        }
        Ok(saved)
    }

    async fn add_volume(&mut self, volume: Volume, options: BackupOptions) -> Result<()> {
        let has_data = volume.state == VolumeState::Created && !volume.delete_on_stop;
        let Some(app) = self.apps.get(&volume.app_id).filter(|_| has_data) else { return Ok(()) };
        let object = format!("the volume {} of {} at {}", volume.id, app.name, volume.path);
        let host = hosts::all(&self.api).await?.into_iter().find(|host| host.id == volume.host_id);

        let reason = if options.without_volumes {
            "as requested".to_owned()
        } else if app.meta.get(BACKUP_VOLUMES_META).is_some_and(|value| value == "false") {
            format!("because the app has {BACKUP_VOLUMES_META}=false")
        } else if volume.owner().is_none() {
            "which belongs to no numbered job".to_owned()
        } else if let Some(host) = host {
            let saved = describe(&self.api, app, volume).await?;
            let files = host
                .client
                .export_volume(&saved.id)
                .await
                .map_err(|err| while_saving(&object, hosts::host_error(err)))?;
            let files = streams::compress(streams::from_body(files.bytes));
            self.add(&saved.member(), files).await.map_err(|err| while_saving(&object, err))?;
            self.contents.volumes.push(saved);
            return Ok(());
        } else {
            // The other apps need their backup all the more.
            self.contents.is_incomplete = true;
            format!("because its host {} is down", volume.host_id)
        };
        self.contents.left_out.push(format!("{object}, {reason}"));
        Ok(())
    }

    async fn list_other_omissions(&mut self) -> Result<()> {
        let sql = &mut *self.api.sql().await?;
        let env = flynn_instances::release_of(sql, "blobstore").await?.env;
        let backend = env.get("DEFAULT_BACKEND").or(env.get("BACKEND"));
        if let Some(backend) = backend.filter(|name| !["", "postgres", "volumes"].contains(&name.as_str())) {
            self.contents
                .left_out
                .push(format!("pushed code and images, which the blob store keeps in its backend {backend}"));
        }
        if !store::deleted::list(sql).await?.is_empty() {
            self.contents.left_out.push("the deleted apps and resources that `flynn undelete` lists".to_owned());
        }
        Ok(())
    }
}

fn json(object: &impl serde::Serialize) -> Chunks {
    streams::from_bytes(format!("{:#}\n", serde_json::json!(object)))
}

async fn describe(api: &ApiState, app: &App, volume: Volume) -> Result<SavedVolume> {
    let formations = store::formation::of_app(&mut *api.sql().await?, app.uuid()?).await?;
    let formation = formations.into_iter().find(|formation| formation.release_id == app.release_id);
    let tags = formation.and_then(|mut formation| formation.tags.remove(&volume.job_type)).unwrap_or_default();
    let host_tags = tags.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",");

    let number = volume.number().unwrap_or_default();
    Ok(SavedVolume {
        id: volume.id,
        app_id: volume.app_id,
        job_type: volume.job_type,
        number,
        path: volume.path,
        host_tags,
    })
}
