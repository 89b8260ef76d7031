//! Lets a webhook skip an app whose `build.folder` has not changed, so that the apps of one repository restart separately.

use flynn_controller_client::Client;
use flynn_next_release::{FOLDER_DIGEST, HEALTH_PATH, setting};
use flynn_types::controller::{App, release_meta};
use sha2::{Digest as _, Sha256};

use crate::app_settings::BuildSettings;
use crate::build::source_tar::normalize;
use crate::deploy::rollout;
use crate::deploy_request::DeployRequest;
use crate::git::export_commit::GitLocation;

const SYMLINK_MODE: &str = "120000";

/// Returns a digest of the files and settings that the app is built from. `None` means that every commit has to be built.
pub(super) async fn digest(location: &GitLocation<'_>, commit: &str, app: &App) -> Option<String> {
    let BuildSettings { folder, dockerfile } = BuildSettings::of(app);
    let name = folder.to_str().filter(|name| !name.is_empty())?;
    let tree = location.git(&["rev-parse", "--verify", &format!("{commit}:{name}")]).await.ok()?;

    // A Dockerfile that the settings name may be outside of the folder.
    let mut paths = vec![name.to_owned(), ".gitattributes".to_owned()];
    if let Some(dockerfile) = &dockerfile {
        for path in [normalize(&folder.join(dockerfile)), normalize(dockerfile)] {
            paths.extend([path.display().to_string(), format!("{}.dockerignore", path.display())]);
        }
    }
    let mut arguments = vec!["ls-tree", "-r", commit, "--"];
    arguments.extend(paths.iter().map(String::as_str));
    let listing = location.git(&arguments).await.ok()?;

    // A link may lead to a file that has changed elsewhere.
    if listing.lines().any(|line| line.starts_with(SYMLINK_MODE)) {
        return None;
    }
    let settings = [HEALTH_PATH, release_meta::HEROKU_VARIABLES].map(|key| setting(app, key));
    Some(hex::encode(Sha256::digest(format!("{tree} {paths:?} {settings:?} {listing}"))))
}

/// Whether the app runs a release with the request's digest. In doubt, the code is built.
pub(super) async fn is_deployed(controller: &Client, app: &App, request: &DeployRequest) -> bool {
    let Some(digest) = request.changes.meta.get(FOLDER_DIGEST) else { return false };
    let Ok(Some(release)) = controller.app_release(&app.id).await else { return false };
    if release.meta.get(FOLDER_DIGEST) != Some(digest) {
        return false;
    }

    // A first release stays the app's release even if its job did not start.
    matches!(rollout::counts(controller, app, Some(&release)).await, Ok(Some(_)))
}
