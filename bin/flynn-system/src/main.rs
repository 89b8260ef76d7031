//! `flynn-system`: the system components in one program, each a subcommand.
//!
//! Only argument parsing and wiring: what a component does is in its crate.

#![forbid(unsafe_code)]

mod appliance;
mod blobstore;
mod build;
mod component;
mod controller;
mod controller_key;
mod docker_receive;
mod gitreceive;
mod logaggregator;
mod pg_dumpall;
mod postgres;
mod postgres_upgrade;
mod restore;
mod router;
mod scheduler;
mod scratch;
mod status;
mod supervise;
mod worker;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// The router passes a request on in a few microseconds, and allocates for each.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
#[command(name = "flynn-system", version = version().trim_start_matches('v'), about = "The system components of Flynn, each a subcommand")]
struct Arguments {
    #[command(subcommand)]
    component: Component,
}

#[derive(Subcommand)]
enum Component {
    /// Stores files: slugs, image layers, repositories
    Blobstore(blobstore::Options),
    /// Builds an app's code, in a job that gitreceive started
    Build,
    /// Builds an image from an app's Dockerfile, in a job that gitreceive started
    Dockerfile,
    /// Serves the API of the cluster
    Controller,
    /// Receives container images
    DockerReceive,
    /// Receives code by `git push`, has it built, and deploys it
    Gitreceive,
    /// Runs git's pre-receive hook
    #[command(hide = true)]
    PreReceive,
    /// Builds and deploys a tar archive of code from standard input
    Receiver(gitreceive::Options),
    /// Builds and deploys code from a remote git repository
    Taffy(gitreceive::TaffyOptions),
    /// Runs a PostgreSQL server as a peer of its cluster
    Postgres(appliance::Options),
    /// Runs a Valkey server as a peer of its instance
    Valkey(appliance::Options),
    /// Runs a MariaDB server as a peer of its instance
    Mariadb(appliance::Options),
    /// Runs a MongoDB server as a member of its instance
    Mongodb(appliance::Options),
    /// Creates and removes databases for apps
    PostgresApi,
    /// Keeps the pooled connections of a host's apps open while their primary changes
    PostgresPooler,
    /// Takes a step of `flynn cluster upgrade-database`
    #[command(subcommand, hide = true)]
    PostgresUpgrade(postgres_upgrade::Step),
    /// Restores the apps of a backup from standard input, in a job of `flynn cluster restore`
    Restore(restore::Options),
    /// Restores a backup or an archived log into a temporary server
    #[command(subcommand, hide = true)]
    Scratch(scratch::Task),
    /// Dumps the databases for a cluster backup
    #[command(hide = true)]
    PgDumpall(pg_dumpall::Options),
    /// Keeps the last log lines of every app
    Logaggregator,
    /// Proxies HTTP, HTTPS and TCP to the backends of services
    Router(Box<router::Options>),
    /// Decides which jobs run on which hosts
    Scheduler,
    /// Reports the health of all components
    Status,
    /// Runs the controller's background jobs: deployments, deletions
    Worker,
    /// Supervises the child that has replaced this process
    #[command(name = supervise::NAME, hide = true)]
    Supervise(supervise::Options),
}

/// Returns the version that components report.
fn version() -> &'static str {
    match flynn_release::Stamp::own_version() {
        "dev" => concat!("v", env!("CARGO_PKG_VERSION")),
        version => version,
    }
}

/// Program names that select a component.
const PROGRAMS: [(&str, &str); 4] = [
    ("flynn-blobstore", "blobstore"),
    ("flynn-receiver", "receiver"),
    ("pre-receive", "pre-receive"),
    ("taffy", "taffy"),
];

/// Returns the arguments with the component that the program's name selects. Normalizes the router's single-dash flags.
fn arguments() -> Vec<std::ffi::OsString> {
    let mut arguments: Vec<_> = std::env::args_os().collect();
    let program = arguments.first().map(PathBuf::from).unwrap_or_default();
    if let Some((_, component)) = PROGRAMS.iter().find(|(name, _)| program.ends_with(name)) {
        arguments.insert(1, component.into());
    }
    match arguments.get(1) {
        Some(component) if component == "router" => arguments.into_iter().map(router::with_two_dashes).collect(),
        _ => arguments,
    }
}

fn main() -> ExitCode {
    flynn_release::Stamp::install_catalogue();

    let mut args = std::env::args();
    if args.next().is_some_and(|program| build::is_runner(Path::new(&program))) {
        return exit_code(build::start(&args.collect::<Vec<_>>()).map(|never| match never {}));
    }
    let arguments = Arguments::parse_from(arguments());
    let vars = |name: &str| std::env::var(name).ok();
    exit_code(match arguments.component {
        Component::Blobstore(options) => blobstore::run(options).map(|()| ExitCode::SUCCESS),
        Component::Build => build::run(),
        Component::Dockerfile => build::run_dockerfile(),
        Component::Controller => controller::run().map(|()| ExitCode::SUCCESS),
        Component::DockerReceive => docker_receive::run().map(|()| ExitCode::SUCCESS),
        Component::Gitreceive => gitreceive::run().map(|()| ExitCode::SUCCESS),
        Component::PreReceive => Ok(gitreceive::run_hook()),
        Component::Receiver(options) => Ok(gitreceive::run_receiver(options)),
        Component::Taffy(options) => Ok(gitreceive::run_taffy(options)),
        Component::PgDumpall(options) => pg_dumpall::run(&options),
        Component::Logaggregator => logaggregator::run().map(|()| ExitCode::SUCCESS),
        Component::Postgres(options) => postgres::run_peer(&options).map(|()| ExitCode::SUCCESS),
        Component::Valkey(options) => appliance::run_valkey(&options).map(|()| ExitCode::SUCCESS),
        Component::Mariadb(options) => appliance::run_mariadb(&options).map(|()| ExitCode::SUCCESS),
        Component::Mongodb(options) => appliance::run_mongodb(&options).map(|()| ExitCode::SUCCESS),
        Component::PostgresApi => postgres::run_provider().map(|()| ExitCode::SUCCESS),
        Component::PostgresPooler => postgres::run_pooler().map(|()| ExitCode::SUCCESS),
        Component::PostgresUpgrade(step) => postgres_upgrade::run(step).map(|()| ExitCode::SUCCESS),
        Component::Restore(options) => restore::run(options),
        Component::Router(options) => router::run(&options, &vars),
        Component::Scratch(task) => scratch::run(task),
        Component::Scheduler => scheduler::run().map(|()| ExitCode::SUCCESS),
        Component::Status => status::run().map(|()| ExitCode::SUCCESS),
        Component::Worker => worker::run().map(|()| ExitCode::SUCCESS),
        Component::Supervise(options) => supervise::run(&options),
    })
}

fn exit_code(result: anyhow::Result<ExitCode>) -> ExitCode {
    match result {
        Ok(code) => code,
        Err(err) => {
            tracing::error!("{err:#}");
            #[expect(clippy::print_stderr, reason = "a fatal error must be visible without a log")]
            {
                eprintln!("error: {err:#}");
            }
            ExitCode::FAILURE
        }
    }
}
