//! `flynn-system build` and `flynn-system dockerfile`: build an app in a job of its own. And `/runner/init`, which starts what was built.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use flynn_slug::BuildDirs;
use flynn_types::build::BUILD_URL;

use crate::component::var;

/// Builds the slug that gitreceive requests.
pub(crate) fn run() -> anyhow::Result<ExitCode> {
    in_job(|url| async move {
        let built = flynn_slug::build(&url, &BuildDirs::default()).await;
        built.map_err(|err| (err.exit_status(), err.into()))
    })
}

/// Builds the image that gitreceive requests.
pub(crate) fn run_dockerfile() -> anyhow::Result<ExitCode> {
    in_job(|url| async move { flynn_dockerfile::build(&url).await.map_err(|err| (err.exit_status(), err.into())) })
}

/// Runs a build against the URL in the job's environment. The developer sees the job's output. A failed `build` returns
/// the job's exit status with its error.
fn in_job<F>(build: impl FnOnce(String) -> F) -> anyhow::Result<ExitCode>
where
    F: Future<Output = Result<(), (u8, anyhow::Error)>>,
{
    let url = var(BUILD_URL).with_context(|| format!("{BUILD_URL} is not set: gitreceive must start the build"))?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let built = runtime.block_on(build(url));
    // Do not wait for leftover build tasks; they stop with the job.
    runtime.shutdown_background();
    let Err((status, err)) = built else { return Ok(ExitCode::SUCCESS) };
    #[expect(clippy::print_stderr, reason = "for the developer, who reads the job's output")]
    {
        eprintln!(" !     {err:#}");
        for shortage in flynn_slug::exceeded_limits() {
            eprintln!(" !     {shortage}");
        }
    }
    Ok(ExitCode::from(status))
}

/// Whether the program was called as the entry point of slugs.
pub(crate) fn is_runner(program: &Path) -> bool {
    program.ends_with("runner/init")
}

/// Replaces this process with the command of a slug's job.
pub(crate) fn start(arguments: &[String]) -> anyhow::Result<!> {
    flynn_slug::start(&BuildDirs::default().app, arguments).map_err(anyhow::Error::from)
}
