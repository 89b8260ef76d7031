//! Replacing the daemon by a new process without closing a socket.
//!
//! The new process starts first, with the listening sockets and a control socket. Then this node shuts down and sends
//! one byte to signal that all files are closed. The new process replies with one byte once it serves. After any
//! failure, [`lifecycle`](super::lifecycle) restarts this node with the same sockets.

use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command as Process};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use flynn_handover::{pass, terminate};
use flynn_host::Replacer;
use flynn_types::host::{Command, HostStatus};
use flynn_types::secret::Secret;
use tokio::sync::{mpsc, oneshot};
use tracing::{info, warn};

use super::sockets::Sockets;

/// How long the new daemon may take between [`GO`] and [`SERVING`].
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(120);
const GO: u8 = 0;
const SERVING: u8 = 1;

/// A request to replace the daemon, with the channel for its result.
pub(super) struct ReplaceRequest {
    pub(super) command: Command,
    pub(super) outcome: oneshot::Sender<Result<Command, String>>,
}

/// Forwards replacement requests from the API to the daemon's main loop.
pub(super) struct ReplaceSender(pub(super) mpsc::Sender<ReplaceRequest>);

#[async_trait]
impl Replacer for ReplaceSender {
    async fn replace(&self, command: Command) -> Result<Command, String> {
        let (outcome, response) = oneshot::channel();
        let request = ReplaceRequest { command, outcome };
        self.0.try_send(request).map_err(|_| "the daemon is being replaced already".to_owned())?;
        response.await.unwrap_or_else(|_| Err("the daemon is shutting down".to_owned()))
    }
}

/// A new daemon that waits for [`GO`].
pub(super) struct Successor {
    child: Child,
    control: UnixStream,
}

impl Successor {
    /// Spawns the new daemon. It inherits the host API's key, which callers cannot copy from the flags in the host's
    /// status. A key in the command takes precedence.
    pub(super) fn spawn(
        command: &Command,
        sockets: &Sockets,
        status: &HostStatus,
        auth_key: Option<&Secret>,
    ) -> Result<Self, String> {
        let (ours, theirs) = UnixStream::pair().map_err(|err| format!("make a socket pair: {err}"))?;
        let passed = sockets.to_pass(OwnedFd::from(theirs)).map_err(|err| format!("duplicate the sockets: {err}"))?;
        let mut process = Process::new(&command.path);
        process
            .args(&command.args)
            .env("FLYNN_HTTP_FD", "3")
            .env("FLYNN_CONTROL_FD", "4")
            .env("FLYNN_HOST_STATUS", serde_json::to_string(status).unwrap_or_default())
            .envs(auth_key.map(|key| ("FLYNN_HOST_AUTH_KEY", key.expose())))
            .stdin(std::process::Stdio::null());
        pass(&mut process, passed).map_err(|err| format!("pass the sockets: {err}"))?;
        let child = process.spawn().map_err(|err| format!("start {}: {err}", command.path))?;
        info!(path = command.path, pid = child.id(), "started the daemon that replaces this one");
        Ok(Self { child, control: ours })
    }

    /// Lets the new daemon start and waits until it serves. Kills it if it fails to.
    pub(super) async fn take_over(mut self) -> Result<u32, String> {
        let takeover = flynn_tasks::blocking(move || {
            let pid = self.child.id();
            match self.handshake() {
                Ok(()) => {
                    // Reap it if it exits first; otherwise process 1 inherits it.
                    std::thread::spawn(move || self.child.wait());
                    Ok(pid)
                }
                Err(reason) => {
                    warn!(pid, reason, "the new daemon does not take over");
                    Err(format!("{reason}; it {}", terminate(&mut self.child)))
                }
            }
        });
        takeover.await.unwrap_or_else(|err| Err(err.to_string()))
    }

    fn handshake(&mut self) -> Result<(), String> {
        // The JSON object is empty, because the jobs' unfinished log lines are in their spool files.
        let mut greeting = vec![GO];
        greeting.extend_from_slice(b"{}\n");
        self.control.write_all(&greeting).map_err(|err| format!("the new daemon does not listen: {err}"))?;
        self.control.set_read_timeout(Some(TAKEOVER_TIMEOUT)).map_err(|err| err.to_string())?;
        wait_until_serving(&self.control)
    }
}

/// Waits, in the old daemon, for the new one's answer.
fn wait_until_serving(mut control: &UnixStream) -> Result<(), String> {
    // Any signal interrupts a read that has a time limit, also the end of a child process. `read_exact` then reads again.
    let mut response = [0];
    match control.read_exact(&mut response) {
        Ok(()) if response == [SERVING] => Ok(()),
        Ok(()) => Err(format!("the new daemon answered {response:?} instead of [{SERVING}]")),
        Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => {
            Err("the new daemon ended before it served".to_owned())
        }
        Err(err) => Err(format!("the new daemon does not serve within {} s: {err}", TAKEOVER_TIMEOUT.as_secs())),
    }
}

/// Waits, in the new daemon, until the old one has closed its files.
pub(super) async fn wait_for_predecessor(control: &Arc<UnixStream>) -> anyhow::Result<()> {
    let control = Arc::clone(control);
    flynn_tasks::blocking(move || {
        control.set_nonblocking(false)?;
        let mut byte = [0xff];
        (&*control).read_exact(&mut byte)?;
        anyhow::ensure!(byte == [GO], "the old daemon sent {byte:?} instead of [{GO}]");
        Ok(())
    })
    .await?
}

/// Notifies the old daemon that this one serves.
pub(super) fn notify_serving(control: &UnixStream) -> io::Result<()> {
    let mut control = control;
    control.write_all(&[SERVING])
}

#[cfg(test)]
mod tests {
    use std::os::unix::thread::JoinHandleExt as _;

    use nix::sys::pthread::pthread_kill;
    use nix::sys::signal::Signal;
    use tokio::signal::unix::{SignalKind, signal};

    use super::*;

    #[tokio::test]
    async fn a_child_process_that_ends_during_an_update_does_not_fail_it() {
        let mut signals = signal(SignalKind::child()).unwrap();
        let (old, new) = UnixStream::pair().unwrap();
        old.set_read_timeout(Some(TAKEOVER_TIMEOUT)).unwrap();
        let waiting = std::thread::spawn(move || wait_until_serving(&old));

        // The first signals may arrive before the thread has begun to read.
        for _ in 0..1000 {
            pthread_kill(waiting.as_pthread_t(), Signal::SIGCHLD).unwrap();
            let handled = tokio::time::timeout(Duration::from_secs(1), signals.recv()).await;
            if handled.is_err() {
                break;
            }
        }

        let notified = notify_serving(&new);
        assert_eq!(waiting.join().unwrap(), Ok(()));
        notified.unwrap();
    }
}
