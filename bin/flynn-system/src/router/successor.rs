//! The process that replaces this one, and the one that this one replaces.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Child, Command};

use anyhow::Context as _;
use flynn_handover::{
    Control, HandoverError, HandoverListener, InheritedFds, NAMES, Predecessor, offer, pass, take, terminate,
};
use flynn_router::Sockets;
use tracing::{info, warn};

use super::{Options, Vars};
use crate::supervise;

/// Name of the one descriptor that a child gets.
const CONTROL: &str = "control";

/// A process that is taking over our sockets.
pub(super) struct Successor {
    pub(super) control: Control,
    /// `None` if it connected through the handover socket.
    pub(super) child: Option<Child>,
}

impl Successor {
    /// Starts the program that is now on disk as a child.
    pub(super) fn spawn(program: &Path) -> anyhow::Result<Self> {
        supervise::adopt_grandchildren()?;
        let (control, theirs) = Control::pair().context("make a pair of sockets")?;
        let mut command = Command::new(program);
        command.args(std::env::args_os().skip(1));
        pass(&mut command, vec![(CONTROL, theirs)])?;
        let child = command.spawn().with_context(|| format!("start {}", program.display()))?;
        info!(pid = child.id(), program = %program.display(), "started a successor process");
        Ok(Self { control, child: Some(child) })
    }

    /// Gives it the sockets and waits until it serves.
    pub(super) async fn take_over(&self, sockets: &Sockets) -> Result<(), HandoverError> {
        sockets.hold(true);
        let duplicates = sockets.duplicates();
        let offered = match duplicates {
            Ok(duplicates) => offer(&self.control, &duplicates).await,
            Err(err) => Err(err.into()),
        };
        sockets.hold(false);
        offered
    }

    /// Stops a child that failed to take over. Returns a description of its exit.
    pub(super) async fn give_up(self) -> String {
        drop(self.control);
        let Some(mut child) = self.child else { return "is not ours".to_owned() };
        let ended = flynn_tasks::blocking(move || terminate(&mut child)).await;
        ended.unwrap_or_else(|err| format!("is lost: {err}"))
    }
}

/// The sockets that a process inherits, and where they came from.
pub(super) struct InheritedSockets {
    pub(super) sockets: Vec<OwnedFd>,
    pub(super) predecessor: Option<Predecessor>,
    /// Whether the predecessor is this process's parent, which then supervises it.
    pub(super) is_child: bool,
}

/// Takes the sockets of a running router. If that fails, starts without them, because the ports can be shared.
pub(super) async fn inheritance(options: &Options, vars: Vars<'_>) -> anyhow::Result<InheritedSockets> {
    let passed = vars(NAMES).filter(|names| names == CONTROL);
    let control = match (&passed, &options.handover) {
        (Some(names), _) => Some(Control::new(InheritedFds::new(names).control(0)?)?),
        (None, Some(path)) => {
            HandoverListener::connect(path).with_context(|| format!("connect to {}", path.display()))?
        }
        (None, None) => None,
    };
    let is_child = passed.is_some();
    let Some(control) = control else {
        return Ok(InheritedSockets { sockets: Vec::new(), predecessor: None, is_child });
    };
    match take(control).await {
        Ok((sockets, predecessor)) => {
            info!(sockets = sockets.len(), "took over the sockets of the former process");
            Ok(InheritedSockets { sockets, predecessor: Some(predecessor), is_child })
        }
        Err(err) => {
            warn!(err = &err as &dyn std::error::Error, "cannot take over the predecessor's sockets");
            Ok(InheritedSockets { sockets: Vec::new(), predecessor: None, is_child })
        }
    }
}
