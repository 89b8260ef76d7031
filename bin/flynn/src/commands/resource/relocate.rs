//! `flynn resource move`

use flynn_controller_client::Client;
use flynn_types::controller::{Processes, ResourceAttachment, Tags};
use flynn_types::engine::ResourceOptions;
use flynn_types::operation::MoveTarget;

use super::copy::{copy_and_switch, refuse_shared, report_result};
use super::find;
use crate::commands::operation::Follower;
use crate::commands::scale::{self, ScaleReporter};
use crate::failure::Failure;
use crate::output;

const SCALE_TIMEOUT_SECS: u64 = 300;

pub(super) async fn run(
    controller: &Client,
    app: &str,
    reference: &str,
    options: ResourceOptions,
) -> Result<(), Failure> {
    let old = find(controller, app, reference).await?;
    refuse_shared(&old)?;

    // Read before the request, so that no event of the move is missed.
    let newest_event = controller.newest_event().await?;
    let target = MoveTarget { dedicated: options.dedicated, memory_bytes: options.memory_bytes };
    let Some(operation) = controller.move_resource(app, &old.resource.id, target).await? else {
        return conduct(controller, app, &old, options).await;
    };
    output::message(&format!(
        "Started operation {}. It continues if you leave; `flynn operation cancel` undoes it.",
        operation.id
    ));

    // Scripts know the output of the two scale commands that the client used to send itself.
    let mut scaling = ScaleReporter::new(&operation.app, newest_event);
    let mut follower = Follower::new(controller, operation, output::stderr_is_terminal());
    while !follower.has_ended() {
        follower.poll().await?;
        scaling.print_new_events(controller).await?;
    }

    let ended = follower.wait().await?;
    report_result(controller, &ended).await
}

/// Does the steps from here, for a cluster without operations. Stops the app's jobs first, because the copy would lack what
/// they write meanwhile.
async fn conduct(
    controller: &Client,
    app: &str,
    old: &ResourceAttachment,
    options: ResourceOptions,
) -> Result<(), Failure> {
    let release = controller.current_release(app).await?;
    let mut counts = controller.counts(app, &release.id).await?.unwrap_or_default().processes;
    counts.retain(|_, count| *count > 0);
    if !counts.is_empty() {
        let words: String = counts.iter().map(|(kind, count)| format!(" {kind}={count}")).collect();
        output::message(&format!(
            "Stopping {app}. If this command is interrupted, start it again with `flynn scale` and these counts:{words}"
        ));
    }

    scale_to(controller, app, counts.keys().map(|kind| (kind.clone(), 0)).collect()).await?;
    let switched = copy_and_switch(controller, app, old, options, "Move").await;
    switched.and(scale_to(controller, app, counts).await)
}

async fn scale_to(controller: &Client, app: &str, counts: Processes) -> Result<(), Failure> {
    if counts.is_empty() {
        return Ok(());
    }
    let release = controller.current_release(app).await?;
    scale::scale_and_wait(controller, &scale::request(app, release.id, counts, Tags::new()), SCALE_TIMEOUT_SECS).await
}
