//! Ctrl-C handling for long commands that run jobs.

use std::io;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use flynn_attach::{AttachError, TerminalEvents};

/// How long a command may take to exit after Ctrl-C before it is terminated.
const INTERRUPT_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// The value of [`status`]; 0 until an interrupt.
static STATUS: AtomicU8 = AtomicU8::new(0);

/// Returns the exit status if the user has interrupted. The command must then fail, however far it got. Requires
/// [`exit_on_interrupt`].
pub(crate) fn status() -> Option<u8> {
    Some(STATUS.load(Ordering::Relaxed)).filter(|status| *status > 0)
}

/// Records an interrupt that an attachment received first.
pub(crate) fn record(error: &AttachError) {
    if let Some(status) = error.status() {
        STATUS.store(status, Ordering::Relaxed);
    }
}

/// Runs `clean_up` and exits after Ctrl-C. Attaching to a job replaces the default signal handlers, so without this the
/// process would ignore Ctrl-C afterwards.
pub(crate) fn exit_on_interrupt(clean_up: impl FnOnce() + Send + 'static) {
    // Uses a thread, because the command may block the runtime with file I/O.
    std::thread::spawn(move || {
        // Without a handler, a signal terminates the process immediately.
        let Ok(status) = wait_for_signal() else { return };
        STATUS.store(status, Ordering::Relaxed);
        std::thread::sleep(INTERRUPT_GRACE_PERIOD);
        clean_up();
        std::process::exit(status.into())
    });
}

/// Blocks until SIGINT or SIGTERM, and returns the exit status that shells use for it.
fn wait_for_signal() -> io::Result<u8> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let event = runtime.block_on(async { io::Result::Ok(TerminalEvents::watch()?.wait_for_interrupt().await) })?;
    Ok(AttachError::Interrupted(event).status().unwrap_or(1))
}
