//! `flynn cp`

use std::io;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use flynn_controller_client::Client;
use flynn_types::error::with_causes;
use flynn_types::init::INIT_PATH;

use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{attach, jobs, output};

pub(super) const HELP: &str = "usage: flynn cp <source> <destination>

Copy a file or a folder to or from a running job

One of the two is JOB:PATH, as in web.1:/data/report.csv. If the destination is an existing
folder, the copy goes into it. Files outside of a volume are gone when the job stops.
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let [source, destination] = ["<source>", "<destination>"].map(|name| arguments.value(name).unwrap_or_default());
    match (in_job(source), in_job(destination)) {
        (Some((job, path)), None) => download(&controller, app, job, path, destination.into()).await,
        (None, Some((job, path))) => upload(&controller, app, job, path, source.into()).await,
        _ => Err(Failure::new("exactly one of the two paths must be in a job, as in web.1:/data")),
    }
}

/// Splits `JOB:PATH`. A single letter is a drive of Windows.
fn in_job(text: &str) -> Option<(&str, &str)> {
    let (job, path) = text.split_once(':').filter(|(job, _)| job.len() > 1 && !job.contains(['/', '\\']))?;
    Some((job, if path.is_empty() { "." } else { path }))
}

/// As with `cp`, `folder/.` stands for the folder's content.
fn name_of(path: &Path) -> String {
    let name = path.file_name().filter(|_| !path.to_string_lossy().ends_with("/."));
    name.unwrap_or_default().to_string_lossy().into_owned()
}

async fn download(controller: &Client, app: &str, job: &str, path: &str, local: PathBuf) -> Result<(), Failure> {
    let job = jobs::first(controller, app, job).await?;
    let (mut reader, writer) = io::pipe()?;
    let (name, target) = (name_of(Path::new(path)), local.clone());
    let unpacking = std::thread::spawn(move || {
        let unpacked = flynn_file_copy::unpack(&mut reader, &target, name.as_ref());
        // A broken pipe would hide the real error.
        io::copy(&mut reader, &mut io::sink()).and(unpacked)
    });

    let args = [INIT_PATH, "pack", path].map(str::to_owned).into();
    let sent = attach::exec(controller, app, &job.id, args, Some((Box::new(io::empty()), Box::new(writer)))).await;
    sent.and(result_of(unpacking, &local))
}

async fn upload(controller: &Client, app: &str, job: &str, path: &str, local: PathBuf) -> Result<(), Failure> {
    local.metadata().map_err(|err| Failure::new(format!("{}: {err}", local.display())))?;
    let job = jobs::first(controller, app, job).await?;
    let (reader, mut writer) = io::pipe()?;
    let source = local.clone();
    let packing = std::thread::spawn(move || flynn_file_copy::pack(&source, &mut writer));

    let args = [INIT_PATH, "unpack", path, &name_of(&local)].map(str::to_owned).into();
    let received = attach::exec(controller, app, &job.id, args, Some((Box::new(reader), Box::new(io::sink())))).await;
    // The thread may be waiting for a job that has stopped reading.
    if received.is_ok() || packing.is_finished() { result_of(packing, &local).and(received) } else { received }
}

fn result_of(thread: JoinHandle<io::Result<Vec<String>>>, local: &Path) -> Result<(), Failure> {
    let result = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    let warnings = result.map_err(|err| Failure::new(format!("{}: {}", local.display(), with_causes(&err))))?;
    for warning in warnings {
        output::message(&format!("Warning: {warning}."));
    }
    Ok(())
}
