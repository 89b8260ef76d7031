//! `flynn top`

use std::io::IsTerminal as _;
use std::time::Duration;

use flynn_types::controller::JobUsage;

use crate::context::Context;
use crate::failure::Failure;
use crate::table::{Cell, Table};
use crate::usage::Arguments;
use crate::{jobs, output};

pub(super) const HELP: &str = "usage: flynn top [--once] [--json]

Show the CPU and memory that the jobs of an app use

A terminal keeps the table up to date until you press Ctrl-C. 100% of CPU is one core.

Options:
  --once  print the table once, as into a pipe
  --json  as JSON
";

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    loop {
        let mut usage = controller.job_usage(app).await?;
        jobs::sort(&mut usage, |usage| &usage.job);
        if arguments.has("--json") {
            return output::print_json(&usage);
        }
        if arguments.has("--once") || !std::io::stdout().is_terminal() {
            return print(usage);
        }
        output::print(CLEAR_SCREEN)?;
        print(usage)?;
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

fn print(all: Vec<JobUsage>) -> Result<(), Failure> {
    let mut table = Table::with_header(["JOB", "HOST", "CPU", "MEMORY", "LIMIT", "THREADS"]);
    for usage in all {
        let mut cells = vec![jobs::label(&usage.job), usage.job.host_id];
        if usage.error.is_empty() {
            cells.push(format!("{:.0}%", usage.cpu_percent));
            cells.extend(
                [usage.memory_bytes, usage.memory_limit_bytes].map(|bytes| format!("{}MB", bytes.div_ceil(1 << 20))),
            );
            cells.push(usage.tasks.to_string());
        } else {
            cells.push(usage.error);
        }
        table.row(cells.into_iter().map(Cell::from));
    }
    table.print()
}
