//! The operation that applies a plan.
//!
//! A step starts an app without waiting for it, unless a later app depends on it. Many files have no `depends_on`, and rely on
//! all services starting at about the same time.

mod code;
mod databases;
mod finish;
mod notes;
mod prepare;
mod rollout;
mod run_once;
mod step;
mod watch;

use std::sync::Arc;

use async_trait::async_trait;
use flynn_core::ApiState;
use flynn_core::operations::run_step;
use flynn_operations::{Attempt, Kind, StepError};

pub(crate) use notes::{AppNotes, Notes, Order};
use step::Step;

pub(crate) const KIND: &str = "project-apply";

/// Returns the name and the description of each step.
pub(crate) fn steps(order: &Order, notes: &Notes) -> Vec<(String, String)> {
    let description = &order.goal.description;
    let mut steps = vec![("begin".to_owned(), "Save the present state".to_owned())];
    if !description.databases.is_empty() {
        steps.push(("databases".to_owned(), "Attach the databases".to_owned()));
    }
    for (service, code) in &order.builds {
        let text = if code.image.is_empty() { format!("Build {service}") } else { format!("Fetch {}", code.image) };
        steps.push((format!("code {service}"), text));
    }

    steps.push(("prepare".to_owned(), "Create the releases".to_owned()));
    for service in description.start_order().into_iter().filter(|service| notes.apps.contains_key(*service)) {
        let app = &description.apps[service];
        let awaited: Vec<_> = app.depends_on.iter().filter(|other| notes.apps.contains_key(*other)).cloned().collect();
        let verb = if app.run_once { "Run" } else { "Start" };
        let condition = if awaited.is_empty() { String::new() } else { format!(", after {}", awaited.join(", ")) };
        steps.push((format!("start {service}"), format!("{verb} {service}{condition}")));
    }
    steps.push(("wait".to_owned(), "Wait until all apps are healthy".to_owned()));
    steps.push(("finish".to_owned(), "Switch the routes and schedules".to_owned()));
    steps
}

pub fn kind(api: &ApiState) -> Arc<dyn Kind> {
    Arc::new(Apply(api.clone()))
}

struct Apply(ApiState);

#[async_trait]
impl Kind for Apply {
    fn name(&self) -> &'static str {
        KIND
    }

    async fn run(&self, attempt: &Attempt) -> Result<(), StepError> {
        let notes = attempt.data()?;
        let work = Box::pin(async {
            // The last step has committed, and only its controller did not live to record that.
            let Some(mut step) = Step::load(&self.0, attempt, notes).await? else { return Ok(()) };
            match attempt.step.split_once(' ').unwrap_or((&attempt.step, "")) {
                ("begin", _) => step.begin().await,
                ("databases", _) => step.attach_databases().await,
                ("code", service) => step.build(service).await,
                ("prepare", _) => step.prepare().await,
                ("start", service) => step.start(service).await,
                ("wait", _) => step.wait_for_all().await,
                _ => step.finish().await,
            }
        });
        run_step(attempt, work).await
    }

    async fn undo(&self, attempt: &Attempt) -> Result<(), StepError> {
        let notes = attempt.data()?;
        let work = Box::pin(async {
            let Some(mut step) = Step::load(&self.0, attempt, notes).await? else { return Ok(()) };
            step.demote_databases().await?;
            match attempt.step.split_once(' ').unwrap_or((&attempt.step, "")) {
                ("begin", _) => step.delete_uploads(&mut *self.0.sql().await?).await,
                ("code", service) => step.cancel_build(service).await,
                ("prepare", _) => step.wait_until_back().await,
                ("start", service) => step.go_back(service).await,
                _ => Ok(()),
            }
        });
        run_step(attempt, work).await
    }
}
