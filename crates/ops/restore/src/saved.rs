//! Reads a backup through a temporary controller and blob store.

use std::collections::BTreeMap;

use flynn_backup::restore::RestoreRequest;
use flynn_blobstore_client::Blobstore;
use flynn_controller_client::Client;
use flynn_database::saved_dumps;
use flynn_types::backup::SavedVolume;
use flynn_types::controller::{App, Formation, HistoryEntry, Release, ResourceAttachment, Schedule, VolumeMount};
use flynn_types::image::Artifact;
use flynn_types::router::{Route, RoutePolicy};

use crate::archive::SavedArchive;
use crate::error::{Result, ResultExt as _, failure};
use crate::projects::{self, Membership};
use crate::scratch::Server;
use crate::service::Service;
use crate::survey::instance_of;
use crate::{Config, report};

/// The provider whose databases are in the backup.
const POSTGRES: &str = "postgres";
const BLOBSTORE: &str = "blobstore";

/// An app and its controller records.
#[derive(Debug, Default)]
pub(crate) struct SavedApp {
    pub(crate) app: App,
    pub(crate) project: Option<Membership>,
    /// The app had no default route, or its project decides about that. It must not become public by a new one.
    pub(crate) has_only_saved_routes: bool,
    pub(crate) access: flynn_types::access::AppAccess,
    /// Oldest first.
    pub(crate) releases: Vec<Release>,
    /// The releases' artifacts, by id.
    pub(crate) artifacts: BTreeMap<String, Artifact>,
    pub(crate) formations: Vec<Formation>,
    pub(crate) routes: Vec<Route>,
    /// Oldest first.
    pub(crate) attachments: Vec<ResourceAttachment>,
    pub(crate) history: Vec<HistoryEntry>,
    pub(crate) volume_mounts: Vec<VolumeMount>,
    pub(crate) schedules: Vec<Schedule>,
    /// By route id.
    pub(crate) route_policies: BTreeMap<String, RoutePolicy>,
    /// The volumes whose files the backup has.
    pub(crate) volumes: Vec<SavedVolume>,
    /// The ids of the databases whose dumps the backup lacks.
    pub(crate) missing_databases: Vec<String>,
    /// The paths of the volumes that the backup has failed to save.
    pub(crate) missing_volumes: Vec<String>,
}

impl SavedApp {
    pub(crate) fn project_name(&self) -> Option<&str> {
        self.project.as_ref().map(|project| project.name.as_str())
    }

    /// Returns the attachments of the resources in the platform's own server and in database instances.
    pub(crate) fn databases(&self) -> impl Iterator<Item = &ResourceAttachment> {
        self.attachments.iter().filter(|it| it.provider_name == POSTGRES || instance_of(&it.resource).is_some())
    }

    /// Returns the attachment of one of these databases.
    pub(crate) fn role_of(&self, resource_id: &str) -> Option<&ResourceAttachment> {
        self.databases().find(|it| it.resource.id == resource_id)
    }

    pub(crate) fn lacks_data_of(&self, resource_id: &str) -> bool {
        self.missing_databases.iter().any(|id| id == resource_id)
    }
}

/// The old cluster, as its temporary controller and blob store show it.
pub(crate) struct SavedCluster {
    pub(crate) domain: String,
    /// The name of the controller's database.
    pub(crate) database: String,
    /// Sorted by name. Excludes system apps, because each cluster has its own.
    pub(crate) apps: Vec<SavedApp>,
    pub(crate) files: Option<SavedFiles>,
    pub(crate) client: Client,
    /// `None` for the layout of earlier releases.
    pub(crate) archive: Option<SavedArchive>,
    /// The restore is limited to one app, or to the apps of one project.
    pub(crate) is_one_app: bool,
    pub(crate) is_copy: bool,
    _controller: Service,
}

/// The old cluster's blob store.
pub(crate) struct SavedFiles {
    pub(crate) store: Blobstore,
    pub(crate) names: Vec<String>,
    _service: Service,
}

impl SavedCluster {
    /// Finds out which databases and volumes of each app the backup has.
    pub(crate) async fn take_stock(&mut self, server: &Server) -> Result<()> {
        let reading = || "read the contents of the backup".to_owned();
        let dumps = saved_dumps::waiting(&mut server.connect(&self.database).await?).await.with_context(reading)?;

        for app in &mut self.apps {
            for ResourceAttachment { resource, .. } in &app.attachments {
                let is_saved = match &self.archive {
                    _ if instance_of(resource).is_none() => true,
                    Some(archive) => archive.has_database(&resource.id),
                    None => dumps.contains(&resource.external_id),
                };
                app.missing_databases.extend((!is_saved).then(|| resource.id.clone()));
            }

            let Some(archive) = &self.archive else { continue };
            let volumes = archive.contents.volumes.iter();
            app.volumes =
                volumes.filter(|it| it.app_id == app.app.id && !archive.has_lost_volume(&it.id)).cloned().collect();
            for volume in self.client.app_volumes(&app.app.id).await.with_context(reading)? {
                if volume.owner().is_some() && archive.has_lost_volume(&volume.id) {
                    app.missing_volumes.push(volume.path);
                }
            }
        }
        Ok(())
    }

    /// Forgets the other apps, with their files, teams, roles and tokens.
    pub(crate) async fn narrow_to(&mut self, server: &Server, name: &str) -> Result<()> {
        let names = self.apps.iter().map(|saved| &*saved.app.name).collect::<Vec<_>>().join(", ");
        let project = name.strip_prefix(flynn_project_types::RESTORE_PREFIX);
        self.apps
            .retain(|saved| if project.is_some() { saved.project_name() == project } else { saved.app.name == name });
        if self.apps.is_empty() {
            let missing = project.map_or_else(|| format!("app {name}"), |project| format!("project {project}"));
            return Err(failure(format!("the backup has no {missing}: it has {names}")));
        }
        let ids: Vec<_> = self.apps.iter().map(|saved| saved.app.id.clone()).collect();
        self.is_one_app = true;

        // The names of an image's files have ids that its artifact has too.
        let images = self.apps.iter().map(|saved| serde_json::json!(saved.artifacts).to_string()).collect::<String>();
        let is_own = |file: &String| {
            let id = file.rsplit('/').next().and_then(|name| name.split('.').next()).unwrap_or_default();
            ids.iter().any(|app| file.contains(app)) || images.contains(file) || (id.len() >= 32 && images.contains(id))
        };
        self.files.iter_mut().for_each(|files| files.names.retain(is_own));

        let mut sql = server.connect(&self.database).await?;
        for statement in [
            "DELETE FROM grants WHERE (app_id = ANY($1::uuid[])) IS NOT TRUE",
            "DELETE FROM tokens WHERE (app_ids && $1::uuid[]) IS NOT TRUE",
            "DELETE FROM repositories WHERE app_id <> ALL($1::uuid[])",
            "DELETE FROM teams WHERE name NOT IN (SELECT team FROM apps WHERE app_id = ANY($1::uuid[]))",
        ] {
            sqlx::query(statement).bind(&ids).execute(&mut sql).await.with_context(|| format!("single out {name}"))?;
        }
        Ok(())
    }

    /// Restored previews and seeds would be ordinary apps, which nothing ever deletes.
    pub(crate) async fn leave_out_previews(&mut self, server: &Server) -> Result<()> {
        let mut sql = server.connect(&self.database).await?;
        let select = sqlx::query_scalar(
            "SELECT unnest(array_agg(a.app_id::text)) FROM previews p
               LEFT JOIN project_members m ON m.project_id::text = p.progress->>'project_id'
               JOIN apps a ON a.app_id = coalesce(m.id, p.app_id)
             GROUP BY p.id HAVING bool_and(NOT a.is_protected AND a.team = p.team)
             UNION SELECT app_id::text FROM preview_seeds WHERE app_id IS NOT NULL",
        );
        let ids: Vec<String> =
            select.fetch_all(&mut sql).await.with_context(|| "read the previews of the backup".into())?;
        self.apps.retain(|saved| !ids.contains(&saved.app.id));
        Ok(())
    }

    pub(crate) async fn open(config: &Config, server: &Server, order: &RestoreRequest) -> Result<Self> {
        // In any other mode, the controller would purge the backup's deleted resources at their providers.
        let restore_mode = ("RESTORE_MODE".to_owned(), "true".to_owned());
        let environment = server.environment(&order.database).into_iter().chain([restore_mode]);
        let controller = Service::start(&config.program, "controller", "AUTH_KEY", server.dir(), environment).await?;
        let client = Client::new(&controller.url, controller.key.expose());
        let reading = || "read the apps of the backup".to_owned();
        let mut apps = Vec::new();
        let mut files = None;
        for app in client.apps().await.with_context(reading)? {
            if app.name == BLOBSTORE && app.is_system() {
                files = open_files(config, server, &client, &app).await?;
            }
            if !app.is_system() {
                let name = app.name.clone();
                apps.push(read(&client, app).await.with_context(|| format!("read app {name} of the backup"))?);
            }
        }

        // For a stored backup, the client has named the cluster's present domain.
        let controller_env = client.current_release("controller").await.with_context(reading)?.env;
        let domain = controller_env.get("DEFAULT_ROUTE_DOMAIN").unwrap_or(&order.domain).clone();

        let mut memberships = projects::read(&client).await.with_context(reading)?;
        for saved in &mut apps {
            saved.project = memberships.remove(&saved.app.id);
            let default_domain = format!("{}.{domain}", saved.app.name);
            let has_default_route = domain.is_empty() || saved.routes.iter().any(|it| it.domain == default_domain);
            saved.has_only_saved_routes = saved.project.is_some() || !has_default_route;
        }
        apps.sort_by(|one, other| one.app.name.cmp(&other.app.name));
        Ok(Self {
            domain,
            database: order.database.clone(),
            apps,
            files,
            client,
            archive: None,
            is_one_app: false,
            is_copy: false,
            _controller: controller,
        })
    }
}

async fn read(client: &Client, app: App) -> Result<SavedApp, flynn_http::ClientError> {
    let mut saved = SavedApp { routes: client.app_routes(&app.id).await?, ..SavedApp::default() };
    saved.releases = client.releases(&app.id).await?;
    saved.releases.reverse();
    for release in &saved.releases {
        saved.formations.extend(client.counts(&app.id, &release.id).await?);
        for id in &release.artifact_ids {
            if !saved.artifacts.contains_key(id) {
                saved.artifacts.extend(client.artifact(id).await?.map(|artifact| (id.clone(), artifact)));
            }
        }
    }
    saved.attachments = client.attachments(&app.id).await?.unwrap_or_default();
    saved.history = client.history(&app.id).await?.unwrap_or_default();
    saved.volume_mounts = client.volume_mounts(&app.id).await?;
    saved.schedules = client.schedules(&app.id).await?;
    saved.route_policies = client.app_route_policies(&app.id).await?;
    saved.access = client.app_access(&app.id).await?;
    saved.app = app;
    Ok(saved)
}

/// Whether an environment variable configures the blob store's process instead of its backends.
fn is_process_setting(name: &str) -> bool {
    name.starts_with("PG") || ["FLYNN_POSTGRES", "DISCOVERD", "PORT", "EXTERNAL_IP", "LISTEN_IP"].contains(&name)
}

async fn open_files(config: &Config, server: &Server, client: &Client, app: &App) -> Result<Option<SavedFiles>> {
    let reading = || "read the blob store of the backup".to_owned();
    let release = client.app_release(&app.id).await.with_context(reading)?.unwrap_or_default();
    let Some(database) = release.env.get("PGDATABASE") else { return Ok(None) };
    let mut sql = server.connect(database).await?;
    // The blob store would delete these unnamed contents, but those in a bucket belong to the old cluster, which may
    // have named them since. Older schemas have no such rows.
    let _ = sqlx::query("DELETE FROM files WHERE deleted_at IS NOT NULL").execute(&mut sql).await;
    let backends =
        release.env.iter().filter(|(name, _)| !is_process_setting(name)).map(|(k, v)| (k.clone(), v.clone()));
    let start = async |backends: Vec<(String, String)>| {
        // It would also move contents to the backend that the old cluster uses now.
        let no_migration = [("AUTO_MIGRATE".to_owned(), "false".to_owned())];
        let environment = backends.into_iter().chain(server.environment(database)).chain(no_migration);
        Service::start(&config.program, BLOBSTORE, "BLOBSTORE_KEY", server.dir(), environment).await
    };
    let service = match start(backends.collect()).await {
        Ok(service) => service,
        Err(err) => {
            report(&format!("Files outside of the backup cannot be read: {}", flynn_types::error::with_causes(&err)));
            start(Vec::new()).await?
        }
    };
    // The schema is up to date by now.
    let names = sqlx::query_scalar("SELECT name FROM files WHERE deleted_at IS NULL ORDER BY name");
    let names = names.fetch_all(&mut sql).await.with_context(reading)?;
    Ok(Some(SavedFiles { store: Blobstore::new(&service.url, Some(service.key.expose())), names, _service: service }))
}
