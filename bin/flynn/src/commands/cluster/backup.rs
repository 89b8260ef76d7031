//! `flynn cluster backup`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek as _, Write};

use chrono::Utc;
use flynn_archive::{Archive, MemberChecksum, Recipients, Writer};
use flynn_backup::cluster::{self as backup, DUMPS, Dump};
use flynn_backup::complete;
use flynn_controller_client::{Client, ClientError};
use flynn_types::backup::BackupOptions;
use flynn_types::controller::ExpandedFormation;

use crate::commands::backup::download;
use crate::context::Context;
use crate::failure::Failure;
use crate::progress::ProgressIo;
use crate::target::Target;
use crate::usage::Arguments;
use crate::{attach, output};

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let recipients: Option<Recipients> = arguments.value("--recipient").map(str::parse).transpose()?;
    let controller = context.controller().await?.with_all_secrets();
    let target = Target::open(arguments.value("--file"))?;
    let quiet = arguments.has("--quiet");
    output::message("Creating cluster backup...");
    let options = BackupOptions { without_volumes: arguments.has("--no-volumes") };
    if let Some(archive) = controller.new_archive_of_readable_items(options).await? {
        let contents = download::save(archive, &target, recipients, quiet).await?;
        if let Some((description, reason)) = complete::unreadable_items(&contents).next() {
            // The file from the last run may have the only copy of that item.
            let place = target.commit_beside(".incomplete")?;
            return Err(Failure::new(format!(
                "cannot back up {description}: {reason}\nThe rest of the backup was written to {place}."
            )));
        }
    } else if let Some(recipients) = recipients {
        // It cannot be read back without a private key.
        let mut encrypted = recipients.encrypt(target.writer(true)?)?;
        write(&controller, &target, &mut encrypted, quiet).await?;
        encrypted.finish()?.flush()?;
    } else {
        let written = write(&controller, &target, target.writer(true)?, quiet).await?;
        if let Some(file) = target.written()? {
            Archive::open(file)?.check(&written)?;
        }
    }
    target.commit()?;
    if let Err(err) = record(&controller).await {
        output::message(&format!("flynn-host status will not show this backup: {err}"));
    }
    output::message("Backup complete.");
    Ok(())
}

/// Puts the archive together for a cluster of an earlier version.
async fn write(
    controller: &Client,
    target: &Target,
    output: impl Write,
    quiet: bool,
) -> Result<Vec<MemberChecksum>, Failure> {
    let mut archive = Writer::new(output, &backup::directory_name(Utc::now()))?;
    let apps = apps(controller).await?;
    archive.json(backup::APPS, &apps)?;
    for dump in &DUMPS {
        let Some(job) = dump.job(&apps) else { continue };
        let file = target.temporary_file()?;
        let progress = ProgressIo::new(file.try_clone()?, quiet);
        let dumped = attach::pipe_whole(controller, dump.app, job, Box::new(io::empty()), Box::new(progress)).await;
        let dumped = dumped.and_then(|()| check_complete(dump, &file));
        dumped.map_err(|failure| failed(dump.what, failure))?;
        archive.file(dump.member, &file)?;
    }
    Ok(archive.finish()?)
}

/// Notes the time where the cluster's report reads it. The controller only knows of backups that it wrote itself.
async fn record(controller: &Client) -> Result<(), ClientError> {
    let Some(app) = controller.app("status").await? else { return Ok(()) };
    let mut meta = app.meta;
    meta.insert("last-backup".into(), Utc::now().to_rfc3339());
    controller.set_app_meta(&app.id, &meta).await.map(drop)
}

/// Returns the system apps that a restore needs before the database is up.
async fn apps(controller: &Client) -> Result<BTreeMap<&'static str, ExpandedFormation>, Failure> {
    let mut apps = BTreeMap::new();
    for (name, is_required) in backup::described_apps() {
        let to_error = |what: &str, reason: String| Failure::new(format!("error getting {name} app {what}: {reason}"));
        let app = controller.app(name).await.map_err(|err| to_error("details", err.to_string()))?;
        let Some(app) = app else {
            if is_required {
                return Err(to_error("details", "controller: resource not found".into()));
            }
            continue;
        };
        let release = controller.current_release(name).await.map_err(|err| to_error("release", err.to_string()))?;
        let counts =
            controller.counts(name, &release.id).await.map_err(|err| to_error("formation", err.to_string()))?;
        apps.insert(name, backup::described(app, release, counts.unwrap_or_default().processes));
    }
    Ok(apps)
}

fn failed(what: &str, failure: Failure) -> Failure {
    let reason = match failure {
        Failure::Exit(status) => format!("error running {what} export: unexpected command exit status {status}"),
        Failure::Message { text, .. } => text,
    };
    Failure::new(format!("error dumping {what} database: {reason}"))
}

fn check_complete(dump: &Dump, mut file: &File) -> Result<(), Failure> {
    file.rewind()?;
    Ok(dump.check(file)?)
}
