//! `flynn kill`

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn kill <job>...

Stop jobs

A <job> is an id, or a name such as web.1.
Jobs of a process type are restarted; to have fewer of them, use `flynn scale`.
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let mut failed = false;
    for job in arguments.values("<job>") {
        match controller.kill_job(app, job).await {
            Ok(()) => output::message(&format!("Job {job} killed.")),
            Err(err) => {
                failed = true;
                if let Failure::Message { text, .. } = err.into() {
                    output::message(&format!("ERROR: could not kill job {job}: {text}"));
                }
                if controller.app_release(app).await.ok().flatten().is_some_and(|it| it.processes.contains_key(job)) {
                    output::message(&format!(
                        "{job} is a process type: use `flynn kill {job}.1` or `flynn restart {job}`."
                    ));
                }
            }
        }
    }
    if failed { Err(Failure::new("Could not kill all jobs.")) } else { Ok(()) }
}
