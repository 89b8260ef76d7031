//! `flynn operation`, and the follower that all commands use which start an operation.

use std::time::{Duration, Instant};

use chrono::Utc;
use flynn_controller_client::Client;
use flynn_types::operation::{Operation, OperationState, OperationStep, StepState};
use flynn_types::time::age;

use crate::context::Context;
use crate::deploy;
use crate::failure::Failure;
use crate::output::{self, Style};
use crate::progress::Progress;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn operation [--json]
       flynn operation follow [<id>]
       flynn operation cancel [<id>]

List, follow and cancel the long operations of an app

The cluster carries out an operation such as `flynn resource move`, also after the command that
started it has ended. `follow` shows the steps and waits for the result. `cancel` waits until the
steps are undone. Without an id, both take the app's newest operation.

Options:
  --json  as JSON
";

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Outlasts the restart of a controller, a failover of its database, and the replacement of controllers in an update.
pub(super) const OUTAGE_TIMEOUT: Duration = Duration::from_secs(300);
const OUTAGE_HINT: &str = "the cluster continues it, and `flynn operation follow` shows the result";
const ROLLED_BACK_HINT: &str = "that version does not continue it; if the app is stopped, start it with `flynn scale`";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let operations = operations_of(&controller, app).await?;

    match arguments.command()[..] {
        ["follow"] => {
            let operation = select(operations, app, arguments.value("<id>"))?;
            let ended = Follower::new(&controller, operation, true).wait().await?;
            check_succeeded(&ended)?;
            output::print_line(&format!("{}: succeeded.", ended.description))
        }
        ["cancel"] => {
            let operation = select(operations, app, arguments.value("<id>"))?;
            let undoing = controller.cancel_operation(&operation.app, &operation.id).await?;
            let ended = Follower::new(&controller, undoing, true).wait().await?;
            if !is_undone(&ended) {
                return Err(Failure::new(format!("operation {} has ended, but is not completely undone", ended.id)));
            }
            output::print_line(&format!("{}: {}.", ended.description, ended.state))
        }
        _ if arguments.has("--json") => output::print_json(&operations),
        _ => list(&operations),
    }
}

async fn operations_of(controller: &Client, app: &str) -> Result<Vec<Operation>, Failure> {
    match controller.operations(app).await? {
        Some(operations) => Ok(operations),
        None if controller.app(app).await?.is_none() => Err(deploy::app_not_found(controller, app).await),
        None => Err(Failure::new("this cluster has no operations: update it")),
    }
}

fn select(operations: Vec<Operation>, app: &str, id: Option<&str>) -> Result<Operation, Failure> {
    let found = operations.into_iter().find(|operation| id.is_none_or(|id| operation.id == id));
    found.ok_or_else(|| match id {
        Some(id) => Failure::not_found(format!("{app} has no operation {id}")).hint("`flynn operation` lists all"),
        None => Failure::new(format!("{app} has no operations")),
    })
}

fn list(operations: &[Operation]) -> Result<(), Failure> {
    let mut table = Table::with_header(["ID", "OPERATION", "STATE", "STARTED", "BY", "DETAIL"]);
    for operation in operations {
        let style = match operation.state {
            OperationState::Succeeded => Style::Good,
            OperationState::Failed | OperationState::Cancelled => Style::Bad,
            OperationState::Running | OperationState::Undoing => Style::Busy,
        };
        let detail = match operation.current_step() {
            Some(step) => step_line(step),
            None => operation.error.lines().next().unwrap_or_default().to_owned(),
        };
        table.row([
            Cell::from(operation.id.as_str()),
            Cell::from(operation.description.as_str()),
            Cell::styled(operation.state.as_str(), style),
            Cell::from(age(operation.created_at, Utc::now())),
            Cell::from(operation.author.as_str()),
            Cell::from(output::escape_controls(&detail)),
        ]);
    }
    table.print()
}

fn step_line(step: &OperationStep) -> String {
    match step.state {
        StepState::Undoing | StepState::Undone => format!("Undo: {}", step.description),
        _ => step.description.clone(),
    }
}

/// Fails with the reason of an operation that has failed or was cancelled.
pub(super) fn check_succeeded(operation: &Operation) -> Result<(), Failure> {
    if operation.state == OperationState::Succeeded {
        return Ok(());
    }

    if is_undone(operation) {
        output::message(&format!("{} was undone, and the app is as it was before.", operation.description));
    }
    Err(Failure::new(&operation.error))
}

/// A step stays failed if it could not be undone, or if the operation had become irreversible.
pub(super) fn is_undone(operation: &Operation) -> bool {
    operation.steps.iter().all(|step| step.state != StepState::Failed)
}

/// Polls an operation, and reports its changes on stderr. Leaving does not affect the operation.
pub(super) struct Follower<'a> {
    controller: &'a Client,
    operation: Operation,
    shows_steps: bool,
    /// The lines about steps that are on the screen.
    shown: Vec<String>,
    progress: Option<Progress>,
}

impl<'a> Follower<'a> {
    pub(super) fn new(controller: &'a Client, operation: Operation, shows_steps: bool) -> Self {
        Self { controller, operation, shows_steps, shown: Vec::new(), progress: None }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.operation.state.has_ended()
    }

    /// Waits until the operation has ended, prints its messages, and returns it.
    pub(super) async fn wait(mut self) -> Result<Operation, Failure> {
        self.show_steps();
        while !self.has_ended() {
            self.poll().await?;
        }

        for message in &self.operation.messages {
            output::message(message);
        }
        Ok(self.operation)
    }

    /// Pauses, and reads the operation again.
    pub(super) async fn poll(&mut self) -> Result<(), Failure> {
        let latest = self.fetch().await?;
        let previous = std::mem::replace(&mut self.operation, latest);
        self.show_steps();

        let Operation { retry_reason, progress_bytes, .. } = &self.operation;
        if !retry_reason.is_empty() && *retry_reason != previous.retry_reason {
            output::message(&format!("Trying again: {retry_reason}"));
        }
        match usize::try_from(progress_bytes - previous.progress_bytes) {
            Ok(added) if *progress_bytes > 0 => {
                self.progress.get_or_insert_with(|| Progress::new(false)).advance(added);
            }
            _ => self.progress = None,
        }
        Ok(())
    }

    async fn fetch(&self) -> Result<Operation, Failure> {
        // The app's id also finds the operation after a rename.
        let Operation { id, app, .. } = &self.operation;
        let deadline = Instant::now() + OUTAGE_TIMEOUT;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let (reason, hint) = match self.controller.operation(app, id).await {
                Ok(Some(operation)) => return Ok(operation),
                Ok(None) if matches!(self.controller.app(app).await, Ok(None)) => {
                    return Err(Failure::not_found("the app of the operation was deleted"));
                }
                Ok(None) => ("the controller is of an earlier version".to_owned(), ROLLED_BACK_HINT),
                Err(err) if err.is_retryable() => (err.to_string(), OUTAGE_HINT),
                Err(err) => return Err(err.into()),
            };

            if Instant::now() > deadline {
                let failure = Failure::new(format!("cannot follow operation {id} any more: {reason}"));
                return Err(failure.hint(hint));
            }
        }
    }

    /// Also names the steps that have begun and ended between two polls.
    fn show_steps(&mut self) {
        if !self.shows_steps {
            return;
        }

        let begun = self.operation.steps.iter().filter(|step| step.state != StepState::Pending);
        let mut lines: Vec<_> = begun.clone().map(|step| step.description.clone()).collect();
        lines.extend(
            begun.rev().filter(|step| matches!(step.state, StepState::Undoing | StepState::Undone)).map(step_line),
        );

        for line in lines {
            if !self.shown.contains(&line) {
                output::message(&format!("==> {line}"));
                self.shown.push(line);
            }
        }
    }
}
