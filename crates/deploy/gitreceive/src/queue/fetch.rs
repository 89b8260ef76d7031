//! Turns a git address, an image or an example into code for the pipeline.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use flynn_next_release::{Changes, FOLDER_DIGEST};
use flynn_project_types::Entry;
use flynn_project_types::receiver::Remote;
use flynn_types::controller::{App, release_meta};
use flynn_types::source::{BuildAssignment, SourceKind};

use super::host_keys::HostKeys;
use super::unchanged_folder;
use crate::config::Config;
use crate::deploy_request::DeployRequest;
use crate::git::export_commit::{self, GitLocation, RemoteAccess, SourceError};
use crate::progress_output::Output;

/// Lists files of a folder in `examples/` with their contents.
macro_rules! example {
    ($folder:literal: $($name:literal),*) => {
        &[$(($name, include_str!(concat!("../../../../../examples/", $folder, "/", $name)))),*]
    };
}

const WELCOME: &[(&str, &str)] = example!("welcome": "Procfile", "server.pl", "welcome.html");
const STATIC: &[(&str, &str)] = example!("static": "index.html", "style.css");

const PRIVATE_REPOSITORY_ADVICE: &str = "connect a private repository by its SSH address, as in \
    `flynn repository connect git@github.com:me/shop.git`, add the deploy key to the repository, and run `flynn deploy git`";
const PRIVATE_SUBMODULE_ADVICE: &str = "give a private submodule its SSH address in .gitmodules, and let that repository \
    accept the deploy key that `flynn repository` shows; at GitHub, give that key to an account that can read both repositories";

/// The controller has checked the source's location and branch.
pub(super) async fn request(
    config: &Config,
    app: &App,
    assignment: &BuildAssignment,
    dir: &Path,
    out: &Output,
) -> Result<DeployRequest, SourceError> {
    let source = &assignment.build.source;
    let tar = dir.join("source.tar");
    let (mut revision, mut message) = (String::new(), String::new());
    let mut folder_digest = String::new();

    match (source.kind, source.location.as_str()) {
        (SourceKind::Image, image) => pack(&[("Dockerfile", &format!("FROM {image}\n"))], &tar)?,
        (SourceKind::Example, name) => pack(if name == "static" { STATIC } else { WELCOME }, &tar)?,
        (SourceKind::Git | SourceKind::Push, url) => {
            // The cluster's own SSH key would open other teams' repositories.
            let (key, hosts) = (assignment.ssh_key.as_str(), assignment.known_hosts.as_str());
            let host_keys = HostKeys::of_app(&config.controller, &app.id).await?;
            let first_keys = Some(host_keys.path());
            let access = RemoteAccess { key, hosts, first_keys, ..config.remote_access(Some(&app.id)) };

            let exported = export(url, &source.branch, dir, &tar, access).await;
            host_keys.remember(&config.controller, &app.id, out).await?;
            revision = exported?;

            let location = GitLocation::fetched(dir, url);
            message = location.subject(&revision).await;
            folder_digest = unchanged_folder::digest(&location, &revision, app).await.unwrap_or_default();
        }
    }

    let origin = format!("{} {}", source.kind, source.location);
    let changes = Changes::for_git(&[
        (release_meta::COMMIT, &revision),
        (release_meta::SOURCE, &origin),
        (FOLDER_DIGEST, &folder_digest),
    ]);
    Ok(DeployRequest { app: app.id.clone(), revision, message, changes, source: tar, large_folders: None })
}

/// Like [`export`], for a project. Only an administrator's fetch has no app, and so gets the cluster's SSH key.
pub(super) async fn export_remote(
    config: &Config,
    app_id: Option<&str>,
    remote: &Remote,
    dir: &Path,
    tar: &Path,
    out: &Output,
) -> Result<String, SourceError> {
    let Some(app_id) = app_id else {
        return export(&remote.url, &remote.reference, dir, tar, config.remote_access(None)).await;
    };

    let host_keys = HostKeys::of_app(&config.controller, app_id).await?;
    let access = RemoteAccess {
        key: &remote.private_key,
        hosts: "",
        first_keys: Some(host_keys.path()),
        ..config.remote_access(Some(app_id))
    };
    let exported = export(&remote.url, &remote.reference, dir, tar, access).await;
    host_keys.remember(&config.controller, app_id, out).await?;
    exported
}

/// Fetches the code with its submodules into `dir`, packs it as `tar`, and returns the commit's hash.
async fn export(
    url: &str,
    branch: &str,
    dir: &Path,
    tar: &Path,
    access: RemoteAccess<'_>,
) -> Result<String, SourceError> {
    let fetched = export_commit::fetch_head(url, branch, dir, access).await;
    let revision = fetched.map_err(|err| err.advise_if_private(PRIVATE_REPOSITORY_ADVICE))?;

    let written = export_commit::write(&GitLocation::fetched(dir, url), &revision, tar, access).await;
    written.map_err(|err| err.advise_if_private(PRIVATE_SUBMODULE_ADVICE))?;
    Ok(revision)
}

pub(super) fn pack(files: &[(&str, &str)], to: &Path) -> io::Result<()> {
    pack_entries(&files.iter().map(|(name, content)| ((*name).to_owned(), Entry::file(content))).collect(), to)
}

pub(super) fn pack_entries(files: &BTreeMap<String, Entry>, to: &Path) -> io::Result<()> {
    let mut tar = tar::Builder::new(std::fs::File::create(to)?);
    let mut append = |name: &str, kind, mode, content: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_mode(mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(chrono::Utc::now().timestamp().unsigned_abs());
        tar.append_data(&mut header, name, content)
    };

    let mut folders = BTreeSet::new();
    for (name, entry) in files {
        for (end, _) in name.match_indices('/') {
            if folders.insert(&name[..end]) {
                append(&name[..=end], tar::EntryType::Directory, 0o755, &[])?;
            }
        }

        let content = entry.content().ok_or(io::ErrorKind::InvalidData)?;
        append(name, tar::EntryType::Regular, if entry.is_executable { 0o755 } else { 0o644 }, &content)?;
    }
    tar.finish()
}
