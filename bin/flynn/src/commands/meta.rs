//! `flynn meta`

use serde_json::json;

use crate::context::Context;
use crate::failure::Failure;
use crate::table::{Cell, Table};
use crate::usage::Arguments;
use crate::{deploy, output};

pub(super) const HELP: &str = "usage: flynn meta [--json]
       flynn meta set <var>=<val>...
       flynn meta unset <var>...

Show and change the metadata of an app

Options:
  --json  as JSON
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let name = context.app()?;
    let controller = context.controller().await?;
    let Some(app) = controller.app(name).await? else { return Err(deploy::app_not_found(&controller, name).await) };
    let mut meta = app.meta;
    match arguments.command()[..] {
        ["set"] => {
            for text in arguments.values("<var>=<val>") {
                let (key, value) =
                    text.split_once('=').ok_or_else(|| Failure::new(format!("invalid var format: {text:?}")))?;
                meta.insert(key.to_owned(), value.to_owned());
            }
        }
        ["unset"] => arguments.values("<var>").into_iter().for_each(|key| drop(meta.remove(key))),
        _ if arguments.has("--json") => return output::print_json(&meta),
        _ => {
            let mut table = Table::with_header(["KEY", "VALUE"]);
            meta.into_iter().for_each(|(key, value)| table.row([key, value].map(Cell::from)));
            return table.print();
        }
    }
    controller.update_app(&app.id, &json!({ "meta": meta })).await?;
    Ok(())
}
