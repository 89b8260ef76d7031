//! `flynn resource`

mod add;
mod attach;
mod copy;
mod credentials;
mod relocate;
mod restore;
pub(super) mod usage;
mod variables;

use std::io::IsTerminal as _;
use std::slice;

use flynn_controller_client::Client;
use flynn_types::access::Action;
use flynn_types::controller::{Resource, ResourceAttachment};
use flynn_types::engine::{Engine, PLATFORM_SERVER, ResourceOptions, TenantId};
use flynn_types::operation::former_name;
use flynn_types::parts::NewDownload;
use flynn_types::resource::{ResourceType, parse_value};

pub(super) use self::credentials::rotate;
pub(super) use self::variables::explain;
use crate::context::Context;
use crate::deploy::WaitUntil;
use crate::failure::Failure;
use crate::status_line::Activity;
use crate::table::{Cell, Table};
use crate::usage::Arguments;
use crate::{deploy, download, output, prompt};

/// An app may have databases of an engine without having a main one.
pub(super) const FURTHER_DATABASE_HINT: &str =
    "`--resource NAME` chooses a database that `flynn resource` lists under a name";

pub(super) const HELP: &str = "usage: flynn resource [-w] [--json]
       flynn resource add <provider>... [--as <name>] [--dedicated] [--memory <size>] [--cache]
                          [--no-wait] [--no-restart]
       flynn resource clone <resource> [--as <name>] [--dedicated] [--memory <size>]
       flynn resource move <resource> [--dedicated] [--memory <size>]
       flynn resource restore [--at <time>] [--backup <id>] [--as <name>] [--replace]
                              [--dedicated] [--memory <size>] [<resource>]
       flynn resource rotate [--immediate] [-y] <resource>
       flynn resource read-only [--json] <resource>
       flynn resource read-only --remove <resource>
       flynn resource info <resource> [--json]
       flynn resource limit <resource> <name>=<val>...
       flynn resource attach <resource> [--as <name>] [--no-restart]
       flynn resource detach <resource>
       flynn resource promote <resource>
       flynn resource remove [-y] [--purge] <provider> [<resource>]

Show, add and remove databases and other resources of an app

`flynn resource add postgres` provisions a database. The app has its variables in every release.
The first one is the main one, with DATABASE_URL. Others have a name before their variables,
until `promote` makes them the main one. `add postgres redis` adds both with one deployment.

A <resource> is an id, a name, or a provider for its main resource. `attach` shares a resource of
another app: APP, APP/NAME or an id. With --as, it also renames one of this app. `detach` keeps
the data, and `remove` deletes the data after seven days, in which `flynn undelete` brings the
resource back.

`clone` gives this app a copy of such a resource. `move` stops the app, copies its resource to a
server of the newest version, and starts the app there. The old copy stays until you remove it.
The cluster finishes a move if you leave; `flynn operation` follows and cancels it.

`restore` makes a copy beside the resource, from the last good backup or as it was at a time.
With --replace, the cluster then restarts the app on the copy, and switches back if the app does
not start. If the resource's server is lost, add --dedicated.

`rotate` gives a database a new password and restarts the apps that use it. The new password works
before the old one ends, so no request fails. `read-only` prints the address of a user who cannot
change the data, and creates that user the first time. A rotation changes its password too.

Options:
  --at=<time>      such as '10 minutes ago' or 2030-06-30T14:05:00Z; `info` shows the range
  --backup=<id>    one that `flynn -a APP backup` lists
  --replace        switch the app to the copy, and keep the old resource attached
  --immediate      end the old password first; requests fail until the apps have restarted
  --remove         remove the read-only user
  --purge          delete the data at once, which needs the right to delete the app
  --as=<name>      the prefix of its variables, as in ANALYTICS_DATABASE_URL
  --dedicated      in servers of its own; a redis always has its own
  --memory=<size>  for each of those servers, such as 2GB
  --cache          a redis that evicts old keys, and neither saves nor replicates them
  --no-wait        return once the new jobs are up
  --no-restart     leave the running jobs as they are until the next deployment
  -y, --yes        skip the confirmation prompt
  -w, --wide       with the names, as on a terminal
  --json           as JSON
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let provider = arguments.value("<provider>").unwrap_or_default();
    let reference = arguments.value("<resource>");
    let name = arguments.value("--as").unwrap_or_default();
    match arguments.command()[..] {
        ["add"] => add::run(&controller, app, arguments, &options(arguments)?).await,
        ["clone"] => copy::clone(&controller, app, reference.unwrap_or_default(), name, options(arguments)?).await,
        ["move"] => relocate::run(&controller, app, reference.unwrap_or_default(), options(arguments)?).await,
        ["restore"] => restore::run(&controller, app, arguments, options(arguments)?).await,
        ["rotate"] => credentials::confirm_and_rotate(&controller, app, arguments).await,
        ["read-only"] => credentials::read_only(&controller, app, arguments).await,
        ["info"] => usage::show(context, reference, arguments.has("--json")).await,
        ["limit"] => usage::set_limits(context, reference, &arguments.values("<name>=<val>")).await,
        ["attach"] => attach::run(&controller, app, arguments).await,
        ["detach"] => {
            let attachment = find(&controller, app, reference.unwrap_or_default()).await?;
            let release = detach(&controller, app, &attachment).await?;
            let id = &attachment.resource.id;
            output::message(&format!(
                "Created release {release}. The data stays: `flynn resource attach {id}` brings it back."
            ));
            Ok(())
        }
        ["promote"] => promote(&controller, app, reference.unwrap_or_default()).await,
        ["remove"] => remove(&controller, app, provider, reference, arguments).await,
        _ => list(&controller, app, arguments).await,
    }
}

/// Returns the options with which a resource like this one is added.
pub(super) async fn present_options(controller: &Client, resource: &Resource) -> Result<ResourceOptions, Failure> {
    let instance = TenantId::parse(&resource.external_id).map(|id| id.instance);
    Ok(match instance.filter(|name| name.dedicated.is_some()) {
        Some(name) => ResourceOptions::of_instance(name, &controller.current_release(&name.to_string()).await?),
        None => ResourceOptions::default(),
    })
}

fn options(arguments: &Arguments) -> Result<ResourceOptions, Failure> {
    Ok(ResourceOptions {
        dedicated: arguments.has("--dedicated"),
        memory_bytes: arguments.value("--memory").map(|size| parse_value(ResourceType::Memory, size)).transpose()?,
        cache: arguments.has("--cache"),
        ..ResourceOptions::default()
    })
}

/// The controller would download a missing engine by itself, but without showing the progress.
async fn download_engine(controller: &Client, app: &str, provider: &str) -> Result<(), Failure> {
    // The platform itself runs on PostgreSQL.
    if Engine::of_provider(provider).is_none() || provider == PLATFORM_SERVER {
        return Ok(());
    }

    let request = NewDownload { provider: provider.to_owned(), ..NewDownload::default() };
    download::wait(controller, app, &request, &format!("the engine of {provider}")).await
}

/// Tells a person why the command may take a while.
async fn provision(
    controller: &Client,
    app: &str,
    provider: &str,
    name: &str,
    options: &ResourceOptions,
) -> Result<Resource, Failure> {
    download_engine(controller, app, provider).await?;

    if output::stderr_is_terminal() || Engine::of_provider(provider).is_some() {
        deploy::show_step(&format!(
            "Creating the {provider} resource, and its servers if it needs new ones. This continues if you leave."
        ));
    }
    let _activity = Activity::begin(match options.copy_of {
        Some(_) => "Copying the data".to_owned(),
        None => format!("Creating the {provider} resource"),
    });
    let added = controller.add_resource_with(app, provider, name, options).await;
    let resource = added.map_err(|err| restore::suggest_new_server(err, options))?;

    // An older cluster, or an operator's own provider, ignores the options and makes an empty database.
    if *options != ResourceOptions::default() && TenantId::parse(&resource.external_id).is_none() {
        controller.delete_resource(&resource.provider_id, &resource.id).await?;
        return Err(Failure::new("this provider has no dedicated servers and makes no copies: update the cluster"));
    }
    Ok(resource)
}

/// Returns the app's resources, newest first. Those of an older cluster have no name and no role.
async fn all(controller: &Client, app: &str) -> Result<Vec<ResourceAttachment>, Failure> {
    let attachments = controller.attachments(app).await?.unwrap_or_default();
    let providers = controller.providers().await?;
    let mut all = Vec::new();
    for resource in controller.resources(app).await? {
        let known = attachments.iter().find(|it| it.resource.id == resource.id).cloned().unwrap_or_default();
        let provider = providers.iter().find(|provider| provider.id == resource.provider_id);
        all.push(ResourceAttachment {
            provider_name: provider.map(|it| it.name.clone()).unwrap_or_default(),
            resource,
            ..known
        });
    }
    Ok(all)
}

async fn attachments(controller: &Client, app: &str) -> Result<Vec<ResourceAttachment>, Failure> {
    match controller.attachments(app).await? {
        Some(attachments) => Ok(attachments),
        None if controller.app(app).await?.is_none() => Err(Failure::not_found(format!("there is no app {app}"))),
        None => Err(Failure::new("this cluster cannot name or share resources: update it")),
    }
}

fn is_called(attachment: &ResourceAttachment, reference: &str) -> bool {
    attachment.resource.id == reference
        || attachment.name.eq_ignore_ascii_case(reference)
        || (attachment.is_main && attachment.provider_name == reference)
}

pub(super) fn label(attachment: &ResourceAttachment) -> &str {
    if attachment.name.is_empty() { &attachment.provider_name } else { &attachment.name }
}

pub(super) async fn find(controller: &Client, app: &str, reference: &str) -> Result<ResourceAttachment, Failure> {
    let all = attachments(controller, app).await?;
    all.iter().find(|it| is_called(it, reference)).cloned().ok_or_else(|| {
        let names =
            if all.is_empty() { "none".to_owned() } else { all.iter().map(label).collect::<Vec<_>>().join(", ") };
        Failure::new(format!("{app} has no resource {reference}: it has {names}"))
    })
}

async fn list(controller: &Client, app: &str, arguments: &Arguments) -> Result<(), Failure> {
    if arguments.has("--json") {
        return output::print_json(&controller.with_all_secrets().resources(app).await?);
    }
    // Scripts depend on the columns that a pipe gets, with and without --wide.
    let in_pipe = if arguments.has("--wide") { 5 } else { 3 };
    let shown = if std::io::stdout().is_terminal() { 6 } else { in_pipe };
    let mut table =
        Table::with_header(["ID", "Provider ID", "Provider Name", "Name", "Main", "Variable"].into_iter().take(shown));
    for attachment in all(controller, app).await? {
        let variable = address_variable(attachment.variables().keys()).unwrap_or_default().to_owned();

        let ResourceAttachment { resource, provider_name, name, is_main } = attachment;
        let cells = [resource.id, resource.provider_id, provider_name, name, is_main.to_string(), variable];
        table.row(cells.into_iter().take(shown).map(Cell::from));
    }
    table.print()
}

/// Returns the name of a resource's URL. The longer ones are variants, such as the address of a pool.
fn address_variable<'a>(names: impl Iterator<Item = &'a String>) -> Option<&'a str> {
    names
        .map(String::as_str)
        .filter(|name| name.ends_with("_URL") || name.ends_with("_URI"))
        .min_by_key(|name| name.len())
}

/// Whether the resource is in a server of this cluster. Only then can the cluster rotate its password and keep its deleted data.
pub(super) fn is_in_cluster(attachment: &ResourceAttachment) -> bool {
    let is_tenant = TenantId::parse(&attachment.resource.external_id).is_some();
    Engine::of_provider(&attachment.provider_name).is_some_and(|engine| is_tenant || engine.provider == PLATFORM_SERVER)
}

async fn check_provider(controller: &Client, provider: &str) -> Result<String, Failure> {
    let providers = controller.providers().await?;
    if let Some(found) = providers.iter().find(|it| it.name == provider || it.id == provider) {
        return Ok(found.id.clone());
    }
    if provider == "mongodb" {
        return Err(Failure::new(
            "there is no provider mongodb, because its licence makes it a choice of the operator: \
             build a release with `script/release --with mongodb`, and update the cluster to it",
        ));
    }

    let names = providers.into_iter().map(|it| it.name).reduce(|all, name| format!("{all}, {name}"));
    Err(Failure::new(format!(
        "there is no provider {provider}: this cluster has {}",
        names.as_deref().unwrap_or("none")
    )))
}

/// Whether the controller adds the variables of the app's resources to its releases. Otherwise the client does.
async fn is_managed(controller: &Client, app: &str) -> Result<bool, Failure> {
    Ok(controller.attachments(app).await?.is_some() && controller.app(app).await?.is_some_and(|app| !app.is_system()))
}

/// Gives the app the copy that `options` names.
async fn add_copy(
    controller: &Client,
    app: &str,
    provider: &str,
    name: &str,
    options: &ResourceOptions,
) -> Result<(), Failure> {
    check_provider(controller, provider).await?;
    if !name.is_empty() {
        attachments(controller, app).await?;
    }
    let resource = provision(controller, app, provider, name, options).await?;
    let release = deploy_attachments(controller, app, slice::from_ref(&resource), WaitUntil::Finished).await?;
    output::message(&format!("Created resource {} and release {release}.", resource.id));
    explain(controller, app, &resource.id).await
}

/// Finds a resource by its id, as `APP/NAME`, or as the only main resource of an app.
async fn find_anywhere(controller: &Client, reference: &str) -> Result<Resource, Failure> {
    let by_id = controller.all_resources().await?.into_iter().find(|resource| resource.id == reference);
    let resource = match (by_id, reference.split_once('/')) {
        (Some(resource), _) => resource,
        (None, Some((owner, name))) => find(controller, owner, name).await?.resource,
        (None, None) => {
            let mut mains = attachments(controller, reference).await?.into_iter().filter(|it| it.is_main);
            let only = mains.next().filter(|_| mains.next().is_none());
            only.ok_or_else(|| Failure::new(format!("name one resource of {reference}, as in {reference}/postgres")))?
                .resource
        }
    };
    Ok(resource)
}

/// The release gets its own copy of the variables, which an older controller needs.
async fn deploy_attachments(
    controller: &Client,
    app: &str,
    resources: &[Resource],
    until: WaitUntil,
) -> Result<String, Failure> {
    // The controller fills in the hidden values of the resources that it manages. All others have to be read.
    let is_managed = is_managed(controller, app).await?;
    let reader = if is_managed { controller.clone() } else { with_values_of(controller, resources) };
    let attachments = all(&reader, app).await?;
    let mut release = deploy::base(controller, app).await?;
    let lacks_variables = release.id.is_empty() || !is_managed;

    let mut labels = Vec::new();
    for resource in resources {
        let attachment = attachments.iter().find(|it| it.resource.id == resource.id).cloned();
        let attachment =
            attachment.unwrap_or_else(|| ResourceAttachment { resource: resource.clone(), ..Default::default() });
        if lacks_variables {
            let variables =
                if attachment.name.is_empty() { attachment.resource.env.clone() } else { attachment.variables() };
            if !is_managed && let Some(value) = variables.values().next() {
                deploy::check_value_revealed(controller, app, value).await?;
            }
            release.env.extend(variables);
        }
        labels.push(label(&attachment).to_owned());
    }

    let description = format!("Attach {}", labels.join(", "));
    Ok(deploy::create_until(controller, app, release, &description, until).await?.to_string())
}

/// Returns a client that asks for the variables of these resources.
fn with_values_of(controller: &Client, resources: &[Resource]) -> Client {
    let names: Vec<_> = resources.iter().flat_map(|resource| resource.env.keys()).map(String::as_str).collect();
    controller.with_secrets(&names)
}

async fn promote(controller: &Client, app: &str, reference: &str) -> Result<(), Failure> {
    deploy::wait_until_idle(controller, app).await?;
    let new = find(controller, app, reference).await?;
    let previous =
        attachments(controller, app).await?.into_iter().find(|it| it.is_main && it.provider_name == new.provider_name);
    controller.attach_resource(app, &new.resource, "", true).await?;
    let deployed = deploy::redeploy(controller, app, &format!("Promote {}", label(&new))).await;

    if let Some(previous) = previous.filter(|previous| previous.resource.id != new.resource.id) {
        if deployed.is_err() {
            // The old jobs keep running, and must not switch databases with their next restart.
            controller.attach_resource(app, &previous.resource, "", true).await?;
        } else {
            let name = find(controller, app, &previous.resource.id).await?.name;
            output::message(&format!("The previous main resource stays attached as {name}."));
        }
    }
    output::message(&format!("Promoted {}, created release {}.", label(&new), deployed?));
    explain(controller, app, &new.resource.id).await
}

/// Deploys a release without the resource. If that release does not start, the resource stays attached.
async fn detach(controller: &Client, app: &str, attachment: &ResourceAttachment) -> Result<String, Failure> {
    let (resource, description) = (&attachment.resource, format!("Detach {}", label(attachment)));
    if !is_managed(controller, app).await? {
        let reader = with_values_of(controller, slice::from_ref(resource));
        let revealed = reader.resources(app).await?.into_iter().find(|it| it.id == resource.id);
        let provided = revealed.as_ref().map_or(&resource.env, |it| &it.env);
        let mut release = deploy::base(&reader, app).await?;
        // Keep the variables that the user has changed since.
        release.env.retain(|name, value| provided.get(name) != Some(value));
        let release = deploy::create_described(controller, app, release, &description).await?;
        controller.detach_resource(app, resource).await?;
        return Ok(release.to_string());
    }

    deploy::wait_until_idle(controller, app).await?;
    controller.detach_resource(app, resource).await?;
    let deployed = deploy::redeploy(controller, app, &description).await;
    if deployed.is_err()
        && let Err(err) = controller.attach_resource(app, resource, &attachment.name, attachment.is_main).await
    {
        let id = &resource.id;
        output::message(&format!(
            "The resource stays detached ({err}). An admin can type `flynn -a {app} resource attach {id}`."
        ));
    }
    Ok(deployed?.to_string())
}

async fn remove(
    controller: &Client,
    app: &str,
    provider: &str,
    reference: Option<&str>,
    arguments: &Arguments,
) -> Result<(), Failure> {
    let provider_id = check_provider(controller, provider).await?;
    let mut matching = all(controller, app).await?;
    matching.retain(|it| {
        it.resource.provider_id == provider_id && reference.is_none_or(|reference| is_called(it, reference))
    });
    let attachment = match &matching[..] {
        [only] => only,
        [] => return Err(Failure::not_found(format!("{app} has no resource {}", reference.unwrap_or(provider)))),
        _ => {
            let text = format!("App has more than one resource for {provider}, specify resource ID");
            return Err(Failure::new(text).hint("`flynn resource` lists those that the app has"));
        }
    };

    let Resource { id, apps, .. } = &attachment.resource;
    // The advice of a move to remove its old copy is out of date once people have gone back to that copy.
    let former_name = former_name(id);
    if attachment.is_main && reference.is_some_and(|reference| reference.eq_ignore_ascii_case(&former_name)) {
        return Err(Failure::new(format!(
            "{former_name} is the main {provider} resource of {app} again: to delete it all the same, name it by its id {id}"
        )));
    }
    for user in apps {
        if let Some(other) = controller.app(user).await?.filter(|other| other.name != app && other.id != app) {
            let name = other.name;
            return Err(Failure::new(format!(
                "{name} also uses this resource: run `flynn -a {name} resource detach {id}` first"
            )));
        }
    }

    if apps.len() > 1 && !controller.is_resource_visible(&provider_id, &attachment.resource.id).await? {
        return Err(Failure::new("an app that you cannot see also uses this resource")
            .hint(format!("`flynn resource detach {id}` takes it from {app} only")));
    }

    // A refusal after the detaching would leave the app without its database.
    if arguments.has("--purge") || !is_in_cluster(attachment) {
        controller.check_permission(app, Action::Delete).await?;
    }

    // Scripts have always called this command without an option.
    if prompt::has_terminal()
        && !arguments.has("--yes")
        && !prompt::confirm(&format!("Delete {} of {app} with all of its data?", label(attachment)))?
    {
        return Ok(());
    }

    let release = detach(controller, app, attachment).await?;
    controller.delete_resource(&provider_id, id).await?;
    if arguments.has("--purge") {
        controller.purge(id).await?;
    }
    output::message(&format!("Deleted resource {id}, created release {release}."));
    super::undelete::mention(controller, id, id).await;
    Ok(())
}
