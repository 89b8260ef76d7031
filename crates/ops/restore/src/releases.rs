//! Restores the releases of an app. A stored release never changes, so one that names a replaced database is copied.

use std::collections::{BTreeMap, BTreeSet};

use flynn_backup::runner;
use flynn_controller_client::{Client, ClientError};
use flynn_types::controller::{App, Formation, Release, ReleaseStatus, release_meta};
use flynn_types::error::ErrorCode;
use flynn_types::id::{ArtifactId, ReleaseId};
use flynn_types::image::Artifact;
use flynn_types::parts::NewDownload;

use crate::error::{Result, ResultExt as _, failure, has_code};
use crate::saved::SavedApp;
use crate::variables::{self, Redirection};
use crate::{Cluster, copy, report, routes};

#[derive(Default)]
pub(crate) struct Releases {
    /// The cluster's id for each release of the backup.
    pub(crate) ids: BTreeMap<ReleaseId, ReleaseId>,
    /// The releases that name a new database. They are useless without it.
    redirected: Vec<String>,
    /// The id of the copy of each release whose own variables name a replaced database.
    copies: BTreeMap<String, String>,
}

/// The things from which the releases of an app are made.
pub(crate) struct Sources<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) saved: &'a SavedApp,
    pub(crate) redirections: &'a [Redirection],
    /// The files that could not be copied.
    pub(crate) missing_files: &'a BTreeSet<String>,
}

impl Releases {
    /// Creates the releases that the app lacks.
    pub(crate) async fn restore(&mut self, sources: &Sources<'_>, app: &App) -> Result<()> {
        let (client, saved) = (&sources.cluster.client, sources.saved);
        let mut artifacts = BTreeMap::new();
        for release in &saved.releases {
            let creating = || format!("make release {} of app {}", release.id, app.name);
            let is_current = release.id == saved.app.release_id;
            let will_run = is_current || saved.formations.iter().any(|it| it.release_id == release.id);

            let existing = client.release(&release.id).await.with_context(creating)?;
            let id = match existing.filter(|existing| existing.app_id == app.id) {
                Some(existing) if will_run => {
                    self.copy_if_outdated(client, existing, sources.redirections).await.with_context(creating)
                }
                Some(existing) => Ok(existing.id),
                None => match sources.artifacts(release, &mut artifacts).await {
                    Ok(artifact_ids) => {
                        let new = Release { app_id: app.id.clone(), artifact_ids, ..release.clone() };
                        self.create(sources, new, app).await.with_context(creating)
                    }
                    Err(err) => Err(err),
                },
            };
            match id {
                Ok(id) => drop(self.ids.insert(ReleaseId::new(&release.id), ReleaseId::new(id))),
                Err(err) if is_current => return Err(err),
                // Older releases are only needed for rollbacks.
                Err(err) => report(&format!("{}: {}", app.name, flynn_types::error::with_causes(&err))),
            }
        }
        Ok(())
    }

    async fn create(&mut self, sources: &Sources<'_>, mut new: Release, app: &App) -> Result<String, ClientError> {
        let client = &sources.cluster.client;
        copy::services(&mut new).for_each(|service| routes::adopt_prefix(service, &sources.saved.app, app));

        // The next restore takes a release with the saved id for the saved one, so a redirected release gets another id.
        let original = new.clone();
        variables::redirect(&mut new, sources.redirections);
        if new != original {
            return self.create_redirected(client, new).await;
        }

        let new = Release { created_at: None, artifact_id: String::new(), ..new };
        let created = match client.restore_release(&new).await {
            Err(err) if has_code(&err, ErrorCode::ObjectExists) => {
                client.restore_release(&Release { id: String::new(), ..new }).await
            }
            created => created,
        };
        Ok(created?.id)
    }

    async fn create_redirected(&mut self, client: &Client, new: Release) -> Result<String, ClientError> {
        let new = Release { id: String::new(), created_at: None, artifact_id: String::new(), ..new };
        let id = client.restore_release(&new).await?.id;
        self.redirected.push(id.clone());
        Ok(id)
    }

    /// Returns the id of the release that leads to the new databases.
    async fn copy_if_outdated(
        &mut self,
        client: &Client,
        mut release: Release,
        redirections: &[Redirection],
    ) -> Result<String, ClientError> {
        let id = release.id.clone();
        if let Some(copy) = self.copies.get(&id) {
            return Ok(copy.clone());
        }
        if !variables::redirect(&mut release, redirections) {
            return Ok(id);
        }

        let copy = self.create_redirected(client, release).await?;
        self.copies.insert(id, copy.clone());
        Ok(copy)
    }

    /// Replaces all releases whose own variables would lead a rollback to a replaced database. They keep their numbers.
    pub(crate) async fn replace_outdated(
        &mut self,
        client: &Client,
        app: &App,
        redirections: &[Redirection],
    ) -> Result<(), ClientError> {
        for release in client.releases(&app.id).await? {
            if !self.redirected.contains(&release.id) {
                self.copy_if_outdated(client, release, redirections).await?;
            }
        }
        if self.copies.is_empty() {
            return Ok(());
        }

        let mut history = client.history(&app.id).await?.unwrap_or_default();
        history
            .retain(|it| it.status != ReleaseStatus::Created || !self.copies.values().any(|id| *id == it.release_id));
        for entry in &mut history {
            if let Some(copy) = self.copies.get(&entry.release_id) {
                entry.release_id.clone_from(copy);
            }
        }
        // The controller would give a release that has lost its entry a new one, so the originals go first.
        for original in self.copies.keys() {
            client.delete_release(&app.id, original).await?;
        }
        client.restore_history(&app.id, &history).await
    }

    /// Deletes the releases that name a discarded database.
    pub(crate) async fn discard(&self, client: &Client, app: &App) {
        for id in &self.redirected {
            let _ = client.delete_release(&app.id, id).await; // the controller refuses this for the current release of a new app
        }
    }
}

/// Waits until the hosts have the languages that a formation's jobs need. The cluster may never have used them.
pub(crate) async fn download_images(client: &Client, formation: &Formation) -> Result<()> {
    if formation.processes.values().all(|count| *count == 0) {
        return Ok(());
    }

    let downloading = async {
        let artifacts = client.release(&formation.release_id).await?.unwrap_or_default().artifact_ids;
        client.download(&formation.app_id, &NewDownload { artifacts, ..NewDownload::default() }, drop).await
    };
    downloading.await.with_context(|| format!("download the images of release {}", formation.release_id))
}

impl Sources<'_> {
    /// Ids of a release's images in this cluster.
    async fn artifacts(
        &self,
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
            let artifact =
                self.saved.artifacts.get(id).ok_or_else(|| failure(format!("the backup lacks image {id}")))?;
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
        let rootfs = artifact.manifest.iter().flat_map(|manifest| &manifest.rootfs);
        for layer in rootfs.flat_map(|rootfs| &rootfs.layers) {
            let url = artifact.layer_url_template.replace("{id}", &layer.id);
            if let Some(name) = self.missing_files.iter().find(|name| url.ends_with(name.as_str())) {
                return Err(failure(format!("its file {name} could not be copied")));
            }
        }
        Ok(())
    }
}
