//! Warns when an app's volumes are not where its code probably expects them.

use std::path::{Path, PathBuf};

use flynn_controller_client::Client;
use flynn_next_release::{RELEASE_PHASE, setting};
use flynn_tasks::blocking;
use flynn_types::build::BuildKind;
use flynn_types::controller::{App, Release, VolumeMount, app_meta};

use crate::build::source_tar::SourceTar;
use crate::deploy_request::DeployRequest;

/// The place of the code in a slug. A Dockerfile may put the code anywhere.
const APP_DIR: &str = "/app";
/// These files only make git keep an empty folder.
const PLACEHOLDERS: [&str; 3] = [".gitignore", ".gitkeep", ".keep"];

/// Returns the warnings for a new release. A check that fails gives no warning, and does not stop the push.
pub(crate) async fn warnings(
    controller: &Client,
    app: &App,
    request: &DeployRequest,
    release: &Release,
    kind: BuildKind,
) -> Vec<String> {
    let mut mounts = controller.volume_mounts(&app.id).await.unwrap_or_default();
    mounts.retain(|mount| release.processes.contains_key(&mount.job_type));
    let mut warnings = Vec::from_iter(release_command_warning(app, release, &mounts));

    if kind == BuildKind::Slug && mounts.iter().any(|mount| Path::new(&mount.path).starts_with(APP_DIR)) {
        let source = request.source.clone();
        let Ok(Ok(tar)) = blocking(move || SourceTar::open(&source)).await else { return warnings };
        let folder = request.build_settings(app).folder;
        for VolumeMount { job_type, path, .. } in &mounts {
            if let Some(file) = hidden_file(&tar, &folder, path) {
                warnings.push(format!(
                    " !     The volume at {path} hides files of the repository from `{job_type}` jobs, such as {}.\n \
                     !     Keep these files in another folder, or copy them into the volume with `flynn cp`.",
                    file.display()
                ));
            }
        }
    }
    warnings
}

fn release_command_warning(app: &App, release: &Release, mounts: &[VolumeMount]) -> Option<String> {
    if !release.processes.contains_key(RELEASE_PHASE) || setting(app, app_meta::RELEASE_VOLUME).is_some() {
        return None;
    }
    let VolumeMount { job_type, path, .. } = mounts.iter().find(|mount| mount.job_type != RELEASE_PHASE)?;
    Some(format!(
        " !     The release command runs without the volume at {path}, so files that it writes there are lost.\n \
         !     If it needs the volume, run `flynn meta set {}={job_type}.1` and deploy again.",
        app_meta::RELEASE_VOLUME
    ))
}

/// Returns a file that a volume at `mount_path` hides. `folder` is the part of the repository that is built.
fn hidden_file(tar: &SourceTar, folder: &Path, mount_path: &str) -> Option<PathBuf> {
    let hidden = folder.join(Path::new(mount_path).strip_prefix(APP_DIR).ok()?);
    tar.files_in(&hidden).find(|file| !PLACEHOLDERS.iter().any(|name| file.ends_with(name))).map(Path::to_owned)
}
