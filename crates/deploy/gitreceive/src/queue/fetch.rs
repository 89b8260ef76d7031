//! Turns a git address, an image or an example into code for the pipeline.

use std::io;
use std::path::Path;

use flynn_types::controller::release_meta;
use flynn_types::source::{BuildAssignment, SourceKind};

use crate::config::Config;
use crate::deploy::next_release::Changes;
use crate::deploy_request::DeployRequest;
use crate::git::export_commit::{self, GitLocation, RemoteAccess, SourceError};

/// Lists files of a folder in `examples/` with their contents.
macro_rules! example {
    ($folder:literal: $($name:literal),*) => {
        &[$(($name, include_str!(concat!("../../../../../examples/", $folder, "/", $name)))),*]
    };
}

const WELCOME: &[(&str, &str)] = example!("welcome": "Procfile", "server.pl", "welcome.html");
const STATIC: &[(&str, &str)] = example!("static": "index.html", "style.css");

/// The controller has checked the source's location and branch.
pub(super) async fn request(
    config: &Config,
    assignment: &BuildAssignment,
    dir: &Path,
) -> Result<DeployRequest, SourceError> {
    let (app, source) = (&assignment.build.app, &assignment.build.source);
    let tar = dir.join("source.tar");
    let (mut revision, mut message) = (String::new(), String::new());

    match (source.kind, source.location.as_str()) {
        (SourceKind::Image, image) => pack(&[("Dockerfile", &format!("FROM {image}\n"))], &tar)?,
        (SourceKind::Example, name) => pack(if name == "static" { STATIC } else { WELCOME }, &tar)?,
        (SourceKind::Git | SourceKind::Push, url) => {
            // The cluster's own SSH key would open other teams' repositories.
            let (key, hosts) = (assignment.ssh_key.as_str(), assignment.known_hosts.as_str());
            let access = RemoteAccess { key, hosts, accepts_unknown_hosts: true, ..config.remote_access(Some(app)) };
            revision = export_commit::fetch_head(url, &source.branch, dir, access).await?;

            let location = GitLocation::in_dir(dir);
            export_commit::write(&location, &revision, &tar, access).await?;
            message = location.subject(&revision).await;
        }
    }

    let origin = format!("{} {}", source.kind, source.location);
    let changes = Changes::for_git(&[(release_meta::COMMIT, &revision), (release_meta::SOURCE, &origin)]);
    Ok(DeployRequest { app: app.clone(), revision, message, changes, source: tar, large_folders: None })
}

fn pack(files: &[(&str, &str)], to: &Path) -> io::Result<()> {
    let mut tar = tar::Builder::new(std::fs::File::create(to)?);
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(chrono::Utc::now().timestamp().unsigned_abs());
        tar.append_data(&mut header, name, content.as_bytes())?;
    }
    tar.finish()
}
