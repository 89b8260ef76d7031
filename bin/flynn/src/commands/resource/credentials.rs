//! `flynn resource rotate` and `flynn resource read-only`

use std::collections::BTreeMap;

use flynn_controller_client::Client;

use super::{address_variable, find, label};
use crate::commands::operation::{Follower, check_succeeded};
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{deploy, output, prompt};

pub(super) async fn confirm_and_rotate(controller: &Client, app: &str, arguments: &Arguments) -> Result<(), Failure> {
    let reference = arguments.value("<resource>").unwrap_or_default();
    let (id, name) = match find(controller, app, reference).await {
        Ok(attachment) => (attachment.resource.id.clone(), label(&attachment).to_owned()),
        // A detached database has no name any more, but its password still works.
        Err(_) if is_id(reference) => (reference.to_owned(), reference.to_owned()),
        Err(failure) => return Err(failure),
    };

    let is_immediate = arguments.has("--immediate");
    let effect = if is_immediate { "Its apps fail until they have restarted." } else { "Its apps restart." };
    if prompt::has_terminal()
        && !arguments.has("--yes")
        && !prompt::confirm(&format!("Give {name} of {app} a new password? {effect}"))?
    {
        return Ok(());
    }
    rotate(controller, app, &id, &name, is_immediate).await
}

fn is_id(reference: &str) -> bool {
    reference.len() == 36 && reference.chars().all(|c| c.is_ascii_hexdigit() || c == '-')
}

/// Rotates the password of a database, and waits until the old one has ended. `name` is for the messages.
pub(in crate::commands) async fn rotate(
    controller: &Client,
    app: &str,
    id: &str,
    name: &str,
    is_immediate: bool,
) -> Result<(), Failure> {
    let operation = controller.rotate_resource(app, id, is_immediate).await?;
    let operation = operation.ok_or_else(|| Failure::outdated_cluster("rotate the password of a database"))?;
    output::message(&format!(
        "Started operation {}. It continues if you leave; `flynn operation follow` shows the result.",
        operation.id
    ));

    let ended = Follower::new(controller, operation, output::stderr_is_terminal()).wait().await?;
    check_succeeded(&ended)?;
    output::message(&format!("{name} of {app} has a new password, and the old one no longer works."));
    Ok(())
}

pub(super) async fn read_only(controller: &Client, app: &str, arguments: &Arguments) -> Result<(), Failure> {
    let attachment = find(controller, app, arguments.value("<resource>").unwrap_or_default()).await?;
    let (id, name) = (&attachment.resource.id, label(&attachment));
    let existing = controller.read_only_user(app, id).await?;
    let exists = !existing.ok_or_else(|| Failure::outdated_cluster("create read-only users"))?.env.is_empty();

    if arguments.has("--remove") {
        controller.remove_read_only_user(app, id).await?;
        output::message(&format!("{name} of {app} has no read-only user."));
        return Ok(());
    }

    // A caller who cannot see the password must not leave a new user behind.
    controller.check_may_reveal(app).await?;
    if arguments.has("--json") {
        return output::print_json(&variables(&controller.with_all_secrets(), app, id, exists).await?);
    }

    let variable = address_variable(attachment.resource.env.keys());
    let variable = variable.ok_or_else(|| Failure::new(format!("{name} has no URL: --json prints its variables")))?;
    let env = variables(&controller.with_secrets(&[variable]), app, id, exists).await?;
    let address = env.get(variable).map_or("", String::as_str);
    deploy::check_value_revealed(controller, app, address).await?;
    output::print_line(address)
}

/// Also sends the request for an existing user, because that completes an interrupted creation.
async fn variables(
    controller: &Client,
    app: &str,
    id: &str,
    exists: bool,
) -> Result<BTreeMap<String, String>, Failure> {
    match controller.create_read_only_user(app, id).await {
        // A token may be allowed to reveal, but not to deploy.
        Err(err) if exists && err.status() == Some(403) => {
            Ok(controller.read_only_user(app, id).await?.unwrap_or_default().env)
        }
        created => Ok(created?.env),
    }
}
