//! `flynn resource add`

use flynn_controller_client::Client;
use flynn_types::controller::NewPendingChange;
use flynn_types::engine::ResourceOptions;

use super::{attachments, check_provider, deploy_attachments, explain, provision};
use crate::deploy::{self, WaitUntil};
use crate::failure::Failure;
use crate::output;
use crate::usage::Arguments;

pub(super) async fn run(
    controller: &Client,
    app: &str,
    arguments: &Arguments,
    options: &ResourceOptions,
) -> Result<(), Failure> {
    let providers = arguments.values("<provider>");
    let name = arguments.value("--as").unwrap_or_default();
    if providers.len() > 1 && (!name.is_empty() || options.cache) {
        return Err(Failure::new("--as and --cache are for one resource: add that one first, with --no-restart"));
    }

    // A mistake in the last word must not leave the earlier resources behind.
    for provider in &providers {
        check_provider(controller, provider).await?;
    }
    if !name.is_empty() {
        attachments(controller, app).await?;
    }
    deploy::check_not_half_restored(controller, app).await?;
    let is_postponed = deploy::is_postponed(controller, app, arguments).await?;

    // One after another, because the order decides which resource gets DATABASE_URL.
    let mut resources = Vec::new();
    let mut outcome = Ok(());
    for provider in &providers {
        match provision(controller, app, provider, name, options).await {
            Ok(resource) => resources.push(resource),
            Err(failure) if resources.is_empty() => return Err(failure),
            Err(failure) => {
                let created = providers[..resources.len()].join(", ");
                output::message(&format!("{provider} cannot be created, so the app gets only {created}."));
                outcome = Err(failure);
                break;
            }
        }
    }

    let mut release = String::new();
    if is_postponed {
        let description = format!("Attach {}", providers[..resources.len()].join(", "));
        deploy::postpone(controller, app, &NewPendingChange { description, ..NewPendingChange::default() }).await?;
    } else {
        let id = deploy_attachments(controller, app, &resources, WaitUntil::of(arguments)).await?;
        release = format!(" and release {id}");
    }

    for resource in &resources {
        output::message(&format!("Created resource {}{release}.", resource.id));
        explain(controller, app, &resource.id).await?;
    }
    outcome
}
