//! Restores one app into the running cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use flynn_backup::runner;
use flynn_blobstore_client::{Blobstore, DISCOVERED};
use flynn_http::ClientError;
use flynn_types::access::AppAccessChange;
use flynn_types::controller::{App, Formation, JobState, Release, Resource, release_meta};
use flynn_types::error::ErrorCode;
use flynn_types::id::{AppId, ArtifactId, ReleaseId};
use flynn_types::image::Artifact;
use flynn_types::router::{Route, RouteKind};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use crate::app_data;
use crate::database::Databases;
use crate::error::{Error, Result, ResultExt as _, failure};
use crate::saved::{SavedApp, SavedCluster};
use crate::scratch::Server;
use crate::tenants::Tenants;
use crate::{Cluster, UNFINISHED, files, report, routes};

const MAX_CONCURRENT_COPIES: usize = 4;
/// How long a replaced app's jobs may take to exit before its database is switched anyway.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The provider of app databases.
const POSTGRES: &str = "postgres";

pub(crate) struct Restore<'a> {
    saved: &'a SavedCluster,
    databases: Databases<'a>,
    tenants: Tenants<'a>,
    cluster: &'a Cluster,
    store: Blobstore,
    /// Files that could not be copied.
    missing: Mutex<BTreeSet<String>>,
}

impl<'a> Restore<'a> {
    pub(crate) fn new(saved: &'a SavedCluster, server: &'a Server, cluster: &'a Cluster) -> Result<Self> {
        let key = ["controller", "blobstore"].iter().find_map(|app| cluster.env.get(*app)?.get("BLOBSTORE_KEY"));
        Ok(Self {
            saved,
            databases: Databases::new(server, &cluster.env)?,
            tenants: Tenants { saved, server, cluster: &cluster.client, restored: Default::default() },
            cluster,
            store: Blobstore::new(DISCOVERED, key.map(String::as_str)),
            missing: Mutex::default(),
        })
    }

    /// Copies the files that belong to no app, such as image layers. They are content-addressed, so they cannot
    /// conflict.
    pub(crate) async fn copy_shared_files(&self) {
        let Some(saved) = &self.saved.files else { return };
        let is_apps = |name: &str| self.saved.apps.iter().any(|app| name.contains(&app.app.id));
        let shared = saved.names.iter().filter(|name| !is_apps(name));
        let copies = stream::iter(shared).map(|name| async move {
            if let Err(err) = files::copy(&saved.store, name, &self.store, name).await {
                report(&format!("Warning: {}", flynn_types::error::with_causes(&err)));
                self.missing.lock().insert(name.clone());
            }
        });
        copies.buffer_unordered(MAX_CONCURRENT_COPIES).collect::<()>().await;
    }

    /// Restores an app and returns a short summary.
    pub(crate) async fn app(&self, saved: &SavedApp) -> Result<String> {
        let client = &self.cluster.client;
        let name = &saved.app.name;
        self.tenants.check(saved).await?;
        let current = client.app(name).await.with_context(|| format!("look for app {name}"))?;
        let is_new = current.is_none();
        let app = match current {
            Some(app) => app,
            None => self.create(saved).await?,
        };

        // The controller would refuse to stop the app, but only after the restore has marked it as partly replaced.
        let operations = client.operations(&app.id).await.with_context(|| format!("list the operations of {name}"))?;
        if let Some(operation) = operations.iter().flatten().find(|operation| !operation.state.has_ended()) {
            let description = &operation.description;
            return Err(failure(format!("it has an unfinished operation ({description}): see `flynn operation`")));
        }

        let releases = self.releases(saved, &app).await?;
        let mut loaded = Vec::new();
        let shared = self.shared_with_others(saved, &app).await?;
        for resource in saved.databases().filter(|resource| !shared.contains(&resource.id)) {
            loaded.push(self.databases.load(resource, saved.original(resource)).await?);
        }

        // From here on, a failure leaves the app partly replaced.
        let unfinished = |err: Error| match is_new {
            true => err,
            false => failure(format!(
                "only a part of it was replaced: restore it again. {}",
                flynn_types::error::with_causes(&err)
            )),
        };
        let switched = async {
            let meta = app.meta.iter().map(|(key, value)| (key.clone(), value.clone()));
            let meta = meta.chain([(UNFINISHED.to_owned(), "true".to_owned())]).collect();
            client.set_app_meta(&app.id, &meta).await.with_context(|| format!("mark app {name}"))?;
            if !is_new {
                self.stop(&app).await?;
            }
            for loaded in &loaded {
                self.databases.switch(loaded).await?;
            }
            for resource in saved.databases() {
                self.record(saved, POSTGRES, resource, &app).await?;
            }
            for (id, resource) in saved.tenants() {
                self.record(saved, id.instance.engine.provider, resource, &app).await?;
                if !shared.contains(&resource.id) {
                    self.tenants.restore(&id, resource, saved.original(resource)).await?;
                }
            }
            self.copy_app_files(&AppId::new(&saved.app.id), &AppId::new(&app.id)).await?;
            app_data::volume_mounts(client, saved, &app.id)
                .await
                .with_context(|| format!("add the volumes of {name}"))?;
            // Routes come first, so that no job is reachable without the password of its route.
            self.routes(saved, &app).await?;
            self.start(saved, &app, &releases).await?;
            app_data::schedules(client, saved, &app.id)
                .await
                .with_context(|| format!("add the schedules of {name}"))?;
            if is_new {
                app_data::history(client, saved, &app.id, &releases)
                    .await
                    .with_context(|| format!("number the releases of {name}"))?;
            }
            // The backup may have been made in the middle of another restore.
            let meta: BTreeMap<_, _> = saved.app.meta.iter().filter(|(key, _)| *key != UNFINISHED).collect();
            let settings = json!({
                "meta": meta, "strategy": saved.app.strategy, "deploy_timeout": saved.app.deploy_timeout,
            });
            client.update_app(&app.id, &settings).await.with_context(|| format!("set up app {name}")).map(drop)
        };
        switched.await.map_err(unfinished)?;
        for loaded in &loaded {
            self.databases.drop_replaced(loaded).await?;
        }
        let others = saved.resources.iter().filter(|(provider, resource)| {
            provider != POSTGRES && saved.tenants().all(|(_, tenant)| tenant != resource)
        });
        let others: Vec<_> = others.map(|(provider, _)| format!(", without its data of {provider}")).collect();
        Ok(format!("{}{}", if is_new { "restored" } else { "replaced" }, others.concat()))
    }

    /// Returns the resources whose data stays as it is, because the restore of one app leaves the other apps alone.
    async fn shared_with_others(&self, saved: &SavedApp, app: &App) -> Result<Vec<String>> {
        let mut shared = Vec::new();
        if self.saved.is_one_app {
            for live in self.cluster.client.all_resources().await.with_context(|| "list the resources".into())? {
                if saved.resources.iter().any(|(_, it)| it.id == live.id) && live.apps.iter().any(|id| *id != app.id) {
                    report(&format!(
                        "{}: other apps use the resource {}, so its data stays as it is",
                        app.name, live.id
                    ));
                    shared.push(live.id);
                }
            }
        }
        Ok(shared)
    }

    /// Creates the app with its old id if possible. A deleted app still occupies its id.
    async fn create(&self, SavedApp { app: saved, access, .. }: &SavedApp) -> Result<App> {
        let client = &self.cluster.client;
        let mut meta = saved.meta.clone();
        meta.insert(UNFINISHED.to_owned(), "true".to_owned());
        let mut new = App { release_id: String::new(), meta, created_at: None, updated_at: None, ..saved.clone() };
        let creating = || format!("create app {}", saved.name);
        let created = match client.create_app_in_team(&new, Some(&access.team)).await {
            Err(err) if has_code(&err, ErrorCode::ObjectExists) => {
                new.id = String::new();
                client.create_app_in_team(&new, Some(&access.team)).await.with_context(creating)
            }
            created => created.with_context(creating),
        }?;

        if access.is_protected {
            let change = AppAccessChange { team: None, is_protected: Some(true) };
            client.change_app_access(&created.id, &change).await.with_context(creating)?;
        }
        Ok(created)
    }

    /// Creates the missing releases. Returns a map from the backup's release ids to the cluster's.
    async fn releases(&self, saved: &SavedApp, app: &App) -> Result<BTreeMap<ReleaseId, ReleaseId>> {
        let client = &self.cluster.client;
        let mut ids = BTreeMap::new();
        let mut artifacts = BTreeMap::new();
        for release in &saved.releases {
            let creating = || format!("make release {} of app {}", release.id, app.name);
            let existing = client.release(&release.id).await.with_context(creating)?;
            if existing.is_some_and(|existing| existing.app_id == app.id) {
                ids.insert(ReleaseId::new(&release.id), ReleaseId::new(&release.id));
                continue;
            }
            let created = match self.artifacts(saved, release, &mut artifacts).await {
                Ok(artifact_ids) => {
                    let app_id = app.id.clone();
                    let mut new = Release { app_id, artifact_ids, created_at: None, ..release.clone() };
                    new.artifact_id.clear();
                    match client.restore_release(&new).await {
                        Err(err) if has_code(&err, ErrorCode::ObjectExists) => {
                            new.id = String::new();
                            client.restore_release(&new).await.with_context(creating)
                        }
                        created => created.with_context(creating),
                    }
                }
                Err(err) => Err(err),
            };
            match created {
                Ok(created) => drop(ids.insert(ReleaseId::new(&release.id), ReleaseId::new(created.id))),
                Err(err) if release.id == saved.app.release_id => return Err(err),
                // Older releases are only needed for rollbacks.
                Err(err) => report(&format!("{}: {}", app.name, flynn_types::error::with_causes(&err))),
            }
        }
        Ok(ids)
    }

    /// Ids of a release's images in this cluster.
    async fn artifacts(
        &self,
        saved: &SavedApp,
        release: &Release,
        restored: &mut BTreeMap<ArtifactId, ArtifactId>,
    ) -> Result<Vec<String>> {
        let by_git = release.meta.get(release_meta::GIT).is_some_and(|value| value == "true");
        let mut ids = Vec::new();
        for (at, id) in release.artifact_ids.iter().enumerate() {
            if by_git && at == 0 {
                let stack = release.meta.get(runner::STACK).map_or("", String::as_str);
                let runner = self.cluster.env.get(runner::RECEIVER).and_then(|env| runner::choose(env, stack));
                let (runner, _) = runner.ok_or_else(|| failure("the cluster has no image that runs pushed code"))?;
                ids.push(runner.to_owned());
                continue;
            }
            if let Some(id) = restored.get(id.as_str()) {
                ids.push(id.to_string());
                continue;
            }
            let artifact = saved.artifacts.get(id).ok_or_else(|| failure(format!("the backup lacks image {id}")))?;
            self.check_available(artifact)?;
            let new = Artifact { id: String::new(), created_at: None, ..artifact.clone() };
            let created =
                self.cluster.client.create_artifact(&new).await.with_context(|| format!("make image {id}"))?.id;
            restored.insert(ArtifactId::new(id), ArtifactId::new(&created));
            ids.push(created);
        }
        Ok(ids)
    }

    /// Fails if a layer of the image is a file that could not be copied.
    fn check_available(&self, artifact: &Artifact) -> Result<()> {
        let missing = self.missing.lock();
        let rootfs = artifact.manifest.iter().flat_map(|manifest| &manifest.rootfs);
        for layer in rootfs.flat_map(|rootfs| &rootfs.layers) {
            let url = artifact.layer_url_template.replace("{id}", &layer.id);
            if let Some(name) = missing.iter().find(|name| url.ends_with(name.as_str())) {
                return Err(failure(format!("its file {name} could not be copied")));
            }
        }
        Ok(())
    }

    /// Stops all jobs of an app that is being replaced.
    async fn stop(&self, app: &App) -> Result<()> {
        let client = &self.cluster.client;
        let stopping = || format!("stop app {}", app.name);
        for deployment in client.deployments(&app.id).await.with_context(stopping)? {
            if deployment.finished_at.is_none() {
                // It may have just finished.
                let _ = client.cancel_deployment(&deployment.id).await;
            }
        }
        for release in client.releases(&app.id).await.with_context(stopping)? {
            client.delete_formation(&app.id, &release.id).await.with_context(stopping)?;
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        let runs = |state| matches!(state, Some(JobState::Starting | JobState::Up | JobState::Stopping));
        while client.jobs(&app.id).await.with_context(stopping)?.iter().any(|job| runs(job.state)) {
            if Instant::now() > deadline {
                break; // switching the database disconnects the remaining jobs
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn record(&self, saved: &SavedApp, provider: &str, resource: &Resource, app: &App) -> Result<()> {
        let client = &self.cluster.client;
        let recording = || format!("record the database of app {}", app.name);
        let provider = client.provider(provider).await.with_context(recording)?;
        let provider = provider.ok_or_else(|| failure("the cluster has no provider of such databases"))?;
        let new = Resource { provider_id: provider.id, apps: Vec::new(), created_at: None, ..resource.clone() };
        client.put_resource(&new).await.with_context(recording)?;

        let role = saved.attachments.iter().find(|it| it.resource.id == resource.id).cloned().unwrap_or_default();
        let attached = client.attachments(&app.id).await.with_context(recording)?.unwrap_or_default();
        // Since the backup, another resource may have got this name. It keeps its data under a generated name.
        if let Some(other) =
            attached.iter().find(|it| !role.name.is_empty() && it.name == role.name && it.resource.id != new.id)
        {
            let name = format!("REPLACED_{:.8}", other.resource.id);
            client.attach_resource(&app.id, &other.resource, &name, false).await.with_context(recording)?;
        }
        client.attach_resource(&app.id, &new, &role.name, role.is_main).await.with_context(recording)
    }

    /// Copies an app's repository and caches. The repository's manifest refers to the other files, so it comes last.
    async fn copy_app_files(&self, old_id: &AppId, id: &AppId) -> Result<()> {
        let Some(saved) = &self.saved.files else { return Ok(()) };
        let mut names: Vec<_> = saved.names.iter().filter(|name| name.contains(old_id.as_str())).collect();
        names.sort_by_key(|name| name.ends_with("manifest.json"));
        for name in names {
            files::copy(&saved.store, name, &self.store, &name.replace(old_id.as_str(), id.as_str())).await?;
        }
        Ok(())
    }

    /// Restores the app's current release, its volumes and its formations.
    async fn start(&self, saved: &SavedApp, app: &App, releases: &BTreeMap<ReleaseId, ReleaseId>) -> Result<()> {
        let client = &self.cluster.client;
        let starting = || format!("start app {}", app.name);
        if let Some(release) = releases.get(saved.app.release_id.as_str()) {
            client.set_app_release(&app.id, release.as_str()).await.with_context(starting)?;
        }
        app_data::volumes(client, self.saved, saved, &app.id).await?;
        for formation in &saved.formations {
            let Some(release) = releases.get(formation.release_id.as_str()) else { continue };
            let app_id = app.id.clone();
            let release_id = release.to_string();
            let new = Formation { app_id, release_id, created_at: None, updated_at: None, ..formation.clone() };
            client.put_formation(&new).await.with_context(starting)?;
        }
        Ok(())
    }

    /// Restores the routes and keeps those added since the backup.
    async fn routes(&self, saved: &SavedApp, app: &App) -> Result<()> {
        let client = &self.cluster.client;
        let current =
            client.app_routes(&app.id).await.with_context(|| format!("list the routes of app {}", app.name))?;
        for route in routes::desired(&saved.routes, &self.saved.domain, &self.cluster.domain) {
            let address = match route.kind {
                RouteKind::Http => format!("{}{}", route.domain, route.path.trim_end_matches('/')),
                RouteKind::Tcp => format!("port {}", route.port),
            };
            let policy = saved.route_policies.get(&route.id);
            let route = Route { id: String::new(), ..route };
            let set = match current.iter().find(|existing| routes::matches_same_requests(existing, &route)) {
                Some(existing) => {
                    let kind = if route.kind == RouteKind::Http { "http" } else { "tcp" };
                    if let Some(policy) = policy {
                        client
                            .set_route_policy(&app.id, &existing.id, policy)
                            .await
                            .with_context(|| format!("protect {address}"))?;
                    }
                    client.update_route(&app.id, kind, &existing.id, &route).await.map(drop)
                }
                None => client.create_route_with_policy(&app.id, &route, policy).await.map(drop),
            };
            match set {
                Err(err) if has_code(&err, ErrorCode::Conflict) || has_code(&err, ErrorCode::Validation) => {
                    report(&format!("{}: {address} does not lead to it: {err}", app.name));
                }
                set => set.with_context(|| format!("make the route {address}"))?,
            }
        }
        Ok(())
    }
}

fn has_code(err: &ClientError, code: ErrorCode) -> bool {
    matches!(err, ClientError::Status { error, .. } if error.code == code)
}
