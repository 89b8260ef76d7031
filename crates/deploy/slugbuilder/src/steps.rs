//! From the order to the result.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use flynn_receiver_client::{FileError, Receiver, ReceiverError};
use flynn_slugrunner::Declared;
use flynn_types::build::{BuildOrder, BuildResult};
use flynn_types::image::ImageLayer;

use crate::files::{self, UnpackError, unpack};
use crate::folders::Folders;
use crate::hook::Hooks;
use crate::slug::Layer;
use crate::{BuildError, buildpack, cache, encoding, ignored, output, processes, slug, ssh, user};

/// Builds what the receiver at `url` orders. People read on standard output what happens.
///
/// # Errors
/// When there is no slug. The receiver does not learn it from here, but from the end of the job.
pub async fn build(url: &str, folders: &Folders) -> Result<(), BuildError> {
    let receiver = Receiver::new(url);
    receiver.while_wanted(steps(&receiver, folders)).await.unwrap_or(Err(BuildError::Abandoned))
}

async fn steps(receiver: &Receiver, folders: &Folders) -> Result<(), BuildError> {
    let order: BuildOrder = receiver.ask("/order", "ask what to build").await?;
    // Of everybody, as it is the folder for temporary files.
    let shared = std::fs::Permissions::from_mode(0o1777);
    std::fs::set_permissions(&folders.work, shared).map_err(FileError::at("open to all", &folders.work))?;
    for folder in folders.open_to_buildpacks() {
        user::make_folder(&folder).map_err(FileError::at("make", &folder))?;
    }
    user::enter(&folders.etc, &folders.etc, &folders.home())?;
    let (source, kept) = tokio::join!(fetch_source(receiver, folders), cache::fetch(receiver, folders));
    source?;
    write_env(&order.env, &folders.env())?;
    ssh::prepare(&order, folders)?;
    let (declared, time) = blocking({
        let (order, folders) = (order.clone(), folders.clone());
        move || compile(&order, &folders)
    })
    .await?;
    let slug = async {
        let folders = folders.clone();
        upload(receiver, blocking(move || slug::pack(&folders, time, &order.layers)).await?).await
    };
    let (layers, ()) = tokio::join!(slug, cache::keep(receiver, folders, kept));
    let result = BuildResult {
        process_types: declared.process_types,
        layers: layers?,
        entrypoint: slug::entrypoint(),
        ..BuildResult::default()
    };
    Ok(receiver.tell("/result", &result, "hand the result over").await?)
}

/// Runs what blocks beside the connection that tells whether somebody still waits.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BuildError> + Send + 'static,
) -> Result<T, BuildError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(err) => std::panic::resume_unwind(err.into_panic()),
    }
}

/// As the user: what a tar says about owners and paths can do no harm.
async fn fetch_source(receiver: &Receiver, folders: &Folders) -> Result<(), BuildError> {
    const WHAT: &str = "fetch the code";
    let source = receiver.open("/source", WHAT).await?.ok_or(BuildError::NoCode)?;
    match unpack(user::command("tar", &folders.app), source).await {
        Ok(()) => Ok(()),
        Err(UnpackError::Download(err)) => Err(ReceiverError::Request { what: WHAT, err }.into()),
        Err(UnpackError::Tar(err)) => Err(BuildError::Start { name: "tar".into(), err }),
        Err(UnpackError::Failed(status)) => Err(BuildError::Failed { name: "tar".into(), status }),
    }
}

async fn upload(receiver: &Receiver, layers: Vec<Layer>) -> Result<Vec<ImageLayer>, BuildError> {
    let mut there = Vec::new();
    for layer in layers {
        there.push(match layer {
            Layer::Known(layer) => layer,
            Layer::New { id, about, file } => receiver.put_layer(&id, &about, &file).await?,
        });
    }
    Ok(there)
}

/// A file for each variable, with exactly its value.
fn write_env(env: &BTreeMap<String, String>, folder: &Path) -> Result<(), BuildError> {
    for (name, value) in env {
        if name.contains(['/', '\0']) || matches!(name.as_str(), "" | "." | "..") {
            output::warning(format_args!("{name:?} is no name of a variable: buildpacks will not see it"));
            continue;
        }
        let path = folder.join(name);
        std::fs::write(&path, value).map_err(FileError::at("write", &path))?;
    }
    Ok(())
}

/// Lets buildpacks work on the files, and reads what they say. Returns the time of the code, too, in seconds since 1970.
fn compile(order: &BuildOrder, folders: &Folders) -> Result<(Declared, u64), BuildError> {
    let time = files::renew(&folders.app).map_err(FileError::at("look at", &folders.app))?;
    let mut hooks = Hooks::new(order, folders, time);
    encoding::normalize(folders)?;
    ignored::remove(&hooks, folders)?;
    let profiles = folders.app.join(".profile.d");
    match std::fs::create_dir(&profiles).and_then(|()| user::own(&profiles)) {
        Err(err) if err.kind() == io::ErrorKind::AlreadyExists => {}
        made => made.map_err(FileError::at("make", &profiles))?,
    }
    let recognised = buildpack::run(order, folders, &mut hooks)?;
    Ok((processes::discover(&folders.app, &recognised)?, time))
}
