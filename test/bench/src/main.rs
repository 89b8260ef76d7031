//! Benchmarks Flynn against comparable programs, on the same machine in one run. See `script/bench`.
//!
//! Every comparison alternates between the two programs in each round, so that background load affects both. Figures
//! are medians with minimum and maximum.

#![forbid(unsafe_code)]

mod backups;
mod blobstore;
mod chart;
mod client;
mod controller;
mod cost;
mod dashboard;
mod database_backups;
mod databases;
mod discovery;
mod dns;
mod docker;
mod dockerfiles;
mod failover;
mod first_app;
mod fixture;
mod idle;
mod install;
mod jobs;
mod languages;
mod large_cluster;
mod logs;
mod many_jobs;
mod memory;
mod network;
mod page;
mod people;
mod platform;
mod poll;
mod projects;
mod push;
mod ratio;
mod recovery;
mod router;
mod scaling;
mod scheduler;
mod shop;
mod site;
mod small_restore;
mod table;
mod volume_backups;

use std::io::Write as _;
use std::process::ExitCode;

use clap::Parser;
use table::Table;

/// Measures the node, the platform and the router.
#[derive(Parser)]
#[command(name = "flynn-bench")]
struct Cli {
    /// Rounds of each comparison
    #[arg(long, default_value_t = 15)]
    rounds: usize,
    /// Writes the figures to docs/performance.md, without the goals, and draws its chart
    #[arg(long)]
    write: bool,
    /// The size of the data in the benchmarks database-backups, small-restore and volume-backups
    #[arg(long, alias = "volume-size", value_name = "MB")]
    size: Option<u64>,
    /// Runs inside of a host: keeps instances alive at this address
    #[arg(long, hide = true)]
    beat: Option<String>,
    #[arg(long, hide = true, default_value_t = 0)]
    first: usize,
    #[arg(long, hide = true, default_value_t = 1)]
    step: usize,
    /// Only the benchmarks with these names, which docs/performance.md lists
    only: Vec<String>,
}

type Measurement = fn(usize, &mut Table) -> anyhow::Result<()>;
/// Takes the size of its data in MB first.
type SizedMeasurement = fn(u64, usize, &mut Table) -> anyhow::Result<()>;
type MeasurementWithOptions = Box<dyn Fn(usize, &mut Table) -> anyhow::Result<()>>;

const ALL: &[(&str, Measurement)] = &[
    ("start", jobs::one_at_a_time),
    ("many", jobs::many_at_once),
    ("memory", memory::idle),
    ("discovery", discovery::measure),
    ("dns", dns::compare),
    ("network", network::measure),
    ("platform", platform::measure),
    ("install", install::measure),
    ("first-app", first_app::measure),
    ("failover", failover::measure),
    ("databases", databases::measure),
    ("backups", backups::measure),
    ("recovery", recovery::measure),
    ("cold-start", many_jobs::cold_start),
    ("thousand", many_jobs::thousand),
    ("push", push::measure),
    ("languages", languages::measure),
    ("layer-cache", dockerfiles::rebuild),
    ("large-cluster", large_cluster::measure),
    ("controller", controller::measure),
    ("scheduler", scheduler::measure),
    ("blobstore", blobstore::measure),
    ("docker", docker::measure),
    ("logs", logs::measure),
    ("client", client::measure),
    ("people", people::measure),
    ("projects", projects::measure),
    ("scaling", scaling::reactions),
    ("sleeping-apps", scaling::sleeping_apps),
    ("dashboard", dashboard::measure),
    ("router-memory", router::idle_websockets),
    ("router-http", router::http),
    ("router-tls", router::tls),
    ("router-http2", router::http2),
    ("router-workers", router::two_workers),
    ("router-changes", router::changes),
    ("router-thousands", router::thousands),
];

/// Each with its default size in MB.
const SIZED: &[(&str, u64, SizedMeasurement)] = &[
    ("database-backups", 2048, database_backups::measure),
    ("small-restore", 5120, small_restore::measure),
    ("volume-backups", 2048, volume_backups::measure),
];

fn main() -> ExitCode {
    let cli = Cli::parse();
    if let Some(url) = &cli.beat {
        let Err(err) = fixture::runtime().block_on(discovery::beat(url, cli.first, cli.step)) else {
            return ExitCode::SUCCESS;
        };
        let _ = writeln!(std::io::stderr(), "error: beat: {err:#}");
        return ExitCode::FAILURE;
    }
    let mut table = Table::default();
    let mut failed = false;
    let is_selected = |name: &str| {
        let matches =
            |filter: &String| name.strip_prefix(&**filter).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'));
        cli.only.is_empty() || cli.only.iter().any(matches)
    };

    let mut benchmarks: Vec<(&str, MeasurementWithOptions)> = Vec::new();
    for &(name, measure) in ALL {
        benchmarks.push((name, Box::new(measure)));
    }
    for &(name, default_size, measure) in SIZED {
        let size = cli.size.unwrap_or(default_size);
        benchmarks.push((name, Box::new(move |rounds, table| measure(size, rounds, table))));
    }

    for (name, measure) in benchmarks.into_iter().filter(|(name, _)| is_selected(name)) {
        let _ = writeln!(std::io::stderr(), "── {name}");
        let mut part = Table::default();
        let mut result = measure(cli.rounds, &mut part);
        if cli.write {
            result = result.and_then(|()| page::write(name, cli.rounds, &part));
        }
        table.append(part);
        if let Err(err) = result {
            let _ = writeln!(std::io::stderr(), "error: {name}: {err:#}");
            failed = true;
        }
    }
    if cli.only.iter().any(|name| name == "dockerfiles")
        && let Err(err) = dockerfiles::measure(&mut table)
    {
        let _ = writeln!(std::io::stderr(), "error: dockerfiles: {err:#}");
        failed = true;
    }
    let _ = write!(std::io::stdout(), "{}{}", table.render(), table.goal_summary());
    if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
