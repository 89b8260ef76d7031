//! Restores a group of apps that share databases or a project, which is usually a single app.

use std::collections::{BTreeMap, BTreeSet};

use flynn_blobstore_client::{Blobstore, DISCOVERED};
use flynn_types::access::AppAccessChange;
use flynn_types::controller::{App, Formation, app_meta};
use flynn_types::error::{ErrorCode, with_causes};
use flynn_types::preview;
use flynn_types::scaling::ScalingSettings;
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use uuid::Uuid;

use crate::database::Databases;
use crate::error::{Error, Result, ResultExt as _, failure, has_code};
use crate::jobs::{self, Snapshot};
use crate::plan::{AppPlan, Plan};
use crate::releases::{self, Releases, Sources};
use crate::resources::{self, Resources, Successor};
use crate::saved::{SavedApp, SavedCluster};
use crate::scratch::Server;
use crate::tenants::Tenants;
use crate::variables::Redirection;
use crate::{Cluster, app_data, app_routes, files, projects, report, routes};

const MAX_CONCURRENT_COPIES: usize = 4;
/// A repository's manifest refers to its other files, so only copying the manifest changes the repository.
const MANIFEST: &str = "manifest.json";

pub(crate) struct Restore<'a> {
    saved: &'a SavedCluster,
    cluster: &'a Cluster,
    resources: Resources<'a>,
    store: Blobstore,
    /// Files that could not be copied.
    missing_files: BTreeSet<String>,
}

/// The work on a group so far, which a failure has to undo.
#[derive(Default)]
struct Progress<'a> {
    successors: Vec<Successor<'a>>,
    members: Vec<Member<'a>>,
    has_started_jobs: bool,
}

/// One app of a group.
struct Member<'a> {
    plan: &'a AppPlan<'a>,
    app: App,
    redirections: Vec<Redirection>,
    releases: Releases,
    /// Taken just before the app is marked and stopped.
    snapshot: Option<Snapshot>,
    /// The names under which the replaced databases stay attached.
    former_names: Vec<String>,
}

impl<'a> Restore<'a> {
    pub(crate) fn new(
        saved: &'a SavedCluster,
        server: &'a Server,
        cluster: &'a Cluster,
        plan: &'a Plan<'a>,
    ) -> Result<Self> {
        let key = ["controller", "blobstore"].iter().find_map(|app| cluster.env.get(*app)?.get("BLOBSTORE_KEY"));
        let client = &cluster.client;
        let databases = Databases::new(server, &cluster.env)?;
        Ok(Self {
            saved,
            cluster,
            resources: Resources { client, plan, databases, tenants: Tenants { saved, server, cluster: client } },
            store: Blobstore::new(DISCOVERED, key.map(String::as_str)),
            missing_files: BTreeSet::new(),
        })
    }

    /// Copies the files that belong to no app, such as image layers. They are content-addressed, so they cannot
    /// conflict.
    pub(crate) async fn copy_shared_files(&mut self) {
        let Some(saved) = &self.saved.files else { return };
        let is_apps = |name: &str| self.saved.apps.iter().any(|app| name.contains(&app.app.id));
        let store = &self.store;
        let copies = stream::iter(saved.names.iter().filter(|name| !is_apps(name))).map(|name| async move {
            let err = files::copy(&saved.store, name, store, name).await.err()?;
            report(&format!("Warning: {}", with_causes(&err)));
            Some(name.clone())
        });
        let missing: Vec<_> = copies.buffer_unordered(MAX_CONCURRENT_COPIES).collect().await;
        self.missing_files = missing.into_iter().flatten().collect();
    }

    /// Restores the apps, and reports on each. Returns the cluster's id of each app, by its id in the backup.
    pub(crate) async fn group(&self, apps: &[&'a AppPlan<'a>]) -> Result<BTreeMap<String, String>> {
        let mut progress = Progress::default();
        let switching = async {
            self.prepare(apps, &mut progress).await?;
            self.switch(&mut progress).await
        };
        if let Err(err) = switching.await {
            return Err(self.go_back(&progress, &err).await);
        }

        // The apps run on the restored data by now, so a failure must not take that away again.
        let finishing = async {
            let kept = self.resources.keep_all_replaced(apps, &progress.successors).await?;
            for member in &mut progress.members {
                member.former_names.extend(kept.iter().cloned());
                self.finish(member).await?;
                if let Some(project) = member.plan.project() {
                    let count =
                        apps.iter().filter_map(|app| app.project()).filter(|it| it.name == project.name).count();
                    let finished = project.finish(&self.cluster.client, &member.app.id, count).await;
                    finished.with_context(|| format!("restore the project {}", project.name))?;
                }
            }
            Result::<()>::Ok(())
        };
        finishing.await.map_err(|err| unfinished(&err))?;

        progress.members.iter().for_each(Member::report);
        Ok(progress.members.iter().map(|it| (it.plan.saved.app.id.clone(), it.app.id.clone())).collect())
    }

    /// Does everything that a running app does not notice.
    async fn prepare(&self, apps: &[&'a AppPlan<'a>], progress: &mut Progress<'a>) -> Result<()> {
        for existing in apps.iter().filter_map(|app| app.existing()) {
            self.check_idle(&existing.app).await?;
        }
        self.check_no_apply(apps).await?;
        self.resources.load(apps, &mut progress.successors).await?;

        for &plan in apps {
            let app = match plan.existing() {
                Some(existing) => existing.app.clone(),
                None => self.create(plan).await?,
            };
            let redirections = resources::redirections(plan, &progress.successors);
            let mut releases = Releases::default();
            let (cluster, missing_files) = (self.cluster, &self.missing_files);
            let sources = Sources { cluster, saved: plan.saved, redirections: &redirections, missing_files };
            let restored = releases.restore(&sources, &app).await;

            let app_id = app.id.clone();
            progress.members.push(Member {
                plan,
                app,
                redirections,
                releases,
                snapshot: None,
                former_names: Vec::new(),
            });
            restored?;
            if let Some(project) = plan.project() {
                project
                    .join(&cluster.client, &app_id)
                    .await
                    .with_context(|| format!("restore the project {}", project.name))?;
            }
            self.copy_app_files(plan.saved, &app_id, |name| !name.ends_with(MANIFEST)).await?;
        }

        for member in &progress.members {
            for formation in member.formations() {
                releases::download_images(&self.cluster.client, &formation).await?;
            }
        }

        // Loading may have taken hours.
        for member in &progress.members {
            self.check_idle(&member.app).await?;
        }
        self.check_no_apply(apps).await?;
        let app_ids: Vec<_> = progress.members.iter().map(|it| it.app.id.as_str()).collect();
        self.resources.check(&app_ids, &progress.successors).await
    }

    /// The controller would refuse to stop the app, but only after the restore has marked it.
    async fn check_idle(&self, App { id, name, .. }: &App) -> Result<()> {
        let operations =
            self.cluster.client.operations(id).await.with_context(|| format!("list the operations of {name}"))?;
        match operations.iter().flatten().find(|operation| !operation.state.has_ended()) {
            Some(it) => {
                Err(failure(format!("{name} has an unfinished operation ({}): see `flynn operation`", it.description)))
            }
            None => Ok(()),
        }
    }

    /// An apply is listed among the operations of only one app, although it changes the project's other apps too.
    async fn check_no_apply(&self, apps: &[&AppPlan<'_>]) -> Result<()> {
        let present = apps.iter().filter_map(|app| app.existing()?.project.as_ref());
        let joined = apps.iter().filter(|app| app.existing().is_none()).filter_map(|app| Some(&app.project()?.name));
        let names: BTreeSet<_> = present.chain(joined).collect();
        for name in names {
            let is_busy = projects::is_being_applied(&self.cluster.client, name).await;
            if is_busy.with_context(|| format!("look at the project {name}"))? {
                return Err(failure(format!("the project {name} is being applied: see `flynn project wait {name}`")));
            }
        }
        Ok(())
    }

    /// Stops all apps before the first one gets the new databases, so that the old and the new never both take writes.
    async fn switch(&self, progress: &mut Progress<'_>) -> Result<()> {
        let client = &self.cluster.client;
        for Member { plan, app, snapshot, .. } in &mut progress.members {
            let mut meta = snapshot.insert(Snapshot::take(client, app).await?).app().meta.clone();
            meta.insert(app_meta::UNFINISHED_RESTORE.to_owned(), self.cluster.ids.mark(&app.id, &plan.saved.app.id));
            // The restore waits for exactly the saved number of jobs.
            ScalingSettings::default().write(&mut meta);
            client.set_app_meta(&app.id, &meta).await.with_context(|| format!("mark app {}", app.name))?;
            if plan.existing().is_some() {
                jobs::stop(client, app).await?;
            }
        }

        for Member { plan: AppPlan { saved, .. }, app, releases, .. } in &progress.members {
            let name = &app.name;
            app_data::volume_mounts(client, saved, &app.id)
                .await
                .with_context(|| format!("add the volumes of {name}"))?;
            // Routes come before jobs, so that no job is reachable without the password of its route.
            app_routes::restore(self.cluster, &self.saved.domain, saved, app).await?;
            if let Some(release) = releases.ids.get(saved.app.release_id.as_str()) {
                client
                    .set_app_release(&app.id, release.as_str())
                    .await
                    .with_context(|| format!("set the release of {name}"))?;
            }
            app_data::volumes(client, self.saved, saved, &app.id).await?;
        }

        // The databases come last: until here, the next restore can tell that they are unused, and removes them.
        self.resources.switch(&mut progress.successors).await?;
        for member in &mut progress.members {
            let attached = self.resources.attach(member.plan, &member.app.id, &progress.successors).await;
            member.former_names = attached.with_context(|| format!("attach the databases of {}", member.app.name))?;
        }

        progress.has_started_jobs = true;
        for member in &progress.members {
            for formation in member.formations() {
                client.put_formation(&formation).await.with_context(|| format!("start app {}", member.app.name))?;
            }
        }
        for member in &progress.members {
            // An app that had no jobs has nothing to go back to.
            if let Some(snapshot) = member.snapshot.as_ref().filter(|it| it.was_running()) {
                snapshot.wait_until_started(client, member.plan.saved, &member.formations()).await?;
            }
        }
        Ok(())
    }

    /// Undoes the work on a group, and returns an error that says how the apps were left.
    async fn go_back(&self, progress: &Progress<'_>, cause: &Error) -> Error {
        let client = &self.cluster.client;
        let stopped: Vec<_> = progress.members.iter().filter_map(|it| it.snapshot.as_ref()).collect();
        let undoing = async {
            for snapshot in stopped.iter().filter(|_| progress.has_started_jobs) {
                jobs::stop(client, snapshot.app()).await?;
            }
            self.resources.switch_back(&progress.successors).await?;
            for snapshot in &stopped {
                let name = &snapshot.app().name;
                snapshot
                    .put_back(client, progress.has_started_jobs)
                    .await
                    .with_context(|| format!("put {name} back"))?;
                snapshot.resume(client).await.with_context(|| format!("start {name} again"))?;
            }
            Result::<()>::Ok(())
        };
        if let Err(err) = undoing.await {
            return unfinished(&failure(format!(
                "{}. Going back has failed too: {}",
                with_causes(cause),
                with_causes(&err)
            )));
        }

        for member in &progress.members {
            member.releases.discard(client, &member.app).await;
        }
        self.resources.discard(&progress.successors, progress.has_started_jobs).await;

        let outcome = if progress.members.iter().any(|it| it.plan.existing().is_none()) {
            "not restored"
        } else if stopped.is_empty() {
            "not restored, and unchanged"
        } else {
            "not restored, and back on its previous release and data"
        };
        failure(format!("{outcome}: {}", with_causes(cause)))
    }

    async fn finish(&self, Member { plan, app, releases, redirections, .. }: &mut Member<'_>) -> Result<()> {
        let (client, saved, name) = (&self.cluster.client, plan.saved, &app.name);
        self.copy_app_files(saved, &app.id, |name| name.ends_with(MANIFEST)).await?;
        app_data::schedules(client, saved, &app.id).await.with_context(|| format!("add the schedules of {name}"))?;

        // They were collected for the release and the databases that the restore has replaced.
        client
            .discard_pending_variables(&app.id)
            .await
            .with_context(|| format!("discard the collected variables of {name}"))?;

        let numbered = match plan.existing() {
            Some(_) => releases.replace_outdated(client, app, redirections).await,
            None => app_data::history(client, saved, &app.id, &releases.ids).await,
        };
        numbered.with_context(|| format!("number the releases of {name}"))?;

        // The backup may have been made in the middle of another restore.
        let mut meta = saved_meta(&saved.app);
        meta.remove(app_meta::UNFINISHED_RESTORE);

        // Older settings could delete all previews, or give them data that somebody has withdrawn since.
        if let Some(live) = plan.existing() {
            for key in [preview::SETTINGS, preview::PARENT] {
                meta.remove(key);
                meta.extend(live.app.meta.get(key).map(|value| (key.to_owned(), value.clone())));
            }
        }

        let scaling = ScalingSettings::of(&meta);
        ScalingSettings::default().write(&mut meta);
        let settings =
            json!({ "meta": meta, "strategy": saved.app.strategy, "deploy_timeout": saved.app.deploy_timeout });
        client.update_app(&app.id, &settings).await.with_context(|| format!("set up app {name}"))?;

        // A link or a limit that is newer than the backup may forbid these settings.
        if scaling == ScalingSettings::default() {
            return Ok(());
        }
        scaling.write(&mut meta);
        match client.set_app_meta(&app.id, &meta).await {
            Err(err) if err.status() == Some(400) => {
                report(&format!("{name} neither sleeps nor scales by itself: {err}"))
            }
            other => _ = other.with_context(|| format!("set up app {name}"))?,
        }
        Ok(())
    }

    /// Creates the app with an id by which later restores find it. They must not take a copy for the original.
    async fn create(
        &self,
        AppPlan { saved: SavedApp { app: saved, access, has_only_saved_routes, .. }, team, .. }: &AppPlan<'_>,
    ) -> Result<App> {
        let (client, ids) = (&self.cluster.client, &self.cluster.ids);
        let creating = || format!("create app {}", saved.name);
        let mut candidates = if self.saved.is_copy { Vec::new() } else { ids.of_app(&saved.id) }.into_iter();

        let mut new = App { release_id: String::new(), created_at: None, updated_at: None, ..saved.clone() };
        new.meta = saved_meta(saved);
        let created = loop {
            new.id = candidates.next().unwrap_or_else(|| Uuid::new_v4().to_string());
            new.meta.insert(app_meta::UNFINISHED_RESTORE.to_owned(), ids.mark(&new.id, &saved.id));
            match client.create_app_in_team(&new, Some(team)).await {
                // The same code also says that the name is taken.
                Err(err) if has_code(&err, ErrorCode::ObjectExists) && err.to_string().contains(&new.id) => {}
                created => break created.with_context(creating)?,
            }
        };

        if *has_only_saved_routes {
            for route in client.app_routes(&created.id).await.with_context(creating)? {
                client.delete_route(&created.id, routes::kind_of(&route), &route.id).await.with_context(creating)?;
            }
        }
        if access.is_protected {
            let change = AppAccessChange { team: None, is_protected: Some(true) };
            client.change_app_access(&created.id, &change).await.with_context(creating)?;
        }
        Ok(created)
    }

    /// Copies a part of an app's repository and caches.
    async fn copy_app_files(&self, saved: &SavedApp, app_id: &str, is_chosen: fn(&str) -> bool) -> Result<()> {
        let Some(files) = &self.saved.files else { return Ok(()) };
        let saved_id = &saved.app.id;
        for name in files.names.iter().filter(|name| name.contains(saved_id) && is_chosen(name)) {
            files::copy(&files.store, name, &self.store, &name.replace(saved_id, app_id)).await?;
        }
        Ok(())
    }
}

impl Member<'_> {
    /// Returns the saved formations, with the ids that the cluster has.
    fn formations(&self) -> Vec<Formation> {
        let mut formations = Vec::new();
        for formation in &self.plan.saved.formations {
            let Some(release) = self.releases.ids.get(formation.release_id.as_str()) else { continue };
            let (app_id, release_id) = (self.app.id.clone(), release.to_string());
            formations.push(Formation { app_id, release_id, created_at: None, updated_at: None, ..formation.clone() });
        }
        formations
    }

    fn report(&self) {
        let (saved, name) = (self.plan.saved, &self.app.name);
        let mut line = format!("{name}: {}", if self.plan.existing().is_some() { "replaced" } else { "restored" });
        for attachment in &saved.attachments {
            if saved.role_of(&attachment.resource.id).is_none() {
                line.push_str(&format!(", without its data of {}", attachment.provider_name));
            }
        }
        if let Some(project) = saved.project_name().filter(|_| self.plan.project().is_none()) {
            line.push_str(&format!(", without the settings that its project {project} had in the former team"));
        }
        report(&line);

        if !self.former_names.is_empty() {
            report(&format!(
                "{name}: the previous data stays attached as {}. `flynn -a {name} resource promote NAME` makes it the main \
                 database again, `flynn -a {name} resource attach NAME --as PREFIX` gives it a free prefix, and \
                 `flynn -a {name} resource remove PROVIDER NAME` deletes it.",
                self.former_names.join(", ")
            ));
        }
    }
}

fn unfinished(err: &Error) -> Error {
    failure(format!("only a part of it was replaced: restore it again. {}", with_causes(err)))
}

/// A system app of an earlier release controls the cluster without saying so. A new one has to say it.
fn saved_meta(saved: &App) -> BTreeMap<String, String> {
    let mut meta = saved.meta.clone();
    meta.remove(preview::PARENT);
    if saved.is_system() {
        meta.entry(app_meta::CLUSTER_ACCESS.to_owned()).or_insert_with(|| true.to_string());
    }
    meta
}
