//! `flynn resource clone` and `flynn resource move`

use flynn_controller_client::Client;
use flynn_types::controller::{Processes, ResourceAttachment, Tags};
use flynn_types::engine::ResourceOptions;

use super::{add, explain, find, find_anywhere, label, provision};
use crate::commands::scale;
use crate::failure::Failure;
use crate::{deploy, output};

const SCALE_TIMEOUT_SECS: u64 = 300;

pub(super) async fn clone(
    controller: &Client,
    app: &str,
    reference: &str,
    name: &str,
    options: ResourceOptions,
) -> Result<(), Failure> {
    let original = find_anywhere(controller, reference).await?;
    add(controller, app, &original.provider_id, name, &ResourceOptions { copy_of: Some(original.id), ..options }).await
}

/// Stops the app's jobs first, because the copy would lack what they write meanwhile.
pub(super) async fn relocate(
    controller: &Client,
    app: &str,
    reference: &str,
    options: ResourceOptions,
) -> Result<(), Failure> {
    let old = find(controller, app, reference).await?;
    if old.resource.apps.len() > 1 {
        return Err(Failure::new("other apps use this resource too")
            .hint("detach it there, and attach the moved one afterwards"));
    }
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
    let switched = copy_and_switch(controller, app, &old, options).await;
    switched.and(scale_to(controller, app, counts).await)
}

async fn copy_and_switch(
    controller: &Client,
    app: &str,
    old: &ResourceAttachment,
    options: ResourceOptions,
) -> Result<(), Failure> {
    let options = ResourceOptions { copy_of: Some(old.resource.id.clone()), ..options };
    let new = provision(controller, app, &old.resource.provider_id, "", &options).await?;

    let former = format!("OLD_{:.8}", old.resource.id.to_uppercase());
    controller.attach_resource(app, &old.resource, &former, false).await?;
    controller.attach_resource(app, &new, &old.name, old.is_main).await?;
    deploy::redeploy(controller, app, &format!("Move {}", label(old))).await?;

    output::message(&format!(
        "The old copy stays attached. `flynn resource remove {} {former}` deletes it.",
        old.provider_name
    ));
    explain(controller, app, &new).await
}

async fn scale_to(controller: &Client, app: &str, counts: Processes) -> Result<(), Failure> {
    if counts.is_empty() {
        return Ok(());
    }
    let release = controller.current_release(app).await?;
    scale::scale_and_wait(controller, &scale::request(app, release.id, counts, Tags::new()), SCALE_TIMEOUT_SECS).await
}
