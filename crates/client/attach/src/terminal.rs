//! The local terminal: size, raw mode and signals.

use std::io::{self, IsTerminal as _};

/// Height and width in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub height: u16,
    pub width: u16,
}

/// Whether stdin and stdout are both terminals.
pub fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal()
}

pub fn size() -> Size {
    match crossterm::terminal::size() {
        Ok((width, height)) if width > 0 && height > 0 => Size { height, width },
        _ => Size { height: 24, width: 80 },
    }
}

/// Keeps the terminal in raw mode until it is dropped.
#[derive(Debug)]
pub struct RawMode(());

impl RawMode {
    pub fn enter() -> io::Result<Self> {
        crossterm::terminal::enable_raw_mode().map(|()| Self(()))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        let _ = crossterm::terminal::disable_raw_mode(); // nothing else can be done
    }
}

/// A signal or a change of the window size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TerminalEvent {
    Interrupt,
    Terminate,
    Resized,
}

impl TerminalEvents {
    /// Waits for an interrupt or termination signal.
    pub async fn wait_for_interrupt(&mut self) -> TerminalEvent {
        loop {
            let event = self.next().await;
            if event != TerminalEvent::Resized {
                return event;
            }
        }
    }
}

/// Listens for the signals that the operating system supports.
#[cfg(unix)]
pub struct TerminalEvents {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    resized: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl TerminalEvents {
    pub fn watch() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            resized: signal(SignalKind::window_change())?,
        })
    }

    /// Waits for the next event. Cancel safe.
    pub async fn next(&mut self) -> TerminalEvent {
        tokio::select! {
            Some(()) = self.interrupt.recv() => TerminalEvent::Interrupt,
            Some(()) = self.terminate.recv() => TerminalEvent::Terminate,
            Some(()) = self.resized.recv() => TerminalEvent::Resized,
            else => std::future::pending().await,
        }
    }
}

#[cfg(not(unix))]
pub struct TerminalEvents {
    size: Size,
}

#[cfg(not(unix))]
impl TerminalEvents {
    pub fn watch() -> io::Result<Self> {
        Ok(Self { size: size() })
    }

    /// Waits for the next event. Cancel safe. Polls the window size, because no signal reports a change.
    pub async fn next(&mut self) -> TerminalEvent {
        loop {
            tokio::select! {
                Ok(()) = tokio::signal::ctrl_c() => return TerminalEvent::Interrupt,
                () = tokio::time::sleep(std::time::Duration::from_millis(500)) => {}
            }
            let now = size();
            if std::mem::replace(&mut self.size, now) != now {
                return TerminalEvent::Resized;
            }
        }
    }
}
