//! One app, from its backup to its place in the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use flynn_archive::runner;
use flynn_blobstore_client::{Blobstore, DISCOVERED};
use flynn_http::ClientError;
use flynn_types::controller::{App, Formation, JobState, Release, Resource, release_meta};
use flynn_types::error::ErrorCode;
use flynn_types::image::Artifact;
use flynn_types::router::RouteKind;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use crate::database::Databases;
use crate::error::{Doing as _, Error, Result, wrong};
use crate::saved::{Saved, SavedApp};
use crate::scratch::Server;
use crate::{Cluster, UNFINISHED, files, routes, say};

const FILES_AT_ONCE: usize = 4;
/// How long jobs of a replaced app may take to end, before its database is taken from them.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The provider that an app's databases are recorded at.
const POSTGRES: &str = "postgres";

pub(crate) struct Restore<'a> {
    saved: &'a Saved,
    databases: Databases<'a>,
    cluster: &'a Cluster,
    store: Blobstore,
    /// Files that could not be copied.
    missing: Mutex<BTreeSet<String>>,
}

impl<'a> Restore<'a> {
    pub(crate) fn new(saved: &'a Saved, server: &'a Server, cluster: &'a Cluster) -> Result<Self> {
        let key = ["controller", "blobstore"].iter().find_map(|app| cluster.env.get(*app)?.get("BLOBSTORE_KEY"));
        Ok(Self {
            saved,
            databases: Databases::new(server, &cluster.env)?,
            cluster,
            store: Blobstore::new(DISCOVERED, key.map(String::as_str)),
            missing: Mutex::default(),
        })
    }

    /// Copies the files that are no app's own: layers of images. Their names say what is in them, so they are in nobody's way.
    pub(crate) async fn shared_files(&self) {
        let Some(saved) = &self.saved.files else { return };
        let is_apps = |name: &str| self.saved.apps.iter().any(|app| name.contains(&app.app.id));
        let shared = saved.names.iter().filter(|name| !is_apps(name));
        let copies = stream::iter(shared).map(|name| async move {
            if let Err(err) = files::copy(&saved.store, name, &self.store, name).await {
                say(&format!("Warning: {}", flynn_types::error::with_causes(&err)));
                self.missing.lock().insert(name.clone());
            }
        });
        copies.buffer_unordered(FILES_AT_ONCE).collect::<()>().await;
    }

    /// Returns what became of it, in a few words.
    pub(crate) async fn app(&self, saved: &SavedApp) -> Result<String> {
        let client = &self.cluster.client;
        let name = &saved.app.name;
        let here = client.app(name).await.doing(|| format!("look for app {name}"))?;
        let is_new = here.is_none();
        let app = match here {
            Some(app) => app,
            None => self.create(&saved.app).await?,
        };
        let releases = self.releases(saved, &app).await?;
        let mut loaded = Vec::new();
        for resource in saved.databases() {
            loaded.push(self.databases.load(resource).await?);
        }

        // From here on the app is neither the old one nor the new one.
        let unfinished = |err: Error| match is_new {
            true => err,
            false => wrong(format!(
                "only a part of it was replaced: restore it again. {}",
                flynn_types::error::with_causes(&err)
            )),
        };
        let switched = async {
            let meta = app.meta.iter().map(|(key, value)| (key.clone(), value.clone()));
            let meta = meta.chain([(UNFINISHED.to_owned(), "true".to_owned())]).collect();
            client.set_app_meta(&app.id, &meta).await.doing(|| format!("mark app {name}"))?;
            if !is_new {
                self.stop(&app).await?;
            }
            for loaded in &loaded {
                self.databases.switch(loaded).await?;
            }
            for resource in saved.databases() {
                self.record(resource, &app).await?;
            }
            self.own_files(&saved.app.id, &app.id).await?;
            self.start(saved, &app, &releases).await?;
            self.routes(saved, &app).await?;
            // The backup may have been made in the middle of another restore.
            let meta: BTreeMap<_, _> = saved.app.meta.iter().filter(|(key, _)| *key != UNFINISHED).collect();
            let settings = json!({
                "meta": meta, "strategy": saved.app.strategy, "deploy_timeout": saved.app.deploy_timeout,
            });
            client.update_app(&app.id, &settings).await.doing(|| format!("set up app {name}")).map(drop)
        };
        switched.await.map_err(unfinished)?;
        for loaded in &loaded {
            self.databases.forget(loaded).await?;
        }
        let others = saved.resources.iter().filter(|(provider, _)| provider != POSTGRES);
        let others: Vec<_> = others.map(|(provider, _)| format!(", without its data of {provider}")).collect();
        Ok(format!("{}{}", if is_new { "restored" } else { "replaced" }, others.concat()))
    }

    /// With its old id if that is free, as one that was deleted keeps it.
    async fn create(&self, saved: &App) -> Result<App> {
        let mut meta = saved.meta.clone();
        meta.insert(UNFINISHED.to_owned(), "true".to_owned());
        let mut new = App { release_id: String::new(), meta, created_at: None, updated_at: None, ..saved.clone() };
        let creating = || format!("create app {}", saved.name);
        match self.cluster.client.create_app(&new).await {
            Err(err) if is(&err, ErrorCode::ObjectExists) => {
                new.id = String::new();
                self.cluster.client.create_app(&new).await.doing(creating)
            }
            created => created.doing(creating),
        }
    }

    /// Makes the releases that the cluster does not have; returns their ids here by those in the backup.
    async fn releases(&self, saved: &SavedApp, app: &App) -> Result<BTreeMap<String, String>> {
        let (client, mut ids, mut artifacts) = (&self.cluster.client, BTreeMap::new(), BTreeMap::new());
        for release in &saved.releases {
            let making = || format!("make release {} of app {}", release.id, app.name);
            let known = client.release(&release.id).await.doing(making)?;
            if known.is_some_and(|known| known.app_id == app.id) {
                ids.insert(release.id.clone(), release.id.clone());
                continue;
            }
            let made = match self.artifacts(saved, release, &mut artifacts).await {
                Ok(artifact_ids) => {
                    let app_id = app.id.clone();
                    let mut new = Release { app_id, artifact_ids, created_at: None, ..release.clone() };
                    new.artifact_id.clear();
                    match client.create_release(&new).await {
                        Err(err) if is(&err, ErrorCode::ObjectExists) => {
                            new.id = String::new();
                            client.create_release(&new).await.doing(making)
                        }
                        made => made.doing(making),
                    }
                }
                Err(err) => Err(err),
            };
            match made {
                Ok(made) => drop(ids.insert(release.id.clone(), made.id)),
                Err(err) if release.id == saved.app.release_id => return Err(err),
                // An earlier release is for going back only.
                Err(err) => say(&format!("{}: {}", app.name, flynn_types::error::with_causes(&err))),
            }
        }
        Ok(ids)
    }

    /// Ids of a release's images in this cluster.
    async fn artifacts(
        &self,
        saved: &SavedApp,
        release: &Release,
        known: &mut BTreeMap<String, String>,
    ) -> Result<Vec<String>> {
        let by_git = release.meta.get(release_meta::GIT).is_some_and(|value| value == "true");
        let mut ids = Vec::new();
        for (at, id) in release.artifact_ids.iter().enumerate() {
            if by_git && at == 0 {
                let stack = release.meta.get(runner::STACK).map_or("", String::as_str);
                let runner = self.cluster.env.get(runner::RECEIVER).and_then(|env| runner::choose(env, stack));
                let (runner, _) = runner.ok_or_else(|| wrong("the cluster has no image that runs pushed code"))?;
                ids.push(runner.to_owned());
                continue;
            }
            if let Some(id) = known.get(id) {
                ids.push(id.clone());
                continue;
            }
            let artifact = saved.artifacts.get(id).ok_or_else(|| wrong(format!("the backup lacks image {id}")))?;
            self.check_available(artifact)?;
            let new = Artifact { id: String::new(), created_at: None, ..artifact.clone() };
            let made = self.cluster.client.create_artifact(&new).await.doing(|| format!("make image {id}"))?.id;
            known.insert(id.clone(), made.clone());
            ids.push(made);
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
                return Err(wrong(format!("its file {name} could not be copied")));
            }
        }
        Ok(())
    }

    /// Ends all jobs of an app that is to be replaced.
    async fn stop(&self, app: &App) -> Result<()> {
        let (client, stopping) = (&self.cluster.client, || format!("stop app {}", app.name));
        for deployment in client.deployments(&app.id).await.doing(stopping)? {
            if deployment.finished_at.is_none() {
                // It may end by itself at this moment.
                let _ = client.cancel_deployment(&deployment.id).await;
            }
        }
        for release in client.releases(&app.id).await.doing(stopping)? {
            client.delete_formation(&app.id, &release.id).await.doing(stopping)?;
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        let runs = |state| matches!(state, Some(JobState::Starting | JobState::Up | JobState::Stopping));
        while client.jobs(&app.id).await.doing(stopping)?.iter().any(|job| runs(job.state)) {
            if Instant::now() > deadline {
                break; // the database is taken from what does not end
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn record(&self, resource: &Resource, app: &App) -> Result<()> {
        let (client, recording) = (&self.cluster.client, || format!("record the database of app {}", app.name));
        let provider = client.provider(POSTGRES).await.doing(recording)?;
        let provider = provider.ok_or_else(|| wrong("the cluster has no provider of PostgreSQL databases"))?;
        let new =
            Resource { provider_id: provider.id, apps: vec![app.id.clone()], created_at: None, ..resource.clone() };
        client.put_resource(&new).await.doing(recording)
    }

    /// Copies repository and caches of an app. A repository's manifest names its other files, and so comes last.
    async fn own_files(&self, old_id: &str, id: &str) -> Result<()> {
        let Some(saved) = &self.saved.files else { return Ok(()) };
        let mut names: Vec<_> = saved.names.iter().filter(|name| name.contains(old_id)).collect();
        names.sort_by_key(|name| name.ends_with("manifest.json"));
        for name in names {
            files::copy(&saved.store, name, &self.store, &name.replace(old_id, id)).await?;
        }
        Ok(())
    }

    /// Has the app run as it did.
    async fn start(&self, saved: &SavedApp, app: &App, releases: &BTreeMap<String, String>) -> Result<()> {
        let (client, starting) = (&self.cluster.client, || format!("start app {}", app.name));
        if let Some(release) = releases.get(&saved.app.release_id) {
            client.set_app_release(&app.id, release).await.doing(starting)?;
        }
        for formation in &saved.formations {
            let Some(release) = releases.get(&formation.release_id) else { continue };
            let (app_id, release_id) = (app.id.clone(), release.clone());
            let new = Formation { app_id, release_id, created_at: None, updated_at: None, ..formation.clone() };
            client.put_formation(&new).await.doing(starting)?;
        }
        Ok(())
    }

    /// Routes that the app has got since the backup stay.
    async fn routes(&self, saved: &SavedApp, app: &App) -> Result<()> {
        let client = &self.cluster.client;
        let here = client.app_routes(&app.id).await.doing(|| format!("list the routes of app {}", app.name))?;
        for route in routes::wanted(&saved.routes, &self.saved.domain, &self.cluster.domain) {
            let place = match route.kind {
                RouteKind::Http => format!("{}{}", route.domain, route.path.trim_end_matches('/')),
                RouteKind::Tcp => format!("port {}", route.port),
            };
            let set = match here.iter().find(|known| routes::same_place(known, &route)) {
                Some(known) => {
                    let kind = if route.kind == RouteKind::Http { "http" } else { "tcp" };
                    client.update_route(&app.id, kind, &known.id, &route).await.map(drop)
                }
                None => client.create_route(&app.id, &route).await.map(drop),
            };
            match set {
                Err(err) if is(&err, ErrorCode::Conflict) || is(&err, ErrorCode::Validation) => {
                    say(&format!("{}: {place} does not lead to it: {err}", app.name));
                }
                set => set.doing(|| format!("make the route {place}"))?,
            }
        }
        Ok(())
    }
}

fn is(err: &ClientError, code: ErrorCode) -> bool {
    matches!(err, ClientError::Status { error, .. } if error.code == code)
}
