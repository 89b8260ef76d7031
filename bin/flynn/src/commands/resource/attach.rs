//! `flynn resource attach`

use std::slice;

use flynn_controller_client::Client;
use flynn_types::controller::{NewPendingChange, Resource};

use super::{attachments, deploy_attachments, explain, find, find_anywhere, label};
use crate::deploy::WaitUntil;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{deploy, output};

pub(super) async fn run(controller: &Client, app: &str, arguments: &Arguments) -> Result<(), Failure> {
    let name = arguments.value("--as").unwrap_or_default();
    let present = attachments(controller, app).await?;
    // The names of resources are in upper case, so none of them is also the name of an app.
    let reference = arguments.value("<resource>").unwrap_or_default();
    let resource = match present.iter().find(|it| !it.name.is_empty() && it.name == reference) {
        Some(own) => own.resource.clone(),
        None => find_anywhere(controller, reference).await?,
    };
    let id = &resource.id;
    let present_name = present.iter().find(|it| it.resource.id == *id).map_or("", |it| it.name.as_str());
    let is_renamed = !present_name.is_empty() && !name.is_empty() && !name.eq_ignore_ascii_case(present_name);

    deploy::check_not_half_restored(controller, app).await?;
    if deploy::is_postponed(controller, app, arguments).await? {
        controller.attach_resource(app, &resource, name, false).await?;
        let description = format!("Attach {}", label(&find(controller, app, id).await?));
        deploy::postpone(controller, app, &NewPendingChange { description, ..NewPendingChange::default() }).await?;
        output::message(&format!("Attached resource {id}."));
    } else {
        let release = if is_renamed {
            rename(controller, app, &resource, present_name, name).await?
        } else {
            controller.attach_resource(app, &resource, name, false).await?;
            deploy_attachments(controller, app, slice::from_ref(&resource), WaitUntil::Finished).await?
        };
        output::message(&format!("Attached resource {id}, created release {release}."));
    }
    explain(controller, app, id).await
}

/// Deploys a release with the new name. If that release does not start, the resource keeps its old name.
async fn rename(controller: &Client, app: &str, resource: &Resource, old: &str, new: &str) -> Result<String, Failure> {
    deploy::wait_until_idle(controller, app).await?;
    controller.attach_resource(app, resource, new, false).await?;

    let deployed = deploy_attachments(controller, app, slice::from_ref(resource), WaitUntil::Finished).await;
    if deployed.is_err() {
        // The old jobs keep running, and must still find their variables after their next restart.
        controller.attach_resource(app, resource, old, false).await?;
        output::message(&format!(
            "The resource keeps the name {old}. If the app's code reads {old}_…, rename it with --no-restart, and push \
             the changed code."
        ));
    }
    deployed
}
