//! Where images come from: a file, this machine's engine, a registry.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use flynn_oci::{Image, Logins, Reference};

use crate::context::variable;
use crate::failure::Failure;
use crate::output;

/// The architecture of the cluster's hosts.
const ARCHITECTURE: &str = "amd64";
/// Container engines with compatible command lines.
const ENGINES: [&str; 2] = ["docker", "podman"];

/// An image and the temporary file that it may be read from.
pub(super) struct OpenedImage {
    pub(super) image: Image,
    _saved: Option<tempfile::TempPath>,
}

/// Looks for an image in this order: an archive, a local engine, a registry.
pub(super) async fn find(name: &str) -> Result<OpenedImage, Failure> {
    if is_archive(Path::new(name)) {
        return Ok(OpenedImage { image: Image::from_archive(Path::new(name), ARCHITECTURE)?, _saved: None });
    }
    if name.starts_with(['/', '.']) && !Path::new(name).exists() {
        return Err(Failure::new(format!("{name}: no such file or directory")));
    }
    for engine in ENGINES {
        if has(engine, name) {
            output::message(&format!("exporting image with '{engine} save {name}'"));
            let saved = save(engine, name)?;
            return Ok(OpenedImage { image: Image::from_archive(&saved, ARCHITECTURE)?, _saved: Some(saved) });
        }
    }
    let reference: Reference = name.parse().map_err(|err: flynn_oci::InvalidReference| {
        Failure::new(err.to_string()).hint("an image is an archive, or the name of one in docker or in a registry")
    })?;
    output::message(&format!("fetching image {reference}"));
    let login = Logins::read(login_files())?.of(reference.registry());
    let image = Image::from_registry(&reference, login, ARCHITECTURE).await;
    let image = image.map_err(|err| match err {
        flynn_oci::Error::Refused { .. } => {
            let login = format!("`docker login {}` or `podman login {0}` logs in", reference.registry());
            Failure::from(err).hint(login)
        }
        err => err.into(),
    })?;
    Ok(OpenedImage { image, _saved: None })
}

/// Any existing file counts as an archive; a directory only if it has a manifest.
fn is_archive(path: &Path) -> bool {
    path.is_file() || ["index.json", "manifest.json"].iter().any(|file| path.join(file).is_file())
}

fn has(engine: &str, name: &str) -> bool {
    let mut command = Command::new(engine);
    command.args(["image", "inspect", "--format", "{{.Id}}", name]);
    let quiet = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    quiet.status().is_ok_and(|status| status.success())
}

fn save(engine: &str, name: &str) -> Result<tempfile::TempPath, Failure> {
    let (file, path) = tempfile::NamedTempFile::new()?.into_parts();
    let mut command = Command::new(engine);
    let saved = command.args(["save", name]).stdin(Stdio::null()).stdout(file).stderr(Stdio::piped()).output();
    let saved = saved.map_err(|err| Failure::new(format!("{engine} save: {err}")))?;
    if saved.status.success() {
        return Ok(path);
    }
    Err(Failure::new(format!("{engine} save: {}", String::from_utf8_lossy(&saved.stderr).trim())))
}

/// Returns the files in which `docker login` and `podman login` store credentials.
fn login_files() -> Vec<PathBuf> {
    let directory = |name: &str| variable(name).map(PathBuf::from);
    let home = directory(if cfg!(windows) { "USERPROFILE" } else { "HOME" });
    let docker = directory("DOCKER_CONFIG").or_else(|| home.as_ref().map(|home| home.join(".docker")));
    let podman = [
        directory("REGISTRY_AUTH_FILE"),
        directory("XDG_RUNTIME_DIR").map(|directory| directory.join("containers/auth.json")),
        home.map(|home| home.join(".config/containers/auth.json")),
    ];
    docker.map(|directory| directory.join("config.json")).into_iter().chain(podman.into_iter().flatten()).collect()
}
