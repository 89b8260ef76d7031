//! `flynn restart`

use crate::context::Context;
use crate::deploy::WaitUntil;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{deploy, jobs, output};

pub(super) const HELP: &str = "usage: flynn restart [--no-wait]
       flynn restart <job>

Restart an app, a process type or a job, without downtime

A <job> is a process type such as web, or a name such as web.1. Each job stops after its
replacement is up. A job with a volume has to stop first. Restarting the whole app also applies
the changes that `--no-restart` has collected.

Options:
  --no-wait  return once the new jobs are up
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let Some(reference) = arguments.value("<job>") else {
        let base = deploy::base(&controller, app).await?;
        let release = deploy::create_until(&controller, app, base, deploy::RESTART, WaitUntil::of(arguments)).await?;
        output::message(&format!("Restarted {app} with release {release}."));
        return Ok(());
    };

    for job in jobs::running(&controller, app, reference).await? {
        let name = jobs::label(&job);
        if job.kind.is_empty() {
            return Err(Failure::new(format!(
                "{name} is a one-off job, which nothing starts again: `flynn kill {name}` stops it"
            )));
        }

        // The autoscaler or the app's sleep may have stopped the job while earlier ones were replaced.
        let before = controller.jobs(app).await?;
        if jobs::has_stopped(&job, &before) {
            output::message(&format!("{name} has stopped in the meantime."));
            continue;
        }

        if !job.volume_ids.is_empty() {
            output::message(&format!("Expect a short pause: {name} stops before it starts again on its volume."));
        }
        jobs::wait_until_replaced(&controller, app, &job, &before, true).await?;
        output::message(&format!("Restarted {name}."));
    }
    Ok(())
}
