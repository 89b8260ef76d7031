//! `flynn apps`

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn apps [--json]

List all apps of the cluster

Options:
  --json  as JSON
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let apps = controller.apps().await?;
    super::people::mention_unmet_login_rules(&controller).await;
    if arguments.has("--json") {
        return output::print_json(&apps);
    }
    let mut table = Table::with_header(["ID", "NAME"]);
    apps.into_iter().for_each(|app| table.row([app.id, app.name].map(Cell::from)));
    table.print()
}
