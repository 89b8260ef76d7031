//! Builds the code of a project's app, and hands it to the controller instead of deploying it.

use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::path::Path;

use flynn_next_release::{self as next_release, Changes};
use flynn_project_types::receiver::{Code, CodeOrder, IMAGE_SETTINGS, ImageSettings};
use flynn_tasks::blocking;
use flynn_types::controller::App;
use futures_util::TryStreamExt as _;
use http::{HeaderMap, Method};
use tokio_util::sync::CancellationToken;

use super::{FETCH_TIMEOUT, fetch};
use crate::app_settings::BuildSettings;
use crate::build::run_job::BuildContext;
use crate::build::source_scan::{DOCKERFILE, ScanError, SourceScan};
use crate::build::{choose_builder, dockerfile, slug, source_tar};
use crate::config::Config;
use crate::deploy::secrets;
use crate::deploy_request::DeployRequest;
use crate::error::{ReceiveError, controller_error};
use crate::progress_output::Output;
use crate::time_limit::TimeLimit;

/// The limit of an upload after it is decompressed.
const MAX_SOURCE_BYTES: u64 = 2 << 30;

pub(super) async fn build(
    config: &Config,
    app: &App,
    build_id: &str,
    out: &Output,
    cancelled: &CancellationToken,
) -> Result<(), ReceiveError> {
    let (controller, path) = (config.controller.http(), format!("/project-builds/{build_id}"));
    let order: CodeOrder = controller.get_json(&path).await.map_err(controller_error("read the build's order"))?;

    let dir = tempfile::tempdir().map_err(ScanError::Read)?;
    let fetching = tokio::time::timeout(FETCH_TIMEOUT, source(config, app, &order, dir.path(), out));
    let fetched = cancelled.run_until_cancelled(fetching).await.ok_or(ReceiveError::Cancelled)?;
    let request = fetched.map_err(|_| ReceiveError::SlowFetch)??;
    out.note_commit(&request.revision, "");

    // The build takes its limits and its registry login from the current release, but its variables only from the order.
    let mut previous =
        config.controller.app_release(&app.id).await.map_err(controller_error("find the app's release"))?;
    previous.iter_mut().for_each(|release| release.env.clear());
    let config = &config.for_build_of(app);
    let context = BuildContext { config, app, previous: previous.as_ref(), request: &request, out };

    let stopped = cancelled.child_token();
    let code = TimeLimit::start(&config.controller, &app.id)
        .await?
        .enforce(&stopped, compile(&context, &order, &stopped))
        .await?;
    out.print_line("=====> The code is ready for the project's apply");
    controller.put_json(Method::PUT, &path, &code).await.map_err(controller_error("report the build's result"))
}

/// Returns a request whose tar has exactly the folder to build.
async fn source(
    config: &Config,
    app: &App,
    order: &CodeOrder,
    dir: &Path,
    out: &Output,
) -> Result<DeployRequest, ReceiveError> {
    let mut tar = dir.join("source.tar");
    let mut revision = String::new();
    if let Some(remote) = &order.remote {
        revision = fetch::export_remote(config, Some(&app.id), remote, dir, &tar, out).await?;
        let folder = source_tar::normalize(Path::new(&order.folder));
        if !folder.as_os_str().is_empty() {
            let (whole, part) = (tar, dir.join("folder.tar"));
            tar = part.clone();
            blocking(move || source_tar::extract_folder(&whole, &folder, &part))
                .await
                .flatten()
                .map_err(ScanError::Read)?;
        }
    } else if !order.files.is_empty() {
        fetch::pack_entries(&order.files, &tar).map_err(ScanError::Read)?;
    } else if order.image.is_empty() {
        download(config, &order.upload, &tar).await?;
    } else {
        fetch::pack(&[(DOCKERFILE, &format!("FROM {}\n", order.image))], &tar).map_err(ScanError::Read)?;
    }

    let changes = Changes { env: order.env.clone(), ..Changes::for_git(&[]) };
    Ok(DeployRequest {
        app: app.id.clone(),
        revision,
        message: String::new(),
        changes,
        source: tar,
        large_folders: None,
    })
}

async fn download(config: &Config, upload: &str, to: &Path) -> Result<(), ReceiveError> {
    let mut compressed = tempfile::tempfile().map_err(ScanError::Read)?;
    for position in 0.. {
        let reading = async {
            let piece = config
                .controller
                .http()
                .open(&format!("/project-uploads/{upload}/{position}"), &HeaderMap::new())
                .await?;
            piece.bytes.try_collect::<Vec<_>>().await
        };
        let piece = reading.await.map_err(controller_error("download the code"))?.concat();
        if piece.is_empty() {
            break;
        }
        compressed.write_all(&piece).map_err(ScanError::Read)?;
    }

    let to = to.to_owned();
    let unpacked = blocking(move || {
        compressed.rewind()?;
        let mut limited = std::io::Read::take(flate2::read::GzDecoder::new(compressed), MAX_SOURCE_BYTES);
        match std::io::copy(&mut limited, &mut File::create(to)?)? {
            MAX_SOURCE_BYTES => Err(std::io::Error::other("the folder has more than 2 GB")),
            _ => Ok(()),
        }
    });
    Ok(unpacked.await.flatten().map_err(ScanError::Read)?)
}

async fn compile(
    context: &BuildContext<'_>,
    order: &CodeOrder,
    stopped: &CancellationToken,
) -> Result<Code, ReceiveError> {
    let named = (!order.dockerfile.is_empty()).then(|| order.dockerfile.clone().into());
    let scan = match SourceScan::of(
        &context.request.source,
        &BuildSettings { dockerfile: named, ..BuildSettings::default() },
        false,
    )
    .await
    {
        Err(ScanError::NotFound { path, .. }) => return Err(ReceiveError::MissingDockerfile(path)),
        scan => scan?,
    };

    let stack = context.config.stacks.for_release(context.previous)?;
    let mut changes = Changes::for_git(&[]);
    let (report, artifacts) = match choose_builder::dockerfile(scan, None, &order.env)? {
        Some(source) => {
            let (mut report, artifacts, image) =
                dockerfile::build_image(context, source, &order.target, order.env.clone(), stopped).await?;
            let ports = image.ports();
            let flynn_dockerfile::Image { entrypoint, cmd, volumes, stop_signal, health_test, .. } = image;
            let settings = ImageSettings { entrypoint, cmd, ports, volumes, stop_signal, health_test };
            changes.meta.insert(IMAGE_SETTINGS.to_owned(), serde_json::json!(settings).to_string());

            // An image has only the variables that the file gives it.
            report.secrets.clear();
            (report, artifacts)
        }
        None => stopped.run_until_cancelled(slug::build(context, stack)).await.ok_or(ReceiveError::Cancelled)??,
    };

    let mut release = next_release::next(context.app, None, &changes, stack.name, &report.result, artifacts);
    secrets::generate(&report.secrets, context.previous, &mut release);

    // With these, programs would believe that they run on Heroku.
    if release.meta.contains_key(IMAGE_SETTINGS) || context.previous.is_some_and(|it| !it.artifact_ids.is_empty()) {
        release.meta.remove(flynn_types::controller::release_meta::HEROKU_VARIABLES);
    }
    Ok(Code { release })
}
