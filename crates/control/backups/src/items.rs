//! Lists the databases and volumes that a backup has to save, and reads their data.

use std::collections::BTreeMap;

use flynn_backup::complete::ListedItem;
use flynn_backup::restore::LOADING_VARIABLE;
use flynn_backup_plan::copies::Precision;
use flynn_core::{ApiState, hosts, resources};
use flynn_destination::copies::ItemData;
use flynn_destination::streams;
use flynn_instances::{request_error, tenant};
use flynn_store as store;
use flynn_store::{HasUuid as _, Result};
use flynn_types::backup::{BACKUP_VOLUMES_META, Contents, ItemKind, SavedDatabase, SavedVolume};
use flynn_types::controller::{App, Resource, Volume, VolumeState};
use flynn_types::engine::{Engine, ResourceOptions, TenantId};

use crate::failure::failure;
use crate::omissions;

/// An RDB file of version 9 without keys. The eight zeros say that it has no checksum.
const EMPTY_REDIS_DUMP: &[u8] = b"REDIS0009\xff\0\0\0\0\0\0\0\0";

pub(crate) struct Item {
    pub(crate) listed: ListedItem,
    /// Its data may be from before or from after an interrupted restore.
    pub(crate) is_half_restored: bool,
    source: Source,
}

enum Source {
    Database(Box<Resource>),
    Volume(Box<(Volume, App)>),
}

#[derive(Default)]
pub(crate) struct Listing {
    /// The databases of one server come together, and volumes come last.
    pub(crate) items: Vec<Item>,
    /// These databases are in the platform's own server, so they are part of its dump.
    pub(crate) in_platform: Vec<Resource>,
    /// Each names an object and the reason.
    pub(crate) left_out: Vec<String>,
    /// By id, without the system apps.
    apps: BTreeMap<String, App>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum VolumeFormat {
    /// For `flynn cluster backup`, whose file the previous release must be able to restore.
    CompressedStream,
    /// An older host sends its stream instead.
    CompressedTar,
    /// For restic.
    PlainTar,
}

impl Listing {
    pub(crate) async fn read(api: &ApiState) -> Result<Self> {
        let sql = &mut *api.sql().await?;
        let mut listing = Self::default();
        for owned in store::access::list(sql, None).await? {
            if !owned.app.is_system() {
                listing.apps.insert(owned.app.id.clone(), owned.app);
            }
        }

        let providers = store::resource::providers(sql).await?;
        let mut resources = store::resource::list(sql).await?;
        resources.sort_by(|one, other| one.external_id.cmp(&other.external_id));
        let lost = store::instance::lost_resources(sql).await?;
        for resource in resources {
            if lost.contains(&resource.id) {
                let app = listing.app_of(&resource);
                listing.left_out.push(format!("the resource {} of {app}, which was lost with its server", resource.id));
                continue;
            }
            let Some(provider) = providers.iter().find(|it| it.id == resource.provider_id) else { continue };
            let is_ours = resources::is_in_our_server(provider, &resource);
            listing.add_resource(resource, &provider.name, is_ours);
        }

        for volume in store::volume::list(sql).await? {
            listing.add_volume(volume);
        }
        Ok(listing)
    }

    /// Returns the name of one of the resource's apps.
    pub(crate) fn app_of(&self, resource: &Resource) -> &str {
        resource.apps.iter().find_map(|id| self.apps.get(id)).map_or("no app", |app| &app.name)
    }

    fn add_resource(&mut self, resource: Resource, provider: &str, is_ours: bool) {
        let apps: Vec<&App> = resource.apps.iter().filter_map(|id| self.apps.get(id)).collect();
        let is_tenant = TenantId::parse(&resource.external_id).is_some();
        if apps.is_empty() && !resource.apps.is_empty() && !is_tenant {
            return; // the platform's own
        }

        if resource.env.contains_key(LOADING_VARIABLE) {
            return; // a restore is filling it, and no app has it yet
        }

        let description = format!("the {provider} resource {} of {}", resource.id, self.app_of(&resource));
        if !is_ours {
            self.left_out.push(format!("{description}, which is not in a server of this cluster"));
        } else if is_tenant {
            let names = apps.iter().map(|app| app.name.clone()).collect();
            self.items.push(Item {
                listed: ListedItem { id: resource.id.clone(), kind: ItemKind::Database, description, apps: names },
                is_half_restored: apps.iter().all(|app| app.is_half_restored()) && !apps.is_empty(),
                source: Source::Database(Box::new(resource)),
            });
        } else {
            self.in_platform.push(resource);
        }
    }

    fn add_volume(&mut self, volume: Volume) {
        let has_data = volume.state == VolumeState::Created && !volume.delete_on_stop;
        let Some(app) = self.apps.get(&volume.app_id).filter(|_| has_data) else { return };

        let description = format!("the volume {} of {} at {}", volume.id, app.name, volume.path);
        if app.meta.get(BACKUP_VOLUMES_META).is_some_and(|value| value == "false") {
            self.left_out.push(format!("{description}, because the app has {BACKUP_VOLUMES_META}=false"));
        } else if volume.owner().is_none() {
            self.left_out.push(format!("{description}, which belongs to no numbered job"));
        } else {
            let apps = vec![app.name.clone()];
            self.items.push(Item {
                listed: ListedItem { id: volume.id.clone(), kind: ItemKind::Volume, description, apps },
                is_half_restored: app.is_half_restored(),
                source: Source::Volume(Box::new((volume, app.clone()))),
            });
        }
    }
}

impl AsRef<ListedItem> for Item {
    fn as_ref(&self) -> &ListedItem {
        &self.listed
    }
}

impl Item {
    /// Returns the id of the item's host if the item is a volume, and its host is down.
    pub(crate) async fn absent_host(&self, api: &ApiState) -> Result<Option<&str>> {
        let Source::Volume(source) = &self.source else { return Ok(None) };
        let host_id = &source.0.host_id;
        Ok(hosts::all(api).await?.iter().all(|host| host.id != *host_id).then_some(host_id))
    }

    pub(crate) fn app_of_volume(&self) -> Option<&App> {
        let Source::Volume(source) = &self.source else { return None };
        Some(&source.1)
    }

    /// Returns the room that a volume takes. Returns `None` if its host is down, or too old to write a tar file.
    pub(crate) async fn files_bytes(&self, api: &ApiState) -> Option<u64> {
        let Source::Volume(source) = &self.source else { return None };
        let host = hosts::find(api, &source.0.host_id).await.ok()?;
        host.client.volume_used_bytes(&source.0.id).await.ok()
    }

    pub(crate) async fn read(&self, api: &ApiState, precision: Precision, format: VolumeFormat) -> Result<ItemData> {
        if let Some(host) = self.absent_host(api).await? {
            return Err(failure(format!("its host {host} is down")));
        }
        match &self.source {
            Source::Database(resource) => {
                let app = self.listed.apps.first().map_or("no app", String::as_str);
                read_database(api, resource, app, precision).await
            }
            Source::Volume(source) => read_volume(api, &source.0, &source.1, precision, format).await,
        }
    }
}

/// Describes a database with its present size and limits.
pub(crate) async fn describe_database(api: &ApiState, resource: &Resource, app: &str) -> Result<SavedDatabase> {
    let mut saved = SavedDatabase {
        resource: resource.id.clone(),
        external_id: resource.external_id.clone(),
        app: app.to_owned(),
        ..SavedDatabase::default()
    };
    let id = TenantId::parse(&resource.external_id);
    if let Some(id) = &id {
        let release = flynn_instances::release_of(&mut *api.sql().await?, &id.instance.to_string()).await?;
        saved.options = ResourceOptions::of_instance(id.instance, &release);
    }
    if saved.options.cache {
        return Ok(saved);
    }

    match tenant::reader(api, resource).await?.usage().await {
        Ok(usage) => (saved.size_bytes, saved.limits) = (usage.size_bytes, usage.own_limits),
        // It is in the platform's dump anyway, and an update reaches that server last.
        Err(_) if id.is_none() => {}
        Err(err) => return Err(request_error(err)),
    }
    Ok(saved)
}

pub(crate) fn engine_of(saved: &SavedDatabase) -> Result<&'static Engine> {
    let id = TenantId::parse(&saved.external_id).ok_or_else(|| failure("its engine is unknown"))?;
    Ok(id.instance.engine)
}

async fn read_database(api: &ApiState, resource: &Resource, app: &str, precision: Precision) -> Result<ItemData> {
    let saved = describe_database(api, resource, app).await?;

    // A cache loses its keys at every restart, and is usually full, so only its settings are worth saving.
    let mut data = streams::from_bytes(EMPTY_REDIS_DUMP);
    let mut left_out = Vec::new();
    if !saved.options.cache {
        let dump = tenant::reader(api, resource).await?.dump_with_counts(precision == Precision::Exact).await;
        let dump = streams::from_body(dump.map_err(request_error)?.bytes);
        (left_out, data) = omissions::read(engine_of(&saved)?.provider, dump).await?;
    }
    if !engine_of(&saved)?.is_dump_compressed {
        data = streams::compress(data);
    }
    Ok(ItemData { contents: Contents { databases: vec![saved], left_out, ..Contents::default() }, data })
}

async fn read_volume(
    api: &ApiState,
    volume: &Volume,
    app: &App,
    precision: Precision,
    format: VolumeFormat,
) -> Result<ItemData> {
    let formations = store::formation::of_app(&mut *api.sql().await?, app.uuid()?).await?;
    let formation = formations.into_iter().find(|formation| formation.release_id == app.release_id);
    let tags = formation.and_then(|mut formation| formation.tags.remove(&volume.job_type)).unwrap_or_default();
    let saved = SavedVolume {
        id: volume.id.clone(),
        app_id: volume.app_id.clone(),
        job_type: volume.job_type.clone(),
        number: volume.number().unwrap_or_default(),
        path: volume.path.clone(),
        host_tags: tags.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(","),
    };

    let host = hosts::find(api, &volume.host_id).await?.client;
    let files = match (format, precision) {
        (VolumeFormat::CompressedStream, Precision::Exact) => host.export_volume_exactly(&volume.id).await,
        (VolumeFormat::CompressedStream, Precision::BestEffort) => host.export_volume(&volume.id).await,
        _ => host.export_volume_as_tar(&volume.id, precision == Precision::Exact).await,
    };

    let mut data = streams::from_body(files.map_err(hosts::host_error)?.bytes);
    if format != VolumeFormat::PlainTar {
        data = streams::compress(data);
    }
    Ok(ItemData { contents: Contents { volumes: vec![saved], ..Contents::default() }, data })
}
