//! The daemon, which wires up the crates in `crates/node`.
//!
//! A [`node::Node`] owns all running components. [`lifecycle`] runs one, and starts another if a replacement fails. The
//! listening sockets (`sockets`) outlive nodes, so they stay open between two of them.

pub(crate) mod allow_list;
mod checks;
mod cleanup;
mod container_network;
mod dead_connections;
mod discovery;
mod disk;
mod external_ip;
mod host_id;
mod identity;
mod isolation;
mod layers;
mod leases;
mod lifecycle;
mod machine;
mod maintenance;
mod membership;
mod mounts;
mod network;
mod node;
mod options;
mod peers;
mod projects;
mod releases;
mod removal;
mod replace;
mod saved_lease;
mod settings;
mod sockets;
mod stale_instances;

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use flynn_telemetry::{LogConfig, LogFile};

pub(crate) use checks::{check_machine, try_a_job};
pub(crate) use identity::adopt_state;
pub(crate) use options::{CONFIG_FILE, ConfigFile, Options, configured_options, public_flags, read_config};
pub(crate) use releases::store;
pub(crate) use removal::marker_beside as removal_marker;

/// Runs the daemon until it is stopped or replaced. `arguments` is the command line after `daemon`.
pub(crate) fn main(options: Options, arguments: Vec<String>) -> anyhow::Result<ExitCode> {
    // The parent may have blocked signals. Without SIGCHLD, every exited job would leave a zombie.
    nix::sys::signal::SigSet::empty().thread_set_mask().context("unblock signals")?;
    with_configured_environment()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(std::thread::available_parallelism().map_or(2, usize::from).clamp(2, 8))
        .thread_stack_size(1 << 20)
        .enable_all()
        .build()
        .context("start the runtime")?;
    let identity = runtime.block_on(identity::Identity::choose(&options))?;
    let settings = settings::Settings::new(options, arguments, &identity)?;
    anyhow::ensure!(rustix::process::geteuid().is_root(), "the daemon needs root: it builds containers and networks");
    let mut log = LogConfig::from_vars("host", |name| std::env::var(name).ok())?;
    log.file = Some(LogFile::new(&settings.log_file));
    log.stderr = false;
    let logs = flynn_telemetry::init(log)?;
    if settings.options.clean_up {
        return runtime.block_on(cleanup::clean_up(&settings)).map(|()| ExitCode::SUCCESS);
    }
    match identity.save(&settings.options) {
        Err(err) if settings.options.has_run() => tracing::warn!(err = %format!("{err:#}"), "cannot save the identity"),
        saved => saved?,
    }
    let ended = runtime.block_on(lifecycle::run(settings, logs));
    if let Err(err) = &ended {
        tracing::error!(err = %format!("{err:#}"), "the daemon failed");
    }
    runtime.shutdown_timeout(std::time::Duration::from_secs(2));
    ended.map(|()| ExitCode::SUCCESS)
}

/// Re-executes this program if variables from the configuration file are not set yet, because a process cannot safely
/// change its own environment.
fn with_configured_environment() -> anyhow::Result<()> {
    let named = std::env::var_os("FLYNN_HOST_CONFIG");
    let config = read_config(named.as_deref().map(Path::new))?;
    let missing = config.env.iter().any(|(name, value)| std::env::var(name).as_ref() != Ok(value));
    if !missing {
        return Ok(());
    }
    let err = std::process::Command::new("/proc/self/exe").args(std::env::args_os().skip(1)).envs(&config.env).exec();
    Err(err).context("start again with the environment of the configuration file")
}
