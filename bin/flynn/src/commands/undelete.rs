//! `flynn undelete`

use flynn_controller_client::Client;
use flynn_types::deleted::DeletedObject;

use crate::context::Context;
use crate::failure::Failure;
use crate::table::{Cell, Table};
use crate::usage::Arguments;
use crate::{deploy, output, prompt, times};

pub(super) const HELP: &str = "usage: flynn undelete [--json]
       flynn undelete [--as <name>] [--team <team>] <name-or-id>
       flynn undelete --purge [-y] <name-or-id>

Bring back an app or a resource that was deleted in the last seven days

Without arguments, the command lists what can come back. A name stands for the last app that had
it. A domain that another app has taken meanwhile stays with that app.

Options:
  --as=<name>    a new name for the app, or the prefix of the resource's variables
  --team=<team>  the team for an app whose own team was deleted
  --purge        delete its data now instead
  -y, --yes      skip the confirmation prompt
  --json         as JSON
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let objects = controller.deleted_objects().await?;
    let Some(reference) = arguments.value("<name-or-id>") else {
        return if arguments.has("--json") { output::print_json(&objects) } else { list(objects) };
    };
    let object = objects.iter().find(|it| it.id == reference || (it.kind == DeletedObject::APP && it.app == reference));
    let object = object.ok_or_else(|| Failure::new(format!("{reference} is not among what `flynn undelete` lists")))?;

    if !arguments.has("--purge") {
        return undelete(&controller, object, arguments).await;
    }
    if arguments.has("--yes") || prompt::confirm(&format!("Delete all data of {reference} for good?"))? {
        controller.purge(&object.id).await?;
        output::message(&format!("Purged {reference}."));
    }
    Ok(())
}

async fn undelete(controller: &Client, object: &DeletedObject, arguments: &Arguments) -> Result<(), Failure> {
    let name = arguments.value("--as").unwrap_or_default();
    let undeleted = match arguments.value("--team") {
        Some(team) => controller.undelete_into_team(&object.id, name, team).await?,
        None => controller.undelete(&object.id, name).await?,
    };
    undeleted.warnings.iter().for_each(|warning| output::message(&format!("Warning: {warning}")));

    let (app, kind) = (&undeleted.app, &object.kind);
    if kind == DeletedObject::APP {
        output::message(&format!("{app} is back, and its jobs are starting."));
        // The deletion has removed the git remote. Scripts compare the output, so they do not get this line.
        if output::stderr_is_terminal() {
            output::message(&format!("In its repository, `flynn -a {app} remote add` lets you push to it again."));
        }
        return Ok(());
    }
    let release = deploy::redeploy(controller, app, &format!("Undelete {kind}")).await?;
    output::message(&format!("The {kind} resource of {app} is back, created release {release}."));
    super::resource::explain(controller, app, &object.id).await
}

fn list(objects: Vec<DeletedObject>) -> Result<(), Failure> {
    let mut table = Table::with_header(["ID", "KIND", "APP", "DELETED", "KEPT UNTIL"]);
    for DeletedObject { id, kind, app, deleted_at, purge_at } in objects {
        table.row([id, kind, app, times::utc(Some(deleted_at)), times::utc(Some(purge_at))].map(Cell::from));
    }
    table.print()
}

/// Tells a person that a deletion can be undone. Scripts compare the output, so they do not get this line.
pub(super) async fn mention(controller: &Client, id: &str, reference: &str) {
    if output::stderr_is_terminal()
        && controller.deleted_objects().await.is_ok_and(|all| all.iter().any(|it| it.id == id))
    {
        output::message(&format!("`flynn undelete {reference}` brings it back within seven days."));
    }
}
