//! The command line.

mod acme;
mod admin_link;
mod allow;
mod bootstrap;
mod check;
mod cluster;
mod database;
mod debug;
mod discovery;
mod download;
mod drain;
mod fix;
mod hosts;
mod jobs;
mod join;
mod patch;
mod recover;
mod remove;
mod rotate_secret;
mod run;
mod setup;
mod status;
mod table;
mod update;
mod volumes;

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};

use crate::daemon;

#[derive(Parser)]
#[command(name = "flynn-host", version = flynn_release::Stamp::own_version(), about = "Runs a node of a Flynn cluster, and administers it", disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show usage for a specific command
    Help { command: Option<String> },
    /// Show the version
    Version(setup::Version),
    /// Find what keeps this server from running Flynn
    Check(check::Check),
    /// Download and install a release on this host
    Download(download::Download),
    /// Update all hosts and system apps
    Update(update::Update),
    /// Let operators and monitoring reach the ports that only hosts need
    Allow(allow::Allow),
    /// Let new hosts join from a private network
    AllowJoin(join::AllowJoin),
    /// Print a token with which a host joins from anywhere
    JoinToken,
    /// Replace the cluster's secret, for example after a server was stolen or given back
    RotateSecret(rotate_secret::RotateSecret),
    /// Write the daemon's configuration file
    Init(setup::Init),
    /// Start the daemon
    Daemon(Box<daemon::Options>),
    /// Make a cluster of running daemons
    Bootstrap(bootstrap::Bootstrap),
    /// Restart database, controller and scheduler if they are down
    Fix(fix::Fix),
    /// Order certificates for routes from Let's Encrypt or another authority
    Acme(acme::Acme),
    /// Print the command that adds this cluster to the flynn client
    #[command(name = "cli-add-command")]
    CliAdd,
    /// Print a link with which a cluster administrator sets a password
    AdminLink(admin_link::AdminLink),
    /// Show hosts, disks, database, certificates, backups, and what to do
    Status(status::Status),
    /// Move all work off a host
    Drain(drain::Drain),
    /// Remove a drained or dead host from the cluster
    Remove(remove::Remove),
    /// Continue with this host alone, after most hosts are gone for good
    Recover(recover::Recover),
    /// Bring back a database server that has lost most or all of its peers
    Database(database::Database),
    /// Update the operating system of one host after the other
    Patch(patch::Patch),
    /// List the hosts of the cluster
    List,
    /// List jobs
    Ps(jobs::Ps),
    /// Show everything about a job
    Inspect(jobs::Inspect),
    /// Show the output of a job
    Log(jobs::Log),
    /// Run an interactive job
    #[command(hide = true)]
    Run(run::Run),
    /// Stop jobs
    Stop(jobs::Stop),
    /// Send a signal to a job
    Signal(jobs::Signal),
    /// List, set and delete the tags of hosts
    Tags(hosts::Tags),
    /// Show the instances of services
    Discover(discovery::Discover),
    /// Add a host to the Raft cluster
    Promote(discovery::Promote),
    /// Remove a host from the Raft cluster
    Demote(discovery::Demote),
    /// Manage volumes
    Volume(volumes::Volume),
    /// List log sinks
    LogSink(hosts::LogSink),
    /// Check whether ports are free on a host
    ResourceCheck(hosts::ResourceCheck),
    /// Collect logs and diagnostics into a tarball
    CollectDebugInfo(debug::Collect),
}

/// The result of a command, with its exit code.
pub(crate) type Outcome = anyhow::Result<ExitCode>;

pub(crate) fn main(args: &[String]) -> ExitCode {
    if let Some(name) = args.get(1)
        && !name.starts_with('-')
        && Cli::command().find_subcommand(name).is_none()
    {
        print(&format!("ERROR: {name:?} is not a valid command\n\n{}", usage(None)));
        return ExitCode::FAILURE;
    }
    let args = match with_config_file(args) {
        Ok(args) => args,
        Err(err) => return fail(&err),
    };
    let cli = match Cli::try_parse_from(&args) {
        Ok(cli) => cli,
        Err(err) => {
            // Usage goes to stdout, also when it was not asked for.
            print(&err.render().to_string());
            return if err.use_stderr() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
        }
    };
    match run(cli.command, &args) {
        Ok(code) => code,
        Err(err) => fail(&err),
    }
}

fn fail(err: &anyhow::Error) -> ExitCode {
    let _ = writeln!(std::io::stderr(), "{err:#}"); // a failure of stderr cannot be reported
    ExitCode::FAILURE
}

/// Prints to stdout; a closed pipe is not an error.
pub(crate) fn print(text: &str) {
    let _ = std::io::stdout().write_all(text.as_bytes());
}

fn usage(command: Option<&str>) -> String {
    let mut cli = Cli::command();
    cli.build();
    match command.and_then(|name| cli.find_subcommand_mut(name)) {
        Some(command) => command.render_long_help().to_string(),
        None => cli.render_help().to_string(),
    }
}

/// Appends the configuration file's arguments to those of the `daemon` command. The daemon applies the file's
/// environment itself.
fn with_config_file(args: &[String]) -> anyhow::Result<Vec<String>> {
    let mut args = args.to_vec();
    if args.get(1).map(String::as_str) == Some("daemon") {
        let named = std::env::var_os("FLYNN_HOST_CONFIG");
        let config = daemon::read_config(named.as_deref().map(Path::new))?;
        args.extend(config.args);
    }
    Ok(args)
}

fn run(command: Command, args: &[String]) -> Outcome {
    match command {
        Command::Help { command } => {
            if let Some(name) = &command
                && Cli::command().find_subcommand(name).is_none()
            {
                print(&format!("ERROR: {name:?} is not a valid command\n\n{}", usage(None)));
                return Ok(ExitCode::FAILURE);
            }
            print(&usage(command.as_deref()));
            Ok(ExitCode::SUCCESS)
        }
        Command::Version(command) => command.run(),
        Command::Check(command) => block_on(command.run()),
        Command::Download(command) => block_on(command.run()),
        Command::Update(command) => block_on(command.run()),
        Command::Allow(command) => command.run(),
        Command::AllowJoin(command) => block_on(command.run()),
        Command::JoinToken => block_on(join::print_token()),
        Command::RotateSecret(command) => block_on(command.run()),
        Command::Init(command) => command.run(),
        Command::Daemon(options) => daemon::main(*options, args.get(2..).unwrap_or_default().to_vec()),
        Command::Bootstrap(command) => block_on(command.run()),
        Command::Fix(command) => block_on(command.run()),
        Command::Acme(command) => block_on(command.run()),
        Command::CliAdd => block_on(bootstrap::cli_add_command()),
        Command::AdminLink(command) => block_on(command.run()),
        Command::Status(command) => block_on(command.run()),
        Command::Drain(command) => block_on(command.run()),
        Command::Remove(command) => block_on(command.run()),
        Command::Recover(command) => block_on(command.run()),
        Command::Database(command) => block_on(command.run()),
        Command::Patch(command) => block_on(command.run()),
        Command::List => block_on(hosts::list()),
        Command::Ps(command) => block_on(command.run()),
        Command::Inspect(command) => block_on(command.run()),
        Command::Log(command) => block_on(command.run()),
        Command::Run(command) => block_on(command.run()),
        Command::Stop(command) => block_on(command.run()),
        Command::Signal(command) => block_on(command.run()),
        Command::Tags(command) => block_on(command.run()),
        Command::Discover(command) => block_on(command.run()),
        Command::Promote(command) => block_on(command.run()),
        Command::Demote(command) => block_on(command.run()),
        Command::Volume(command) => block_on(command.run()),
        Command::LogSink(command) => block_on(command.run()),
        Command::ResourceCheck(command) => block_on(command.run()),
        Command::CollectDebugInfo(command) => block_on(command.run()),
    }
}

/// Runs an async command on a single-threaded runtime.
fn block_on(command: impl Future<Output = Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(command);
    // A read of the terminal may still block a thread.
    runtime.shutdown_background();
    outcome
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn documented_command_lines_parse() {
        let mut wrong = Vec::new();
        // These internal commands start containers and encrypt.
        let examples = flynn_documents::documented_commands("flynn-host")
            .into_iter()
            .filter(|example| example.words != ["supervise"] && example.words != ["tunnel"]);
        for example in examples {
            let words = std::iter::once("flynn-host").chain(example.words.iter().map(String::as_str));
            let Err(err) = Cli::try_parse_from(words) else { continue };
            // A sentence may leave out what a command needs.
            let is_short = matches!(err.kind(), ErrorKind::MissingRequiredArgument | ErrorKind::MissingSubcommand);
            let asks_for_help = !err.use_stderr() || err.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
            let is_accepted = asks_for_help || (example.is_partial && is_short);
            if !is_accepted {
                wrong.push(format!("{}: flynn-host {}", example.location, example.words.join(" ")));
            }
        }
        assert!(wrong.is_empty(), "these lines are refused:\n{}", wrong.join("\n"));
    }

    #[test]
    fn help_names_the_commands_but_not_run() {
        let help = usage(None);
        assert!(help.contains("collect-debug-info") && !help.contains("Run an interactive job"));
        assert!(usage(Some("ps")).contains("--quiet"));
    }
}
