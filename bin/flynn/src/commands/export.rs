//! `flynn export`

mod extras;

use std::fs::File;
use std::io::Write;

use flynn_archive::{Archive, Writer};
use flynn_controller_client::Client;
use flynn_types::controller::{App, Release};

use super::databases::ARCHIVED_DATABASES;
use crate::blobs::{self, Blobstore};
use crate::context::Context;
use crate::failure::Failure;
use crate::progress::ProgressIo;
use crate::target::Target;
use crate::usage::Arguments;
use crate::{deploy, output};
pub(super) use extras::Extras;

pub(super) const HELP: &str = "usage: flynn export [-f <file>] [-q]

Write an app with its data into a file

The archive has the app's settings and current release with its image, its routes with their
keys, and its PostgreSQL and MySQL databases: store it where only you can read it. `flynn
import` makes an app of it, here or in another cluster. The file appears when it is complete.

Options:
  -f, --file=<file>  instead of standard output
  -q, --quiet        without progress
";

/// Not exported, because each Redis server gets a new password.
const EXCLUDED_VARIABLE: &str = "REDIS_PASSWORD";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let name = context.app()?;
    let controller = context.controller().await?.with_all_secrets();
    let Some(app) = controller.app(name).await? else { return Err(deploy::app_not_found(&controller, name).await) };
    let to_error = |failure| match failure {
        Failure::Message { text, .. } => Failure::new(format!("error creating export file: {text}")),
        exit @ Failure::Exit(_) => exit,
    };
    let target = Target::open(arguments.value("--file")).map_err(to_error)?;
    // Progress is shown for the downloads instead, which take most of the time.
    let archive = Writer::new(target.writer(true)?, &app.name)?;
    let mut export =
        Export { controller: &controller, app: &app, target: &target, archive, quiet: arguments.has("--quiet") };
    let extras = Extras::of(&controller, &app.id).await?;
    export.run(&extras).await?;
    export.extras(&extras).await?;
    let written = export.archive.finish()?;
    if let Some(file) = target.written()? {
        Archive::open(file)?.check(&written)?;
    }
    target.commit()
}

struct Export<'a, W: Write> {
    controller: &'a Client,
    app: &'a App,
    target: &'a Target,
    archive: Writer<W>,
    quiet: bool,
}

impl<W: Write> Export<'_, W> {
    /// Scripts depend on the order of the members.
    async fn run(&mut self, extras: &Extras) -> Result<(), Failure> {
        let controller = self.controller;
        let app = self.app;
        self.archive.json("app.json", app)?;
        self.archive.json("routes.json", &controller.app_routes(&app.id).await?)?;
        let Some(release) = controller.app_release(&app.id).await? else { return Ok(()) };
        deploy::check_revealed(controller, &release).await?;
        let mut exported = release.clone();
        exported.env.remove(EXCLUDED_VARIABLE);
        // With an earlier client, these would lead the imported app to the databases of this one.
        for copies in extras.named_resources.iter().map(|attachment| attachment.variables_as(&attachment.name)) {
            exported.env.retain(|name, value| copies.get(name) != Some(value));
        }
        flynn_backup::runner::mask_stack(&mut exported);
        self.archive.json("release.json", &exported)?;
        self.image(&release).await?;
        if let Some(formation) = controller.counts(&app.id, &release.id).await? {
            self.archive.json("formation.json", &formation)?;
        }
        for database in ARCHIVED_DATABASES.iter().filter(|database| database.is_in(&release.env)) {
            let (dump, progress) = self.temporary_file()?;
            database.dump(controller, &app.name, &release.env, Box::new(progress)).await?;
            self.archive.file(database.member, &dump)?;
        }
        Ok(())
    }

    async fn extras(&mut self, extras: &Extras) -> Result<(), Failure> {
        if *extras != Extras::default() {
            self.archive.json(Extras::MEMBER, extras)?;
        }
        for attachment in extras.named_resources.iter().filter(|attachment| !attachment.is_main) {
            let (name, env) = (&attachment.name, &attachment.resource.env);
            let Some(database) = ARCHIVED_DATABASES.iter().find(|database| database.is_in(env)) else {
                output::message(&format!("The archive does not hold the resource {name}."));
                continue;
            };
            let (dump, progress) = self.temporary_file()?;
            database.dump(self.controller, &self.app.name, env, Box::new(progress)).await?;
            self.archive.file(&format!("{name}.{}", database.member), &dump)?;
        }
        for mount in &extras.volume_mounts {
            output::message(&format!("The archive does not hold the files in {}: `flynn cp` copies them.", mount.path));
        }
        Ok(())
    }

    async fn image(&mut self, release: &Release) -> Result<(), Failure> {
        let mut artifacts = Vec::new();
        for id in &release.artifact_ids {
            artifacts.extend(self.controller.artifact(id).await?);
        }
        if artifacts.is_empty() {
            return Ok(());
        }
        self.archive.json("artifacts.json", &artifacts)?;
        let mut store = None;
        for artifact in artifacts.iter().filter(|artifact| blobs::is_stored(artifact)) {
            for layer in blobs::layers(artifact) {
                let store = match &store {
                    Some(store) => store,
                    None => store.insert(Blobstore::of(self.controller).await?),
                };
                let (file, progress) = self.temporary_file()?;
                let progress = progress.with_total(u64::try_from(layer.length).unwrap_or_default());
                let url = artifact.layer_url_template.replace("{id}", &layer.id);
                store.fetch(&url, Box::new(progress)).await?;
                blobs::check_file(layer, &file)?;
                self.archive.file(&format!("{}.layer", layer.id), &file)?;
            }
        }
        Ok(())
    }

    /// Returns a temporary file and a writer to it that shows progress.
    fn temporary_file(&self) -> Result<(File, ProgressIo<File>), Failure> {
        let file = self.target.temporary_file()?;
        let progress = ProgressIo::new(file.try_clone()?, self.quiet);
        Ok((file, progress))
    }
}
