//! The router process's main loop: serves, hands its sockets to a successor, and shuts down.
//!
//! A process serves until it gets a shutdown signal or a successor has its sockets. The successor is a child (SIGUSR2)
//! or connects to the handover socket (`--handover`). If any step fails, the old process keeps serving; if the
//! successor exits early, the old process serves again.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use flynn_handover::{Control, HandoverListener, notify};
use flynn_router::{PredecessorRequests, Sockets};
use futures_util::StreamExt as _;
use nix::sys::signal::Signal;
use nix::sys::signalfd::{SfdFlags, SignalFd};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{info, warn};

use super::instance::{Instance, Setup};
use super::successor::{Successor, inheritance};
use super::{Options, Vars};
use crate::supervise::{self, Replacement, signal_children};

/// Delay after a failed accept on the handover socket, for example when file descriptors run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay between attempts to replace this process after a worker has stalled.
const REPLACE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Why the main loop returned.
pub(super) enum Exit {
    /// The process got a shutdown signal, or its parent supervises the successor.
    Done,
    /// A child serves and must be supervised. `shutting_down` means that a shutdown signal has already arrived.
    Replaced { shutting_down: bool, replacement: Replacement },
}

/// Reads the signals that the router handles.
///
/// All threads block them, and they are read one at a time. An unread signal stays pending for the supervisor that this
/// process may become.
struct Signals {
    fd: AsyncFd<SignalFd>,
    /// SIGUSR2 arrived while only shutdown signals were handled.
    is_replace_due: bool,
}

enum SignalEvent {
    Shutdown,
    Replace,
    /// The child may have exited without acting on a forwarded signal.
    ChildExited,
}

impl Signals {
    fn new() -> anyhow::Result<Self> {
        let fd = SignalFd::with_flags(&supervise::handled_signals(), SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC);
        #[expect(deprecated, reason = "the new constructor is unsafe; an owned descriptor stays open as long as this")]
        let registered = AsyncFd::new(fd.context("listen to signals")?)?;
        Ok(Self { fd: registered, is_replace_due: false })
    }

    async fn next(&mut self) -> SignalEvent {
        if self.take_replace() { SignalEvent::Replace } else { self.read().await }
    }

    async fn read(&mut self) -> SignalEvent {
        let number = self.fd.async_io(Interest::READABLE, |fd| match fd.read_signal() {
            Ok(Some(signal)) => Ok(signal.ssi_signo),
            Ok(None) => Err(io::ErrorKind::WouldBlock.into()),
            Err(err) => Err(err.into()),
        });
        match number.await {
            Ok(number) if i64::from(number) == Signal::SIGUSR2 as i64 => SignalEvent::Replace,
            Ok(number) if i64::from(number) == Signal::SIGCHLD as i64 => SignalEvent::ChildExited,
            Ok(_) => SignalEvent::Shutdown,
            Err(err) => {
                warn!(%err, "cannot read signals: shutting down");
                SignalEvent::Shutdown
            }
        }
    }

    /// Waits for a shutdown signal. Defers SIGUSR2.
    async fn wait_for_shutdown(&mut self) {
        loop {
            match self.read().await {
                SignalEvent::Shutdown => return,
                SignalEvent::Replace => self.is_replace_due = true,
                SignalEvent::ChildExited => {}
            }
        }
    }

    fn take_replace(&mut self) -> bool {
        std::mem::take(&mut self.is_replace_due)
    }
}

/// Runs routers until a shutdown signal arrives or another process has replaced this one.
pub(super) async fn run(options: &Options, vars: Vars<'_>, program: &Path) -> anyhow::Result<Exit> {
    let mut signals = Signals::new()?;
    let setup = Setup::new(options, vars).await?;
    let inherited = inheritance(options, vars).await?;
    let (mut sockets, mut predecessor) = (inherited.sockets, inherited.predecessor);
    let meeting_point = || {
        let open =
            |path: &PathBuf| HandoverListener::open(path).with_context(|| format!("listen at {}", path.display()));
        options.handover.as_ref().map(open).transpose()
    };
    // Without a predecessor, listen now so that a successor waits for us. Otherwise the predecessor still owns the
    // path.
    let mut point = if predecessor.is_none() { meeting_point()? } else { None };
    let mut predecessor_control: Option<Arc<Control>> = None;
    // Routers of this process that have handed over and still have connections.
    let mut draining = JoinSet::new();
    loop {
        let predecessor_requests = predecessor.is_some().then(|| Arc::new(PredecessorRequests::default()));
        let inherited_sockets = Sockets::inherited(std::mem::take(&mut sockets));
        let mut instance = tokio::select! {
            instance = Instance::start(&setup, inherited_sockets, predecessor_requests.clone()) => instance?,
            // There may be no routes for a long time.
            () = signals.wait_for_shutdown() => return Ok(Exit::Done),
        };
        if let (Some(predecessor), Some(predecessor_requests)) = (predecessor.take(), predecessor_requests) {
            let (control, notified) = predecessor.notify_serving().await;
            if let Err(err) = notified {
                warn!(err = &err as &dyn std::error::Error, "the predecessor exited during the handover");
            }
            let control = Arc::new(control);
            instance.follow_predecessor(Arc::clone(&control), predecessor_requests);
            predecessor_control = Some(control);
        }
        notify("READY=1");
        if point.is_none() {
            point = meeting_point()?;
        }
        instance.register(vars);
        let Some(successor) = serve(&instance, &mut signals, point.as_ref(), program).await else {
            notify("STOPPING=1");
            instance.shut_down().await;
            return Ok(Exit::Done);
        };
        if let Some(predecessor_control) = &predecessor_control {
            let _ = predecessor_control.notify_passed_on().await; // it may have exited
        }
        let spare_sockets = instance.serving.sockets().duplicates().unwrap_or_default();
        let handover = Handover {
            drain: setup.settings.limits.drain,
            spare_sockets,
            draining: &mut draining,
            successor,
            instance,
        };
        match handover.run(&mut signals).await {
            HandoverOutcome::Abandoned(spare_sockets) => {
                warn!("the process that had taken over has ended, this one serves again");
                sockets = spare_sockets;
                point = None; // the successor had taken over the path
            }
            HandoverOutcome::Done { .. } if inherited.is_child => return Ok(Exit::Done),
            HandoverOutcome::Done { shutting_down, replacement } => {
                return Ok(Exit::Replaced { shutting_down, replacement });
            }
            HandoverOutcome::Shutdown => return Ok(Exit::Done),
        }
    }
}

/// Serves until a successor has taken over. Returns `None` on a shutdown signal.
async fn serve(
    instance: &Instance,
    signals: &mut Signals,
    point: Option<&HandoverListener>,
    program: &Path,
) -> Option<Successor> {
    let stalled = instance.serving.stalled();
    let mut retry_at = Instant::now();
    loop {
        let successor = tokio::select! {
            () = async { stalled.cancelled().await; tokio::time::sleep_until(retry_at).await } => {
                retry_at = Instant::now() + REPLACE_RETRY_DELAY;
                Successor::spawn(program)
            }
            event = signals.next() => match event {
                SignalEvent::Shutdown => return None,
                SignalEvent::Replace => Successor::spawn(program),
                SignalEvent::ChildExited => continue,
            },
            successor = accept_successor(point) => Ok(successor),
        };
        let successor = match successor {
            Ok(successor) => successor,
            Err(err) => {
                warn!("cannot start a successor, still serving: {err:#}");
                continue;
            }
        };
        let taken_over = tokio::select! {
            taken_over = successor.take_over(instance.serving.sockets()) => taken_over,
            () = signals.wait_for_shutdown() => {
                successor.give_up().await;
                return None;
            }
        };
        let Err(err) = taken_over else { return Some(successor) };
        let ended = successor.give_up().await;
        let err = anyhow::Error::new(err);
        warn!("still serving, because the successor does not take over and {ended}: {err:#}");
    }
}

/// Waits for the next process that connects to the handover socket.
async fn accept_successor(point: Option<&HandoverListener>) -> Successor {
    let Some(point) = point else { return std::future::pending().await };
    loop {
        match point.accept().await {
            Ok(control) => return Successor { control, child: None },
            Err(err) => warn!(%err, "cannot accept a successor on the handover socket"),
        }
        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
    }
}

/// Drains this process after a successor has taken over.
struct Handover<'a> {
    drain: Duration,
    /// Held in case the successor exits right away, because connections may wait in their queues.
    spare_sockets: Vec<OwnedFd>,
    draining: &'a mut JoinSet<()>,
    successor: Successor,
    instance: Instance,
}

enum HandoverOutcome {
    /// The successor has exited. Holds the sockets that are still open.
    Abandoned(Vec<OwnedFd>),
    /// This process is drained and has a child. If `shutting_down`, the signal was forwarded to the children.
    Done { shutting_down: bool, replacement: Replacement },
    /// A shutdown signal arrived, and there is no child to supervise.
    Shutdown,
}

impl Handover<'_> {
    async fn run(self, signals: &mut Signals) -> HandoverOutcome {
        let Self { drain, mut spare_sockets, draining, successor: Successor { control, child }, instance } = self;
        let force_close = instance.serving.force_close();
        // A stalled worker will never finish its requests.
        let mut has_deadline = instance.serving.stalled().is_cancelled();
        // Fused, because the stream ends with the router and must not be polled afterwards.
        let mut drained = pin!(instance.serving.drained().fuse());
        draining.spawn(instance.hand_over());
        info!("another process takes the connections");
        if let Err(err) = control.notify_yielded().await {
            warn!(err = &err as &dyn std::error::Error, "the process that takes over has ended");
        }
        let mut abandoned = pin!(control.wait_until_abandoned());
        let mut release_spares_timer = pin!(tokio::time::sleep(drain));
        let mut force_close_timer = pin!(tokio::time::sleep(drain));
        let mut shutting_down = false;
        let is_parent = child.is_some();
        let mut replacement = Replacement::default();
        if is_parent && signals.take_replace() {
            replacement.request();
        }
        loop {
            tokio::select! {
                () = abandoned.as_mut(), if !shutting_down => {
                    if let Some(mut child) = child {
                        let _ = child.wait(); // it has exited, or is about to
                    }
                    return HandoverOutcome::Abandoned(spare_sockets);
                }
                Some(backend) = drained.next() => {
                    let _ = control.release(&backend).await; // it may have exited
                }
                () = release_spares_timer.as_mut(), if !spare_sockets.is_empty() => spare_sockets.clear(),
                () = force_close_timer.as_mut(), if has_deadline && !force_close.is_cancelled() => force_close.cancel(),
                joined = draining.join_next() => match joined {
                    Some(_) if draining.is_empty() => {
                        let _ = control.done().await; // it may have exited
                    }
                    Some(_) => {}
                    None if shutting_down && !is_parent => return HandoverOutcome::Shutdown,
                    None if is_parent => return HandoverOutcome::Done { shutting_down, replacement },
                    // Wait to be stopped: exiting by ourselves would look like a crash to the parent.
                    None => tokio::select! {
                        () = abandoned.as_mut() => return HandoverOutcome::Abandoned(spare_sockets),
                        () = signals.wait_for_shutdown() => return HandoverOutcome::Shutdown,
                    }
                },
                event = signals.next() => match event {
                    SignalEvent::Shutdown => {
                        if is_parent {
                            signal_children(rustix::process::Signal::TERM);
                        }
                        (shutting_down, has_deadline) = (true, true);
                        spare_sockets.clear();
                        force_close_timer.as_mut().reset(Instant::now() + drain);
                    }
                    SignalEvent::Replace if is_parent => replacement.request(),
                    SignalEvent::Replace => warn!("another process serves, SIGUSR2 is for that one"),
                    SignalEvent::ChildExited => replacement.child_exited(),
                },
            }
        }
    }
}
