//! `flynn resource`

use std::collections::BTreeMap;

use flynn_controller_client::Client;
use flynn_types::controller::{Resource, ResourceReq};

use crate::context::Context;
use crate::failure::Failure;
use crate::table::{Cell, Table};
use crate::usage::Arguments;
use crate::{deploy, output};

pub(super) const HELP: &str = "usage: flynn resource [--json]
       flynn resource add <provider>
       flynn resource remove <provider> [<resource>]

Show, add and remove databases and other resources of an app

`flynn resource add postgres` provisions a database and adds it to the app's environment.
Removing a database deletes its data.

Options:
  --json  as JSON
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let provider = arguments.value("<provider>").unwrap_or_default();
    match arguments.command()[..] {
        ["add"] => add(&controller, app, provider).await,
        ["remove"] => remove(&controller, app, provider, arguments.value("<resource>")).await,
        _ => list(&controller, controller.resources(app).await?, arguments.has("--json")).await,
    }
}

async fn list(controller: &Client, resources: Vec<Resource>, as_json: bool) -> Result<(), Failure> {
    if as_json {
        return output::print_json(&resources);
    }
    let providers = controller.providers().await?;
    let names: BTreeMap<_, _> = providers.into_iter().map(|provider| (provider.id, provider.name)).collect();
    let mut table = Table::with_header(["ID", "Provider ID", "Provider Name"]);
    for resource in resources {
        let name = names.get(&resource.provider_id).cloned().unwrap_or_default();
        table.row([resource.id, resource.provider_id, name].map(Cell::from));
    }
    table.print()
}

async fn add(controller: &Client, app: &str, provider: &str) -> Result<(), Failure> {
    let request = ResourceReq { apps: vec![app.to_owned()], config: None };
    let resource = controller.create_resource(provider, &request).await.map_err(|err| {
        let missing = err.is_not_found();
        let failure = Failure::from(err);
        if missing { failure.hint("`flynn provider` lists what the cluster can make") } else { failure }
    })?;
    let mut release = deploy::base(controller, app).await?;
    release.env.extend(resource.env);
    let release = deploy::create(controller, app, release).await?;
    output::message(&format!("Created resource {} and release {release}.", resource.id));
    Ok(())
}

/// Deploys a release without the resource first, so that no job loses a database that it still uses.
async fn remove(controller: &Client, app: &str, provider: &str, id: Option<&str>) -> Result<(), Failure> {
    let found = controller.provider(provider).await?;
    let found = found.ok_or_else(|| Failure::new("controller: resource not found"))?;
    let resources = controller.resources(app).await?;
    let mut matching = resources
        .into_iter()
        .filter(|resource| resource.provider_id == found.id && id.is_none_or(|id| id == resource.id));
    let resource = match (matching.next(), matching.next(), id) {
        (Some(only), None, _) => only,
        (None, _, Some(_)) => return Err(Failure::new("controller: resource not found")),
        _ => {
            let text = format!("App has more than one resource for {provider}, specify resource ID");
            return Err(Failure::new(text).hint("`flynn resource` lists those that the app has"));
        }
    };
    let mut release = deploy::base(controller, app).await?;
    // Keep the variables that the user has changed since.
    release.env.retain(|name, value| resource.env.get(name) != Some(value));
    let release = deploy::create(controller, app, release).await?;
    controller.delete_resource(&resource.provider_id, &resource.id).await?;
    output::message(&format!("Deleted resource {}, created release {release}.", resource.id));
    Ok(())
}
