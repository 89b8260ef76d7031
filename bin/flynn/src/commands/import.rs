//! `flynn import`

mod rename;
mod runner;

use std::fs::File;
use std::io;

use flynn_archive::Archive;
use flynn_controller_client::{Client, ClientError};
use flynn_types::controller::{App, Formation, Release, ResourceReq, app_meta, release_meta};
use flynn_types::error::ErrorCode;
use flynn_types::image::Artifact;
use flynn_types::router::{Certificate, Route, RoutePolicy};

use super::databases::ARCHIVED_DATABASES;
use super::export::Extras;
use crate::blobs::{self, Blobstore};
use crate::context::Context;
use crate::failure::Failure;
use crate::progress::ProgressIo;
use crate::usage::Arguments;
use crate::{download, interrupt, output};

pub(super) const HELP: &str = "usage: flynn import [-f <file>] [-n <name>] [-q] [-r] [-j <jobs>] [--team <team>]

Create an app from a file that `flynn export` wrote

The app gets databases of its own with the data of the file, and starts as it ran. When
something fails, the new app is deleted again.

Options:
  -f, --file=<file>  instead of standard input
  -n, --name=<name>  name of the new app instead of that of the old one
  --team=<team>      the team that owns the app, if you are in several
  -q, --quiet        without progress
  -r, --routes       with the routes of the old app
  -j, --jobs=<jobs>  fill databases with this many parallel connections [default: 4]
";

const JOBS: &str = "4";
/// Images as clusters before 2017 wrote them.
const OLD_IMAGES: [&str; 2] = ["slug.tar.gz", "docker-image.tar"];

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let jobs = arguments.value("--jobs").unwrap_or(JOBS).parse::<u16>().ok().filter(|jobs| *jobs > 0);
    let jobs = jobs.ok_or_else(|| Failure::new("--jobs must be a number from 1"))?;
    let quiet = arguments.has("--quiet");
    let archive = match arguments.value("--file") {
        Some(path) => Archive::open(File::open(path).map_err(|err| Failure::new(format!("{path}: {err}")))?),
        None => Archive::receive(ProgressIo::new(io::stdin(), quiet)),
    }?;
    let contents = Contents::read(&archive)?;
    let controller = context.controller().await?;
    interrupt::exit_on_interrupt(|| {});
    let name = arguments.value("--name").unwrap_or(&contents.app.name);
    let mut request =
        App { id: String::new(), name: name.to_owned(), release_id: String::new(), ..contents.app.clone() };
    request.meta.remove(app_meta::SERVICE_PREFIX);
    let app = controller.create_app_in_team(&request, arguments.value("--team")).await?;
    let routes = arguments.has("--routes");
    let import = Import { controller: &controller, archive: &archive, contents: &contents, app: &app, jobs, quiet };
    match import.run(routes).await {
        Ok(Summary { routes, resources }) => output::print_line(&format!(
            "Imported {} (added {routes} routes, provisioned {resources} resources)",
            app.name
        )),
        Err(failure) => {
            // A partly imported app would block the next attempt.
            if controller.purge_app(&app.id).await.is_ok() {
                output::message(&format!("{} was not imported and is deleted again", app.name));
            }
            Err(failure)
        }
    }
}

/// The JSON members of an archive.
struct Contents {
    app: App,
    release: Option<Release>,
    artifacts: Vec<Artifact>,
    formation: Option<Formation>,
    routes: Vec<Route>,
    extras: Extras,
}

impl Contents {
    /// Reads and verifies all members first, so that an incomplete archive creates nothing.
    fn read(archive: &Archive) -> Result<Self, Failure> {
        let mut release: Option<Release> = archive.json("release.json")?;
        if let Some(release) = &mut release {
            flynn_backup::runner::unmask_stack(release);
        }

        let contents = Self {
            app: archive.json("app.json")?.ok_or_else(|| Failure::new("missing app.json"))?,
            release,
            artifacts: archive.json("artifacts.json")?.unwrap_or_default(),
            formation: archive.json("formation.json")?,
            routes: archive.json("routes.json")?.unwrap_or_default(),
            extras: archive.json(Extras::MEMBER)?.unwrap_or_default(),
        };
        if let Some(old) = OLD_IMAGES.iter().find(|name| archive.member(name).is_some()) {
            let text = format!("the archive has its image as {old}, which clusters do not run any more");
            return Err(Failure::new(text).hint("deploy the app again from its code"));
        }
        for layer in contents.artifacts.iter().filter(|artifact| blobs::is_stored(artifact)).flat_map(blobs::layers) {
            let id = &layer.id;
            let file = archive.member(&format!("{id}.layer"));
            blobs::check(layer, &mut file.ok_or_else(|| Failure::new(format!("missing layer in export: {id}")))?)?;
        }
        Ok(contents)
    }
}

struct Summary {
    routes: usize,
    resources: usize,
}

struct Import<'a> {
    controller: &'a Client,
    archive: &'a Archive,
    contents: &'a Contents,
    app: &'a App,
    jobs: u16,
    quiet: bool,
}

impl Import<'_> {
    async fn run(&self, with_routes: bool) -> Result<Summary, Failure> {
        let controller = self.controller;
        let app = self.app;
        let mut resources = 0;
        let extras = &self.contents.extras;
        self.protect_default_route().await?;
        for mount in &extras.volume_mounts {
            controller.put_volume_mount(&app.id, mount).await?;
        }
        if let Some(mut release) = self.contents.release.clone() {
            resources = self.databases(&mut release).await? + self.named_databases().await?;
            release.artifact_ids = self.image(&release).await?;
            download::images(controller, &app.id, &release.artifact_ids, "the app's stack").await?;
            rename::release(&mut release, self.contents.app.service_prefix(), app.service_prefix());
            let new = Release {
                id: String::new(),
                app_id: app.id.clone(),
                created_at: None,
                artifact_id: String::new(),
                ..release
            };
            let release = controller.restore_release(&new).await?;
            controller.set_app_release(&app.id, &release.id).await?;
            if let Some(formation) = self.contents.formation.clone() {
                let app_id = app.id.clone();
                let release_id = release.id.clone();
                let formation = Formation { app_id, release_id, created_at: None, updated_at: None, ..formation };
                controller.put_formation(&formation).await?;
            }
        }
        for schedule in &extras.schedules {
            controller.create_schedule(&app.id, schedule).await?;
        }

        // Every new app has a default route.
        let mut routes = 1;
        for route in self.contents.routes.iter().filter(|_| with_routes) {
            match controller
                .create_route_with_policy(&app.id, &self.route(route), extras.route_policies.get(&route.id))
                .await
            {
                Ok(_) => routes += 1,
                // Another app has the route, such as the exported one.
                Err(ClientError::Status { error, .. }) if error.code == ErrorCode::Conflict => {}
                Err(err) => return Err(err.into()),
            }
        }
        Ok(Summary { routes, resources })
    }

    /// Provisions and restores the databases, and adds their environment to the release. Returns their number.
    async fn databases(&self, release: &mut Release) -> Result<usize, Failure> {
        let mut provisioned = 0;
        for database in ARCHIVED_DATABASES {
            let Some(dump) = self.archive.member(database.member) else { continue };
            self.provision(database.provider, release).await?;
            let length = dump.length();
            let dump = Box::new(ProgressIo::new(dump, self.quiet).with_total(length));
            database.restore(self.controller, &self.app.name, &release.env, dump, self.jobs).await?;
            provisioned += 1;
        }
        // Older archives have no data of Redis.
        if release.env.contains_key("FLYNN_REDIS") && self.archive.member("redis.dump").is_none() {
            self.provision("redis", release).await?;
            provisioned += 1;
        }
        Ok(provisioned)
    }

    /// Provisions and restores the databases beside the main ones. Returns their number.
    async fn named_databases(&self) -> Result<usize, Failure> {
        let (controller, app) = (self.controller, &self.app.name);
        let mut provisioned = 0;
        for saved in &self.contents.extras.named_resources {
            let Some(database) = ARCHIVED_DATABASES.iter().find(|database| database.is_in(&saved.resource.env)) else {
                continue;
            };
            let attached = controller.attachments(app).await?;
            let attached =
                attached.ok_or_else(|| Failure::new("the app has named databases: update the cluster first"))?;
            if let Some(main) =
                attached.iter().find(|it| saved.is_main && it.is_main && it.provider_name == database.provider)
            {
                controller.attach_resource(app, &main.resource, &saved.name, true).await?;
                continue;
            }

            let member = format!("{}.{}", saved.name, database.member);
            let dump = self.archive.member(&member).ok_or_else(|| Failure::new(format!("missing {member}")))?;
            let resource = controller.with_all_secrets().add_resource(app, database.provider, &saved.name).await?;
            database
                .restore(controller, app, &resource.env, Box::new(ProgressIo::new(dump, self.quiet)), self.jobs)
                .await?;
            provisioned += 1;
        }
        Ok(provisioned)
    }

    /// The copy of an app that needs a password must not be open to everybody.
    async fn protect_default_route(&self) -> Result<(), Failure> {
        let mut policies = self.contents.extras.route_policies.values();
        let Some(policy) = policies.find(|it| !it.users.is_empty() || !it.allowed_networks.is_empty()) else {
            return Ok(());
        };
        let policy = RoutePolicy { redirect_to: String::new(), ..policy.clone() };
        for route in self.controller.app_routes(&self.app.id).await? {
            self.controller.set_route_policy(&self.app.id, &route.id, &policy).await?;
        }
        Ok(())
    }

    async fn provision(&self, provider: &str, release: &mut Release) -> Result<(), Failure> {
        let request = ResourceReq { apps: vec![self.app.id.clone()], config: None };
        let provisioned = self.controller.with_all_secrets().create_resource(provider, &request).await;
        let provisioned = provisioned.map_err(|err| match err.is_not_found() {
            true => Failure::new(format!("the app has a database of {provider}, and the cluster has no such provider")),
            false => err.into(),
        })?;
        release.env.extend(provisioned.env);
        Ok(())
    }

    /// Uploads the layers, creates the artifacts, and returns their ids.
    async fn image(&self, release: &Release) -> Result<Vec<String>, Failure> {
        let is_slug = release.meta.get(release_meta::GIT).is_some_and(|value| value == "true");
        let mut ids = Vec::new();
        let mut store = None;
        for (at, artifact) in self.contents.artifacts.iter().enumerate() {
            if is_slug && at == 0 {
                // Slugs run on this cluster's own runner image.
                ids.push(runner::find(self.controller, release).await?);
                continue;
            }
            if artifact.kind != "flynn" {
                let text = format!("the image is of the type {:?}, which clusters do not run any more", artifact.kind);
                return Err(Failure::new(text).hint("deploy the app again from its code"));
            }
            for layer in blobs::layers(artifact).into_iter().filter(|_| blobs::is_stored(artifact)) {
                let store = match &store {
                    Some(store) => store,
                    None => store.insert(Blobstore::of(self.controller).await?),
                };
                let id = &layer.id;
                let file = self.archive.member(&format!("{id}.layer"));
                let file = file.ok_or_else(|| Failure::new(format!("missing layer in export: {id}")))?;
                let url = artifact.layer_url_template.replace("{id}", id);
                let length = file.length();
                store.put(&url, Box::new(ProgressIo::new(file, self.quiet).with_total(length))).await?;
            }
            let new = Artifact { id: String::new(), created_at: None, ..artifact.clone() };
            ids.push(self.controller.create_artifact(&new).await?.id);
        }
        Ok(ids)
    }

    fn route(&self, old: &Route) -> Route {
        let without_id =
            |it: &Certificate| Certificate { cert: it.cert.clone(), key: it.key.clone(), ..Certificate::default() };
        Route {
            id: String::new(),
            parent_ref: String::new(),
            service: rename::service(&old.service, self.contents.app.service_prefix(), self.app.service_prefix()),
            certificate: old.certificate.as_ref().map(without_id),
            created_at: Default::default(),
            updated_at: Default::default(),
            ..old.clone()
        }
    }
}
