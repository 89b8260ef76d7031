//! `flynn resource clone`, `move` and `restore`

use flynn_controller_client::Client;
use flynn_types::backup::LATEST;
use flynn_types::controller::{Processes, ResourceAttachment, Tags};
use flynn_types::engine::{ResourceOptions, TenantId};

use super::{add, explain, find, find_anywhere, label, provision};
use crate::commands::scale;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{deploy, output, times};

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
    refuse_shared(&old)?;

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
    let switched = copy_and_switch(controller, app, &old, options, "Move").await;
    switched.and(scale_to(controller, app, counts).await)
}

pub(super) async fn restore(controller: &Client, app: &str, arguments: &Arguments) -> Result<(), Failure> {
    let (at, backup) = (times::past(arguments, "--at")?, arguments.value("--backup"));
    if arguments.has("--replace") && arguments.has("--as") {
        return Err(Failure::new("with --replace, the copy gets the name of the resource: leave --as out"));
    }
    let old = match arguments.value("<resource>") {
        Some(reference) => find(controller, app, reference).await?,
        None => only_database(controller, app).await?,
    };

    // The copy of a dedicated database must not crowd a shared server.
    let mut options = ResourceOptions::default();
    if let Some(name) =
        TenantId::parse(&old.resource.external_id).map(|id| id.instance).filter(|name| name.dedicated.is_some())
    {
        options = ResourceOptions::of_instance(name, &controller.current_release(&name.to_string()).await?);
    }
    options.copy_of = Some(old.resource.id.clone());
    options.backup = backup.or(at.is_none().then_some(LATEST)).map(str::to_owned);
    options.at = at;

    if arguments.has("--replace") {
        refuse_shared(&old)?;
        copy_and_switch(controller, app, &old, options, "Restore").await
    } else {
        add(controller, app, &old.resource.provider_id, arguments.value("--as").unwrap_or_default(), &options).await
    }
}

/// Returns the only main resource. A Redis beside a database does not count.
async fn only_database(controller: &Client, app: &str) -> Result<ResourceAttachment, Failure> {
    let mut mains = super::attachments(controller, app).await?;
    mains.retain(|it| it.is_main);
    if mains.len() > 1 {
        mains.retain(|it| it.provider_name != "redis");
    }
    mains
        .pop()
        .filter(|_| mains.is_empty())
        .ok_or_else(|| Failure::new("name the resource to restore, such as postgres"))
}

fn refuse_shared(old: &ResourceAttachment) -> Result<(), Failure> {
    if old.resource.apps.len() > 1 {
        return Err(
            Failure::new("other apps use this resource too").hint("detach it there, and attach the new one afterwards")
        );
    }
    Ok(())
}

async fn copy_and_switch(
    controller: &Client,
    app: &str,
    old: &ResourceAttachment,
    options: ResourceOptions,
    verb: &str,
) -> Result<(), Failure> {
    let options = ResourceOptions { copy_of: Some(old.resource.id.clone()), ..options };
    let new = provision(controller, app, &old.resource.provider_id, "", &options).await?;

    let former = format!("OLD_{:.8}", old.resource.id.to_uppercase());
    controller.attach_resource(app, &old.resource, &former, false).await?;
    controller.attach_resource(app, &new, &old.name, old.is_main).await?;
    deploy::redeploy(controller, app, &format!("{verb} {}", label(old))).await?;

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
