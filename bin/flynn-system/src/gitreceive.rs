//! `flynn-system gitreceive` and its related commands: the git hook, `flynn-receiver` and `taffy`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use clap::Args;
use flynn_blobstore_client::{Blobstore, DISCOVERED};
use flynn_build_env::BuildEnv;
use flynn_controller_client::Client;
use flynn_gitreceive::{
    Author, Changes, Config, DeployRequest, HookError, Origin, Output, Peers, ServerConfig, Stacks, pre_receive,
    receive, serve,
};
use flynn_types::build::BUILD_ENV_APP;
use flynn_types::id::ReleaseId;
use flynn_types::resource::{ResourceType, parse_value};
use tokio_util::sync::CancellationToken;

use crate::component::{self, Component, var};
use crate::controller_key;

/// Port without `PORT`.
const DEFAULT_PORT: u16 = 5000;
/// Where the controller is found without `CONTROLLER_URL`.
const CONTROLLER: &str = "http://controller.discoverd";
/// The default of `TARRECEIVE_URL`.
const IMAGES: &str = "http://tarreceive.discoverd";
const DEFAULT_MAX_PUSH_BYTES: u64 = 8 << 30;
/// Covers pulling a base image from a registry and packing layers.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(1800);

/// `flynn-receiver APP REVISION`, with the code as a tar at the standard input.
#[derive(Args)]
pub(crate) struct Options {
    app: String,
    revision: String,
    #[command(flatten)]
    release: ReleaseOptions,
}

/// `taffy APP REPOSITORY BRANCH REVISION`.
#[derive(Args)]
pub(crate) struct TaffyOptions {
    app: String,
    /// As `git clone` takes it
    repository: String,
    branch: String,
    /// A commit of the branch
    revision: String,
    #[command(flatten)]
    release: ReleaseOptions,
}

#[derive(Args)]
struct ReleaseOptions {
    /// For the environment of the release
    #[arg(short, long, value_name = "VAR=VAL", value_parser = pair)]
    env: Vec<(String, String)>,
    /// For the metadata of the release
    #[arg(short, long, value_name = "KEY=VAL", value_parser = pair)]
    meta: Vec<(String, String)>,
}

fn pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').ok_or_else(|| format!("invalid var format: {text:?}"))?;
    Ok((pair.0.to_owned(), pair.1.to_owned()))
}

/// Serves git until shutdown.
pub(crate) fn run() -> anyhow::Result<()> {
    component::run("gitreceive", start)
}

async fn start(component: Component) -> anyhow::Result<()> {
    // Check the configuration at start-up instead of on the first push.
    let receiver = config()?;
    let config = ServerConfig {
        controller: controller(),
        receiver,
        peers: component.discovery()?.zip(var("FLYNN_JOB_ID")).map(|(discoverd, job_id)| Peers { discoverd, job_id }),
        max_push_bytes: component::size("MAX_PUSH_SIZE", DEFAULT_MAX_PUSH_BYTES)?,
        work_dir: std::env::temp_dir(),
        program: std::env::current_exe().context("find the program itself")?,
        version: crate::version().to_owned(),
    };
    let listener = component.listen(DEFAULT_PORT).await?;
    Ok(serve(config, listener, component.shutdown).await?)
}

/// Runs git's pre-receive hook.
pub(crate) fn run_hook() -> ExitCode {
    let out = Output::for_git(std::io::stdout());
    let deployed = runtime().and_then(|runtime| {
        let config = Author::from_vars(&var).sign(config()?);
        match runtime.block_on(pre_receive(&config, &var, &out)) {
            Err(HookError::Refused(reason)) => Ok(Err(reason)),
            deployed => Ok(Ok(deployed?)),
        }
    });
    match deployed {
        Ok(Err(reason)) => {
            out.print_line(&reason);
            ExitCode::FAILURE
        }
        deployed => exit_code(deployed.map(drop), &out),
    }
}

/// Deploys a tar.
pub(crate) fn run_receiver(options: Options) -> ExitCode {
    let out = Output::plain(std::io::stdout());
    let deployed = runtime().and_then(|runtime| {
        let config = config()?;
        let mut source = tempfile::NamedTempFile::new().context("make a file for the code")?;
        std::io::copy(&mut std::io::stdin(), &mut source).context("read the code from the standard input")?;
        let changes = options.release.changes();
        let source: PathBuf = Path::new(source.path()).to_owned();
        let request = DeployRequest {
            app: options.app,
            revision: options.revision,
            message: String::new(),
            changes,
            source,
            large_folders: None,
        };
        Ok(runtime.block_on(receive(&config, &request, &out, &CancellationToken::new()))?)
    });
    exit_code(deployed, &out)
}

/// Deploys code from a remote git repository.
pub(crate) fn run_taffy(options: TaffyOptions) -> ExitCode {
    let out = Output::plain(std::io::stdout());
    let deployed = runtime().and_then(|runtime| {
        let mut config = config()?;
        let folder = tempfile::tempdir().context("make a folder for the code")?;
        let TaffyOptions { app, repository: url, branch, revision, release } = options;
        out.print_line(&format!("-----> Fetching {branch} of {url}..."));
        let origin = Origin { url, branch, revision };
        let job = var("FLYNN_JOB_ID").unwrap_or_default();
        runtime.block_on(async {
            let settings = config.controller.app_release(BUILD_ENV_APP).await.context("read the build settings")?;
            config.build_env = BuildEnv::from_prefixed(settings.into_iter().flat_map(|release| release.env));
            let mut request = DeployRequest::from_origin(&config, &app, &origin, &job, folder.path()).await?;
            request.changes.extend(release.changes());
            Ok(receive(&config, &request, &out, &CancellationToken::new()).await?)
        })
    });
    exit_code(deployed, &out)
}

impl ReleaseOptions {
    fn changes(self) -> Changes {
        Changes { env: self.env.into_iter().collect(), meta: self.meta.into_iter().collect() }
    }
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread().enable_all().build()?)
}

fn exit_code(result: anyhow::Result<()>, out: &Output) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(err) => {
            out.print_line(&format!("ERROR: {err:#}"));
            ExitCode::FAILURE
        }
    }
}

fn controller() -> String {
    var("CONTROLLER_URL").unwrap_or_else(|| CONTROLLER.to_owned())
}

fn blobstore() -> Blobstore {
    Blobstore::new(&var("BLOBSTORE_URL").unwrap_or_else(|| DISCOVERED.to_owned()), var("BLOBSTORE_KEY").as_deref())
}

fn config() -> anyhow::Result<Config> {
    let required = |name: &str| var(name).ok_or_else(|| anyhow!("missing {name} env var"));
    let memory = var("SLUGBUILDER_DEFAULT_MEMORY_LIMIT");
    let authenticate = |client| controller_key::authenticate(client, "gitreceive", "CONTROLLER_KEY");
    let images = flynn_http::Client::new(&var("TARRECEIVE_URL").unwrap_or_else(|| IMAGES.to_owned()));
    Ok(Config {
        controller: Client::authorized(authenticate(flynn_http::Client::new(&controller()))?),
        blobstore: blobstore(),
        images: authenticate(images)?.with_timeout(IMAGE_TIMEOUT).with_stall_limit(IMAGE_TIMEOUT),
        stacks: Stacks::from_env(var).context("missing SLUGBUILDER_13_IMAGE_ID or SLUGRUNNER_13_IMAGE_ID env var")?,
        ip: component::address()?,
        release_id: ReleaseId::new(required("FLYNN_RELEASE_ID")?),
        build_memory: memory.and_then(|text| parse_value(ResourceType::Memory, &text).ok()),
        build_env: BuildEnv::of_process(),
        ssh_client_key: var("SSH_CLIENT_KEY").unwrap_or_default().into(),
        ssh_client_hosts: var("SSH_CLIENT_HOSTS").unwrap_or_default(),
    })
}
