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
use flynn_handover::{Control, MeetingPoint, notify};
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
pub(super) enum End {
    /// The process got a shutdown signal, or its parent supervises the successor.
    Done,
    /// A child serves and must be supervised. `shutting_down` means that a shutdown signal has already arrived.
    Replaced { told: bool, replacement: Replacement },
}

/// Reads the signals that the router handles.
///
/// All threads block them, and they are read one at a time. An unread signal stays pending for the supervisor that this
/// process may become.
struct Signals {
    waiting: AsyncFd<SignalFd>,
    /// SIGUSR2 arrived while only shutdown signals were handled.
    is_replace_due: bool,
}

enum Order {
    End,
    Replace,
    /// The child may have exited without acting on a forwarded signal.
    ChildEnded,
}

impl Signals {
    fn new() -> anyhow::Result<Self> {
        let waiting = SignalFd::with_flags(&supervise::orders(), SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC);
        #[expect(deprecated, reason = "the new constructor is unsafe; an owned descriptor stays open as long as this")]
        let registered = AsyncFd::new(waiting.context("listen to signals")?)?;
        Ok(Self { waiting: registered, is_replace_due: false })
    }

    async fn next(&mut self) -> Order {
        if self.take_replace() { Order::Replace } else { self.read().await }
    }

    async fn read(&mut self) -> Order {
        let taken = self.waiting.async_io(Interest::READABLE, |waiting| match waiting.read_signal() {
            Ok(Some(signal)) => Ok(signal.ssi_signo),
            Ok(None) => Err(io::ErrorKind::WouldBlock.into()),
            Err(err) => Err(err.into()),
        });
        match taken.await {
            Ok(number) if i64::from(number) == Signal::SIGUSR2 as i64 => Order::Replace,
            Ok(number) if i64::from(number) == Signal::SIGCHLD as i64 => Order::ChildEnded,
            Ok(_) => Order::End,
            Err(err) => {
                warn!(%err, "signals cannot be read: this process ends");
                Order::End
            }
        }
    }

    /// Waits for a shutdown signal. Defers SIGUSR2.
    async fn end(&mut self) {
        loop {
            match self.read().await {
                Order::End => return,
                Order::Replace => self.is_replace_due = true,
                Order::ChildEnded => {}
            }
        }
    }

    fn take_replace(&mut self) -> bool {
        std::mem::take(&mut self.is_replace_due)
    }
}

/// Runs routers until a shutdown signal arrives or another process has replaced this one.
pub(super) async fn run(options: &Options, vars: Vars<'_>, program: &Path) -> anyhow::Result<End> {
    let mut signals = Signals::new()?;
    let setup = Setup::new(options, vars).await?;
    let inherited = inheritance(options, vars).await?;
    let (mut sockets, mut predecessor) = (inherited.sockets, inherited.predecessor);
    let meeting_point = || {
        let open = |path: &PathBuf| MeetingPoint::open(path).with_context(|| format!("listen at {}", path.display()));
        options.handover.as_ref().map(open).transpose()
    };
    // Without a predecessor, listen now so that a successor waits for us. Otherwise the predecessor still owns the
    // path.
    let mut point = if predecessor.is_none() { meeting_point()? } else { None };
    let mut former: Option<Arc<Control>> = None;
    // Routers of this process that have handed over and still have connections.
    let mut ending = JoinSet::new();
    loop {
        let used_there = predecessor.is_some().then(|| Arc::new(PredecessorRequests::default()));
        let inherited_sockets = Sockets::inherited(std::mem::take(&mut sockets));
        let mut instance = tokio::select! {
            instance = Instance::start(&setup, inherited_sockets, used_there.clone()) => instance?,
            // There may be no routes for a long time.
            () = signals.end() => return Ok(End::Done),
        };
        if let (Some(predecessor), Some(used_there)) = (predecessor.take(), used_there) {
            let (control, told) = predecessor.serving().await;
            if let Err(err) = told {
                warn!(err = &err as &dyn std::error::Error, "the former process ended while this one took over");
            }
            let control = Arc::new(control);
            instance.hear(Arc::clone(&control), used_there);
            former = Some(control);
        }
        notify("READY=1");
        if point.is_none() {
            point = meeting_point()?;
        }
        instance.register(vars);
        let Some(successor) = serve(&instance, &mut signals, point.as_ref(), program).await else {
            notify("STOPPING=1");
            instance.end().await;
            return Ok(End::Done);
        };
        if let Some(former) = &former {
            let _ = former.passed_on().await; // it may be gone
        }
        let kept = instance.serving.sockets().duplicates().unwrap_or_default();
        let leave = Leave { drain: setup.settings.limits.drain, kept, ending: &mut ending, successor, instance };
        match leave.run(&mut signals).await {
            Left::Abandoned(kept) => {
                warn!("the process that had taken over has ended, this one serves again");
                sockets = kept;
                point = None; // the path was the other one's
            }
            Left::Done { .. } if inherited.is_child => return Ok(End::Done),
            Left::Done { told, replacement } => return Ok(End::Replaced { told, replacement }),
            Left::Told => return Ok(End::Done),
        }
    }
}

/// Serves until a successor has taken over. Returns `None` on a shutdown signal.
async fn serve(
    instance: &Instance,
    signals: &mut Signals,
    point: Option<&MeetingPoint>,
    program: &Path,
) -> Option<Successor> {
    let stalled = instance.serving.stalled();
    let mut next_try = Instant::now();
    loop {
        let successor = tokio::select! {
            () = async { stalled.cancelled().await; tokio::time::sleep_until(next_try).await } => {
                next_try = Instant::now() + REPLACE_RETRY_DELAY;
                Successor::spawn(program)
            }
            order = signals.next() => match order {
                Order::End => return None,
                Order::Replace => Successor::spawn(program),
                Order::ChildEnded => continue,
            },
            met = meet(point) => Ok(met),
        };
        let successor = match successor {
            Ok(successor) => successor,
            Err(err) => {
                warn!("this process goes on: {err:#}");
                continue;
            }
        };
        let taken_over = tokio::select! {
            taken_over = successor.take_over(instance.serving.sockets()) => taken_over,
            () = signals.end() => {
                successor.give_up().await;
                return None;
            }
        };
        let Err(err) = taken_over else { return Some(successor) };
        let (ended, err) = (successor.give_up().await, anyhow::Error::new(err));
        warn!("this process goes on, the other one does not take over and {ended}: {err:#}");
    }
}

/// Waits for the next process that connects to the handover socket.
async fn meet(point: Option<&MeetingPoint>) -> Successor {
    let Some(point) = point else { return std::future::pending().await };
    loop {
        match point.accept().await {
            Ok(control) => return Successor { control, child: None },
            Err(err) => warn!(%err, "cannot take in the process that shall replace this one"),
        }
        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
    }
}

/// Drains this process after a successor has taken over.
struct Leave<'a> {
    drain: Duration,
    /// Held in case the successor exits right away, because connections may wait in their queues.
    kept: Vec<OwnedFd>,
    ending: &'a mut JoinSet<()>,
    successor: Successor,
    instance: Instance,
}

enum Left {
    /// The successor has exited. Holds the sockets that are still open.
    Abandoned(Vec<OwnedFd>),
    /// This process is drained and has a child. If `shutting_down`, the signal was forwarded to the children.
    Done { told: bool, replacement: Replacement },
    /// A shutdown signal arrived, and there is no child to supervise.
    Told,
}

impl Leave<'_> {
    async fn run(self, signals: &mut Signals) -> Left {
        let Self { drain, mut kept, ending, successor: Successor { control, child }, instance } = self;
        let cut_off = instance.serving.cut_off();
        // A stalled worker will never finish its requests.
        let mut is_hurried = instance.serving.stalled().is_cancelled();
        // Fused, because the stream ends with the router and must not be polled afterwards.
        let mut drained = pin!(instance.serving.drained().fuse());
        ending.spawn(instance.hand_over());
        info!("another process takes the connections");
        if let Err(err) = control.yielded().await {
            warn!(err = &err as &dyn std::error::Error, "the process that takes over has ended");
        }
        let mut abandoned = pin!(control.abandoned());
        let mut proven = pin!(tokio::time::sleep(drain));
        let mut hurry = pin!(tokio::time::sleep(drain));
        let (mut is_told, is_parent, mut replacement) = (false, child.is_some(), Replacement::default());
        if is_parent && signals.take_replace() {
            replacement.ask();
        }
        loop {
            tokio::select! {
                () = abandoned.as_mut(), if !is_told => {
                    if let Some(mut child) = child {
                        let _ = child.wait(); // it has ended, or is about to
                    }
                    return Left::Abandoned(kept);
                }
                Some(backend) = drained.next() => {
                    let _ = control.release(&backend).await; // it may be gone
                }
                () = proven.as_mut(), if !kept.is_empty() => kept.clear(),
                () = hurry.as_mut(), if is_hurried && !cut_off.is_cancelled() => cut_off.cancel(),
                left = ending.join_next() => match left {
                    Some(_) if ending.is_empty() => {
                        let _ = control.done().await; // it may be gone
                    }
                    Some(_) => {}
                    None if is_told && !is_parent => return Left::Told,
                    None if is_parent => return Left::Done { told: is_told, replacement },
                    // Wait to be stopped: exiting by ourselves would look like a crash to the parent.
                    None => tokio::select! {
                        () = abandoned.as_mut() => return Left::Abandoned(kept),
                        () = signals.end() => return Left::Told,
                    }
                },
                order = signals.next() => match order {
                    Order::End => {
                        if is_parent {
                            signal_children(rustix::process::Signal::TERM);
                        }
                        (is_told, is_hurried) = (true, true);
                        kept.clear();
                        hurry.as_mut().reset(Instant::now() + drain);
                    }
                    Order::Replace if is_parent => replacement.ask(),
                    Order::Replace => warn!("another process serves, SIGUSR2 is for that one"),
                    Order::ChildEnded => replacement.child_ended(),
                },
            }
        }
    }
}
