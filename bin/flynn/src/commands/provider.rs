//! `flynn provider`

use flynn_types::controller::Provider;

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn provider [--json]
       flynn provider add <name> <url>

Show and add providers of databases and other resources

Options:
  --json  as JSON
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let controller = context.controller().await?;
    if arguments.command() == ["add"] {
        let value = |name| arguments.value(name).unwrap_or_default().to_owned();
        let provider = Provider { name: value("<name>"), url: value("<url>"), ..Provider::default() };
        let created = controller.create_provider(&provider).await?;
        output::message(&format!("Created provider {}.", created.name));
        return Ok(());
    }
    let providers = controller.providers().await?;
    if arguments.has("--json") {
        return output::print_json(&providers);
    }
    if providers.is_empty() {
        return Ok(());
    }
    let mut table = Table::with_header(["ID", "NAME", "URL"]);
    providers.into_iter().for_each(|provider| table.row([provider.id, provider.name, provider.url].map(Cell::from)));
    table.print()
}
