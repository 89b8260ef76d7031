//! The endpoints of the host API that update the system and reboot. They run only the host's own settings.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::Method;
use axum::{Json, Router};
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Identities, Rule};
use flynn_types::error::ApiError;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

pub(crate) const PATCH_PATH: &str = "/host/patch";
pub(crate) const REBOOT_PATH: &str = "/host/reboot";
/// Debian's and Ubuntu's packages create it, and a reboot removes it.
const REBOOT_REQUIRED: &str = "/run/reboot-required";
const LINES_IN_ERROR: usize = 5;

/// Installs the distribution's updates. Debian asks for no reboot after a new kernel, so this does.
pub const DEFAULT_PATCH_COMMAND: &str = "export DEBIAN_FRONTEND=noninteractive; apt-get update; \
    apt-get -y -o DPkg::Lock::Timeout=1800 -o Dpkg::Options::=--force-confold --with-new-pkgs upgrade; \
    newest=$(ls -v /boot/vmlinuz-* | tail -n 1); \
    [ \"${newest:-/boot/vmlinuz-$(uname -r)}\" = \"/boot/vmlinuz-$(uname -r)\" ] || touch /run/reboot-required";

/// A host's shell commands.
#[derive(Clone, Debug)]
pub struct Commands {
    pub patch: String,
    pub reboot: String,
    /// Gets the output of the last patch. A pipe would end the command when the updates restart the daemon.
    pub log: PathBuf,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PatchStatus {
    pub(crate) needs_reboot: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PatchQuery {
    reboot: bool,
}

struct Shared {
    commands: Commands,
    /// Whether the reboot was started. Locked while a command runs.
    is_rebooting: Mutex<bool>,
}

fn endpoints() -> Endpoints<Arc<Shared>> {
    Endpoints::default()
        .route(Method::GET, PATCH_PATH, Allow::HOST_CONTROLLERS, status)
        .route(Method::POST, PATCH_PATH, Allow::HOST_CONTROLLERS, patch)
        .route(Method::POST, REBOOT_PATH, Allow::HOST_CONTROLLERS, reboot)
}

pub fn rules() -> Vec<Rule> {
    endpoints().into_rules()
}

pub fn router(commands: Commands, identities: Identities) -> Router {
    endpoints().into_routes(Arc::new(Shared { commands, is_rebooting: Mutex::new(false) }), identities)
}

async fn status() -> Json<PatchStatus> {
    Json(PatchStatus { needs_reboot: Path::new(REBOOT_REQUIRED).exists() })
}

async fn patch(State(shared): State<Arc<Shared>>, Query(query): Query<PatchQuery>) -> Result<(), Failure> {
    // In its own task, so that the lock outlasts a client that disconnects.
    let patched = tokio::spawn(async move {
        let _lock = shared.is_rebooting.lock().await;
        run(&shared.commands.patch, &shared.commands.log).await?;
        if query.reboot { File::create(REBOOT_REQUIRED).map(drop) } else { Ok(()) }
    });
    patched.await.map_err(io::Error::other).flatten().map_err(|err| failure(&err))
}

async fn reboot(State(shared): State<Arc<Shared>>) -> Result<(), Failure> {
    let mut is_rebooting = shared.is_rebooting.lock().await;
    if !*is_rebooting {
        let log = shared.commands.log.with_file_name("reboot.log");
        run(&shared.commands.reboot, &log).await.map_err(|err| failure(&err))?;
        *is_rebooting = true;
    }
    Ok(())
}

async fn run(line: &str, log: &Path) -> io::Result<()> {
    let output = File::create(log)?;
    let mut command = tokio::process::Command::new("sh");
    let status =
        command.args(["-ec", line]).stdin(Stdio::null()).stderr(output.try_clone()?).stdout(output).status().await?;
    if status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&std::fs::read(log)?).into_owned();
    let lines: Vec<_> = text.lines().collect();
    let last = lines[lines.len().saturating_sub(LINES_IN_ERROR)..].join("\n");
    Err(io::Error::other(format!("the command ended with {status}; {} ends with:\n{last}", log.display())))
}

fn failure(err: &io::Error) -> Failure {
    ApiError::conflict(err.to_string()).into()
}
