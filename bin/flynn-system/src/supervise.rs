//! The supervisor that a process execs into after a child has replaced it. It waits for the child and forwards signals,
//! so that the parent sees a single process id however often the router is replaced.

mod replacement;

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::Context as _;
use flynn_handover::send_signal;
use nix::sys::signal::{SigSet, Signal};
use rustix::process::{WaitOptions, WaitStatus};

pub(crate) use replacement::Replacement;

/// The subcommand.
pub(crate) const NAME: &str = "supervise-children";

/// Lets orphaned grandchildren become our children: the successors of our successor.
pub(crate) fn adopt_grandchildren() -> anyhow::Result<()> {
    // Any process id enables the flag.
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).context("adopt grandchildren")
}

/// Options that the replaced process passes. It may be of an older release, so the flags must not change.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// A shutdown signal has already arrived
    #[arg(long = "told")]
    shutting_down: bool,
    /// Time of a pending replacement request, in clock ticks since boot
    #[arg(long)]
    replace: Option<u64>,
}

/// Blocks the handled signals in this thread and those it starts. Call it before starting any thread: a signal then
/// stays pending until it is read, even across exec.
pub(crate) fn block_signals() -> anyhow::Result<()> {
    handled_signals().thread_block().context("block signals")
}

/// Execs into the supervisor, which stops the children if `shutting_down`. Returns only on error. Call
/// [`block_signals`] first, or signals may be lost.
pub(crate) fn become_supervisor(program: &Path, shutting_down: bool, replacement: Replacement) -> anyhow::Error {
    let mut command = Command::new(program);
    command.arg(NAME).args(shutting_down.then_some("--told"));
    command.args(replacement.requested_at().map(|requested_at| format!("--replace={requested_at}")));
    command.env_remove(flynn_handover::NAMES).env_remove("LISTEN_FDS");
    anyhow::Error::new(command.exec()).context(format!("become {} {NAME}", program.display()))
}

/// Waits until the last child exits, and returns its exit code.
///
/// A child that was just replaced may exit without forwarding a shutdown signal to its own child, which we then adopt.
/// So the signal is repeated whenever a child exits.
pub(crate) fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let signals = handled_signals();
    signals.thread_block().context("block signals")?;
    let mut replacement = Replacement::since(options.replace);
    let mut last = ExitCode::SUCCESS;
    let mut shutdown_signal = options.shutting_down.then_some(rustix::process::Signal::TERM);
    let mut has_changed = true;
    loop {
        loop {
            match rustix::process::wait(WaitOptions::NOHANG) {
                Ok(Some((_, status))) => (last, has_changed) = (code(status), true),
                Ok(None) => break,
                Err(rustix::io::Errno::CHILD) => return Ok(last),
                Err(err) => return Err(err).context("wait for children"),
            }
        }
        if std::mem::take(&mut has_changed) {
            match shutdown_signal {
                Some(signal) => signal_children(signal),
                None => replacement.child_exited(),
            }
        }
        match signals.wait().context("wait for signals")? {
            Signal::SIGCHLD => {}
            Signal::SIGUSR2 => replacement.request(),
            end => {
                let interrupted = end == Signal::SIGINT;
                shutdown_signal =
                    Some(if interrupted { rustix::process::Signal::INT } else { rustix::process::Signal::TERM });
                has_changed = true;
            }
        }
    }
}

/// Returns the signals for shutdown and replacement, and SIGCHLD, after which one of them may have to be repeated.
pub(crate) fn handled_signals() -> SigSet {
    [Signal::SIGTERM, Signal::SIGINT, Signal::SIGUSR2, Signal::SIGCHLD].into_iter().collect()
}

fn code(status: WaitStatus) -> ExitCode {
    let number = status.exit_status().or_else(|| Some(128 + status.terminating_signal()?)).unwrap_or(1);
    u8::try_from(number).map_or(ExitCode::FAILURE, ExitCode::from)
}

/// Forwards a signal to all children. A shutdown signal makes a draining child use the shorter timeout.
pub(crate) fn signal_children(signal: rustix::process::Signal) {
    children(std::process::id()).into_iter().for_each(|child| send_signal(child, signal));
}

fn children(pid: u32) -> Vec<u32> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("children")).ok());
    lists.flat_map(|list| list.split_whitespace().filter_map(|pid| pid.parse().ok()).collect::<Vec<_>>()).collect()
}
