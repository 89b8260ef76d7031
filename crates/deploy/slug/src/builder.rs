//! The steps of a slug build: fetch, compile, pack and upload.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use flynn_receiver_client::{FileError, Receiver, ReceiverError};
use flynn_tasks::blocking;
use flynn_types::build::{BuildOrder, BuildResult, MIN_FILE_TIME};
use flynn_types::image::ImageLayer;
use flynn_types::parts::Parts;

use crate::dirs::BuildDirs;
use crate::files::{self, UnpackError, unpack};
use crate::hook::Hooks;
use crate::layers::Layer;
use crate::procfile::ProcessConfig;
use crate::stack_parts::AbsentParts;
use crate::workspace::Workspace;
use crate::{BuildError, buildpack, cache, encoding, layers, output, processes, slugignore, ssh, user};

/// Builds the slug that the receiver at `url` orders. Prints progress to stdout.
///
/// # Errors
/// Fails if a step or a transfer fails. The receiver sees only the job's exit status.
pub async fn build(url: &str, dirs: &BuildDirs) -> Result<(), BuildError> {
    let receiver = Receiver::new(url);
    receiver.run_until_cancelled(build_or_ask_for_parts(&receiver, dirs)).await.unwrap_or(Err(BuildError::Cancelled))
}

async fn build_or_ask_for_parts(receiver: &Receiver, dirs: &BuildDirs) -> Result<(), BuildError> {
    // A receiver of an earlier version gives each build the whole stack.
    let absent = match receiver.get_json("/parts", "list the parts of the stack").await {
        Err(ReceiverError::Request { err, .. }) if err.is_not_found() => Parts::new(),
        absent => absent?,
    };
    let absent = AbsentParts::read(dirs, &absent)?;
    absent.install_stand_ins(dirs)?;

    let built = tokio::select! {
        built = Box::pin(steps(receiver, dirs, &absent)) => built,
        needed = absent.wait_for_request(dirs) => Err(BuildError::NeedsParts(needed)),
    };
    match built {
        Err(BuildError::NeedsParts(needed)) => {
            Ok(receiver.post_json("/parts", &needed, "ask for parts of the stack").await?)
        }
        built => built,
    }
}

async fn steps(receiver: &Receiver, dirs: &BuildDirs, absent: &AbsentParts) -> Result<(), BuildError> {
    let order: BuildOrder = receiver.get_json("/order", "fetch the build order").await?;
    // World-writable, because it is also `TMPDIR`.
    let shared = std::fs::Permissions::from_mode(0o1777);
    std::fs::set_permissions(&dirs.work, shared).map_err(FileError::at("set the permissions of", &dirs.work))?;
    for dir in dirs.writable_by_buildpacks() {
        user::create_dir(&dir).map_err(FileError::at("make", &dir))?;
    }
    user::add_to_accounts(&dirs.etc, &dirs.etc, &dirs.home())?;

    // A receiver of an earlier version lists no folders.
    let folder_ids = receiver.get_json("/folders", "list the large folders").await.unwrap_or_default();
    let mut workspace = Workspace::take(dirs, &order.stack, folder_ids);
    workspace.update_folders(receiver, &dirs.app).await.map_err(FileError::at("remove old files from", &dirs.app))?;
    let (source, cache_origin) = tokio::join!(
        fetch_source(receiver, dirs, &workspace),
        cache::fetch(receiver, dirs, &order.stack, workspace.stored_cache)
    );
    source?;
    write_env(&order.env, &dirs.env())?;
    ssh::prepare(&order, dirs)?;
    let ((process_config, time), mut workspace) = blocking({
        let order = order.clone();
        let dirs = dirs.clone();
        let absent = absent.clone();
        move || compile(&order, &dirs, &absent, &mut workspace).map(|compiled| (compiled, workspace))
    })
    .await
    .map_err(BuildError::Thread)??;
    let time = time.max(std::env::var(MIN_FILE_TIME).ok().and_then(|text| text.parse().ok()).unwrap_or(0));
    let slug = async {
        let dirs = dirs.clone();
        let packing = blocking(move || (layers::pack(&dirs, &mut workspace, time, &order.layers), workspace));
        let (packed, workspace) = packing.await.map_err(BuildError::Thread)?;
        upload(receiver, packed?).await.map(|layers| (layers, workspace))
    };
    let (slug, stored_cache) = tokio::join!(slug, cache::save(receiver, dirs, &order.stack, cache_origin));
    let (layers, mut workspace) = slug?;

    workspace.stored_cache = stored_cache;
    if let Err(err) = workspace.leave(dirs, &order.stack) {
        output::warning(format_args!("cannot keep files for the next build: {err}"));
    }

    if !process_config.secrets.is_empty() {
        receiver.post_json("/secrets", &process_config.secrets, "ask for secrets").await?;
    }
    let result = BuildResult {
        process_types: process_config.process_types,
        layers,
        entrypoint: layers::entrypoint(),
        ..BuildResult::default()
    };
    Ok(receiver.post_json("/result", &result, "report the result").await?)
}

/// Unpacks as the build user, so that the tar's owners and paths can do no harm.
async fn fetch_source(receiver: &Receiver, dirs: &BuildDirs, workspace: &Workspace) -> Result<(), BuildError> {
    const OPERATION: &str = "fetch the code";
    let path = format!("/source?without={}", workspace.restored_ids().join(","));
    let source = receiver.open(&path, OPERATION).await?.ok_or(BuildError::NoCode)?;
    match unpack(user::command("tar", &dirs.app), source).await {
        Ok(()) => Ok(()),
        Err(UnpackError::Download(err)) => Err(ReceiverError::Request { operation: OPERATION, err }.into()),
        Err(UnpackError::Tar(err)) => Err(BuildError::Start { name: "tar".into(), err }),
        Err(UnpackError::Failed(status)) => Err(BuildError::Failed { name: "tar".into(), status }),
    }
}

async fn upload(receiver: &Receiver, layers: Vec<Layer>) -> Result<Vec<ImageLayer>, BuildError> {
    let mut uploaded = Vec::new();
    for layer in layers {
        uploaded.push(match layer {
            Layer::Reused(layer) => layer,
            Layer::New { id, params, file } => receiver.put_layer(&id, &params, &file).await?,
        });
    }
    Ok(uploaded)
}

/// Writes each environment variable's exact value to its own file.
fn write_env(env: &BTreeMap<String, String>, dir: &Path) -> Result<(), BuildError> {
    for (name, value) in env {
        if name.contains(['/', '\0']) || matches!(name.as_str(), "" | "." | "..") {
            output::warning(format_args!("{name:?} is not a valid variable name: buildpacks will not see it"));
            continue;
        }
        let path = dir.join(name);
        std::fs::write(&path, value).map_err(FileError::at("write", &path))?;
    }
    Ok(())
}

/// Runs the buildpacks. Returns the process types, and the source's modification time in seconds since 1970.
fn compile(
    order: &BuildOrder,
    dirs: &BuildDirs,
    absent: &AbsentParts,
    workspace: &mut Workspace,
) -> Result<(ProcessConfig, u64), BuildError> {
    let time = files::touch_all(&dirs.app, &workspace.restored_names()).map_err(FileError::at("inspect", &dirs.app))?;
    Ok((workspace.watch(&dirs.app, || run_buildpacks(order, dirs, absent, time))?, time))
}

fn run_buildpacks(
    order: &BuildOrder,
    dirs: &BuildDirs,
    absent: &AbsentParts,
    time: u64,
) -> Result<ProcessConfig, BuildError> {
    let mut hooks = Hooks::new(order, dirs, time)?;
    encoding::normalize(&dirs.app)?;
    slugignore::remove(&hooks, dirs)?;
    let profiles = dirs.app.join(".profile.d");
    match std::fs::create_dir(&profiles).and_then(|()| user::chown(&profiles)) {
        Err(err) if err.kind() == io::ErrorKind::AlreadyExists => {}
        created => created.map_err(FileError::at("make", &profiles))?,
    }

    // A Procfile that cannot be read is reported below. One that can may spare the build a second start at its end.
    if let Ok(declared) = ProcessConfig::read(&dirs.app) {
        absent.require_for_commands(&dirs.app, declared.process_types.values())?;
    }
    let detected = buildpack::run(order, dirs, absent, &mut hooks)?;

    let discovered = processes::discover(&dirs.app, &detected)?;
    absent.require_for_commands(&dirs.app, discovered.process_types.values())?;
    Ok(discovered)
}
