//! `flynn resource clone` and `restore`

use flynn_controller_client::Client;
use flynn_types::backup::LATEST;
use flynn_types::controller::ResourceAttachment;
use flynn_types::engine::{ResourceOptions, TenantId};

use super::{add, explain, find, find_anywhere, label, provision};
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{deploy, output, times};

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

pub(super) fn refuse_shared(old: &ResourceAttachment) -> Result<(), Failure> {
    if old.resource.apps.len() > 1 {
        return Err(
            Failure::new("other apps use this resource too").hint("detach it there, and attach the new one afterwards")
        );
    }
    Ok(())
}

/// Returns the name under which a resource stays attached after a copy has replaced it.
pub(super) fn former_name(old: &ResourceAttachment) -> String {
    format!("OLD_{:.8}", old.resource.id.to_uppercase())
}

pub(super) async fn copy_and_switch(
    controller: &Client,
    app: &str,
    old: &ResourceAttachment,
    options: ResourceOptions,
    verb: &str,
) -> Result<(), Failure> {
    let options = ResourceOptions { copy_of: Some(old.resource.id.clone()), ..options };
    let new = provision(controller, app, &old.resource.provider_id, "", &options).await?;

    let former = former_name(old);
    controller.attach_resource(app, &old.resource, &former, false).await?;
    controller.attach_resource(app, &new, &old.name, old.is_main).await?;
    deploy::redeploy(controller, app, &format!("{verb} {}", label(old))).await?;

    output::message(&format!(
        "The old copy stays attached. `flynn resource remove {} {former}` deletes it.",
        old.provider_name
    ));
    explain(controller, app, &new.id).await
}
