//! `flynn kill`

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn kill <job>...

Stop jobs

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
            }
        }
    }
    if failed { Err(Failure::new("Could not kill all jobs.")) } else { Ok(()) }
}
