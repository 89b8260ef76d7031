//! Ctrl-C for commands that take long and run jobs meanwhile.

use std::io;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use flynn_attach::{Happenings, Parted};

/// From Ctrl-C until a command is ended that has not ended by itself.
const INTERRUPT_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// What [`status`] gives; 0 for nothing.
static STATUS: AtomicU8 = AtomicU8::new(0);

/// The exit status when the person wants no more of this command: it must not succeed, however far it is. As far as
/// [`end_when_interrupted`] listens.
pub(crate) fn status() -> Option<u8> {
    Some(STATUS.load(Ordering::Relaxed)).filter(|status| *status > 0)
}

/// Somebody else has heard of it first.
pub(crate) fn heard(parted: &Parted) {
    if let Some(status) = parted.status() {
        STATUS.store(status, Ordering::Relaxed);
    }
}

/// For commands that take long and run jobs meanwhile: jobs hear of Ctrl-C first, and then nobody else would. `last` is done
/// before the end.
pub(crate) fn end_when_interrupted(last: impl FnOnce() + Send + 'static) {
    // A thread, as the command may be busy with its data.
    std::thread::spawn(move || {
        // Signals that cannot be heard end the program at once.
        let Ok(status) = interrupted() else { return };
        STATUS.store(status, Ordering::Relaxed);
        std::thread::sleep(INTERRUPT_GRACE_PERIOD);
        last();
        std::process::exit(status.into())
    });
}

/// Returns the exit status that shells have for it.
fn interrupted() -> io::Result<u8> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let happening = runtime.block_on(async { io::Result::Ok(Happenings::watch()?.end().await) })?;
    Ok(Parted::GivenUp(happening).status().unwrap_or(1))
}
