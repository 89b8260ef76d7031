//! `flynn import`

mod databases;
mod rename;
mod routes;
mod runner;

use std::fs::File;
use std::io;

use flynn_archive::Archive;
use flynn_controller_client::Client;
use flynn_types::controller::{App, Formation, Release, app_meta, release_meta};
use flynn_types::image::Artifact;
use flynn_types::project::BORROWED_VOLUMES;
use flynn_types::router::Route;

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
    request.meta.remove(app_meta::UNFINISHED_RESTORE);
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
            let name = &app.name;
            output::message(&match controller.purge_app(&app.id).await {
                Ok(_) => format!("{name} was not imported and is deleted again"),
                Err(_) => format!(
                    "{name} was only partly imported: an admin deletes it with `flynn -a {name} delete --purge`"
                ),
            });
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
    /// `None` if the archive does not say which routes the app had.
    routes: Option<Vec<Route>>,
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
            routes: archive.json("routes.json")?,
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

        // Routes come before jobs, so that no job is reachable without the password of its route.
        let mut routes = self.set_up_default_route().await?;
        if with_routes {
            routes += self.add_saved_routes().await?;
        }

        for mount in &extras.volume_mounts {
            controller.put_volume_mount(&app.id, mount).await?;
        }
        if let Some(mut release) = self.contents.release.clone() {
            resources = self.databases(&mut release).await? + self.named_databases(&mut release).await?;
            release.artifact_ids = self.image(&release).await?;
            download::images(controller, &app.id, &release.artifact_ids, "the app's stack").await?;
            rename::release(&mut release, self.contents.app.service_prefix(), app.service_prefix());

            // The scheduler would wait for these volumes for ever.
            let lacks_volumes = release.meta.remove(BORROWED_VOLUMES).is_some();
            if lacks_volumes {
                output::message(
                    "The app has used the volumes of another app of its project, so its jobs are not started.",
                );
            }

            let new = Release {
                id: String::new(),
                app_id: app.id.clone(),
                created_at: None,
                artifact_id: String::new(),
                ..release
            };
            let release = controller.restore_release(&new).await?;
            controller.set_app_release(&app.id, &release.id).await?;
            if let Some(formation) = self.contents.formation.clone().filter(|_| !lacks_volumes) {
                let app_id = app.id.clone();
                let release_id = release.id.clone();
                let formation = Formation { app_id, release_id, created_at: None, updated_at: None, ..formation };
                controller.put_formation(&formation).await?;
            }
        }
        for schedule in &extras.schedules {
            controller.create_schedule(&app.id, schedule).await?;
        }
        Ok(Summary { routes, resources })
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
}
