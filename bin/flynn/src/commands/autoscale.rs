//! `flynn autoscale`

use flynn_types::scaling::{Autoscale, Scaling};

use super::sleep::scaling_of;
use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn autoscale [--json]
       flynn autoscale set <type> <setting>...
       flynn autoscale report <type> <length>
       flynn autoscale off <type>

Let the load decide how many jobs a process type has

`set` replaces the type's rule. It takes the bounds, as in min=1 max=10, and at least one target
for a single job: requests=20 in flight, cpu=70 percent of a core, or queue=100 entries. `report`
gives the length of that queue. After `off`, the type keeps the jobs that it has.

Options:
  --json  as JSON
";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let present = scaling_of(&controller, app).await?;
    let kind = arguments.value("<type>").unwrap_or_default();

    match arguments.command()[..] {
        ["set"] => {
            let rule: Autoscale = arguments.values("<setting>").join(" ").parse().map_err(Failure::new)?;
            controller.set_autoscale(app, kind, Some(rule)).await?;
            output::print_line(&format!("{kind} scales with {rule}."))?;

            let release = controller.current_release(app).await?;
            let counts = controller.counts(app, &release.id).await?.unwrap_or_default().processes;
            if counts.get(kind).is_none_or(|count| *count == 0) {
                output::message(&format!("It stays stopped until you type `flynn scale {kind}={}`.", rule.min));
            }
            Ok(())
        }
        ["report"] => {
            let text = arguments.value("<length>").unwrap_or_default().trim();
            let length = text.parse().map_err(|_| Failure::new(format!("the length {text:?} is no whole number")))?;
            Ok(controller.report_queue(app, kind, length).await?)
        }
        ["off"] => {
            controller.set_autoscale(app, kind, None).await?;
            output::print_line(&format!("{kind} keeps its present number of jobs."))
        }
        _ if arguments.has("--json") => output::print_json(&present),
        _ => list(&present),
    }
}

fn list(scaling: &Scaling) -> Result<(), Failure> {
    let mut table = Table::with_header(["TYPE", "RULE", "PROBLEM"]);
    for (kind, rule) in &scaling.settings.autoscale {
        let problem = scaling.problems.get(kind).map_or("", String::as_str);
        table.row([kind, &rule.to_string(), problem].map(|text| Cell::from(output::escape_controls(text))));
    }
    table.print()
}
