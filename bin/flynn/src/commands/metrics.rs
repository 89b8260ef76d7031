//! `flynn metrics`

use chrono::DateTime;
use flynn_types::metrics::{AppMetrics, ClusterMetrics, MetricsQuery, Values};
use flynn_types::size;

use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::times;
use crate::usage::Arguments;

pub(super) const HELP: &str = "usage: flynn metrics [--hosts] [--since <time>] [--until <time>] [-n <rows>] [--json]

Show the traffic of an app and the resources of its jobs, for up to 35 days

Errors are responses with a status of 500 or more. CPU is the sum of a process type's jobs, where
100% is one core. Memory is the peak of the largest job.

Options:
  --since=<time>       such as 6h, 7d or 2026-06-30; the default is an hour
  --until=<time>       the default is now
  -n, --number=<rows>  at most this many steps; the default is 15
  --hosts              the load, memory and disk of the hosts instead
  --json               as JSON
";

const DEFAULT_STEPS: u32 = 15;

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let steps = arguments.value("--number").map_or(Ok(DEFAULT_STEPS), str::parse);
    let query = MetricsQuery {
        since: times::past(arguments, "--since")?,
        until: times::past(arguments, "--until")?,
        points: Some(steps.map_err(|_| Failure::new("--number must be a number of steps"))?),
    };

    let controller = context.controller().await?;
    if arguments.has("--hosts") {
        let metrics = controller.cluster_metrics(&query).await?;
        warn_of_missing(&metrics.missing_hosts);
        return if arguments.has("--json") { output::print_json(&metrics) } else { print_hosts(&metrics) };
    }
    let metrics = controller.app_metrics(context.app()?, &query).await?;
    warn_of_missing(&metrics.missing_hosts);
    if arguments.has("--json") { output::print_json(&metrics) } else { print_app(&metrics) }
}

pub(super) fn warn_of_missing(hosts: &[String]) {
    if !hosts.is_empty() {
        output::message(&format!("The result is incomplete, because these hosts did not answer: {}", hosts.join(", ")));
    }
}

fn print_app(metrics: &AppMetrics) -> Result<(), Failure> {
    let traffic = [
        Column("REQUESTS", &metrics.requests, count),
        Column("ERRORS", &metrics.errors, count),
        Column("P50", &metrics.latency_p50_ms, milliseconds),
        Column("P95", &metrics.latency_p95_ms, milliseconds),
        Column("P99", &metrics.latency_p99_ms, milliseconds),
    ];
    print_table("Traffic", &metrics.times, &traffic)?;

    for (kind, process) in &metrics.processes {
        let columns = [
            Column("CPU", &process.cpu_percent, |percent| format!("{percent:.1}%")),
            Column("MEMORY", &process.memory_bytes, size::megabytes),
            Column("LIMIT", &process.memory_limit_bytes, size::megabytes),
            Column("RESTARTS", &process.restarts, count),
        ];
        print_table(kind, &metrics.times, &columns)?;
    }
    Ok(())
}

fn print_hosts(metrics: &ClusterMetrics) -> Result<(), Failure> {
    for (id, host) in &metrics.hosts {
        let columns = [
            Column("LOAD", &host.load, |load| format!("{load:.2}")),
            Column("CORES", &host.cores, count),
            Column("MEMORY", &host.memory_used_bytes, size::megabytes),
            Column("OF", &host.memory_total_bytes, size::megabytes),
            Column("DISK", &host.disk_used_bytes, size::megabytes),
            Column("OF", &host.disk_total_bytes, size::megabytes),
        ];
        print_table(id, &metrics.times, &columns)?;
    }
    Ok(())
}

/// A heading, the values below it, and their format.
struct Column<'a>(&'a str, &'a Values, fn(f64) -> String);

fn print_table(title: &str, steps: &[i64], columns: &[Column<'_>]) -> Result<(), Failure> {
    let mut table = Table::with_header(["TIME"].into_iter().chain(columns.iter().map(|column| column.0)));
    for (row, seconds) in steps.iter().enumerate() {
        let mut cells = vec![times::utc(DateTime::from_timestamp(*seconds, 0).map(Into::into))];
        for Column(_, values, format) in columns {
            cells.push(values.get(row).copied().flatten().map_or_else(|| "-".to_owned(), format));
        }
        table.row(cells.into_iter().map(Cell::from));
    }
    output::print_line(&format!("=== {}", output::escape_controls(title)))?;
    table.print()
}

fn count(value: f64) -> String {
    format!("{value:.0}")
}

fn milliseconds(value: f64) -> String {
    format!("{}ms", value.ceil())
}
