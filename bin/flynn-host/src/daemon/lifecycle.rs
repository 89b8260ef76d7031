//! The daemon's main loop: start, replacement and shutdown.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use flynn_handover::notify;
use flynn_telemetry::Logs;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tracing::{info, warn};

use super::machine::machine_is_stopping;
use super::node::Node;
use super::options::OnExit;
use super::replace::{self, ReplaceRequest, ReplaceSender, Successor};
use super::settings::Settings;
use super::sockets::{self, Sockets};
use super::{allow_list, checks, removal};

/// How long a replaced daemon keeps running to finish responses in flight.
const SHUTDOWN_DELAY: Duration = Duration::from_secs(1);

enum StopReason {
    Signal,
    Discovery,
    Removed,
    Replace(ReplaceRequest),
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
}

/// Runs the node until a signal stops the daemon or another daemon has replaced it.
pub(super) async fn run(settings: Settings, logs: Logs) -> anyhow::Result<()> {
    let settings = Arc::new(settings);
    let mut signals = Signals {
        terminate: signal(SignalKind::terminate())?,
        interrupt: signal(SignalKind::interrupt())?,
        hang_up: signal(SignalKind::hangup())?,
    };
    if removal::is_marked() {
        return stay_removed(&settings, &mut signals).await;
    }
    // In a namespace that forbids this, the machine's setting stays.
    enable_kernel_setting("/proc/sys/vm/overcommit_memory");
    // Without it, a router that is replaced resets the connections that it has not accepted yet.
    enable_kernel_setting("/proc/sys/net/ipv4/tcp_migrate_req");
    checks::log_findings(settings.options.clone());
    allow_list::restrict_at_start(&settings).await?;
    let (replacer, mut requests) = mpsc::channel(1);
    let replacer = Arc::new(ReplaceSender(replacer));
    let inherited = sockets::inherited()?;
    let mut predecessor = None;
    let sockets = match inherited {
        Some(inherited) => {
            let control = Arc::new(inherited.control);
            replace::wait_for_predecessor(&control).await.context("wait for the daemon that is being replaced")?;
            predecessor = Some(control);
            inherited.sockets
        }
        None => Sockets::bind(&settings)?,
    };
    let mut forced = settings.options.force;
    loop {
        let node = Node::start(&settings, sockets.try_clone()?, Arc::clone(&replacer) as _).await?;
        if std::mem::take(&mut forced) {
            node.host.stop_jobs().await;
        }
        if let Some(control) = predecessor.take() {
            replace::notify_serving(&control).context("notify the old daemon that this one serves")?;
            notify(&format!("MAINPID={}\nREADY=1", std::process::id()));
        } else {
            notify("READY=1");
        }
        let ended = loop {
            match wait_for_stop(&node, &mut signals, &mut requests, &logs).await {
                StopReason::Discovery => {
                    warn!("discoverd was shut down by a client, restarting the node");
                    break None;
                }
                StopReason::Removed => {
                    warn!("an operator has removed this host: stopping all jobs");
                    removal::mark()?;
                    // Refuse jobs first, because a host that is set up again starts without a drain.
                    node.host.begin_shutdown();
                    node.host.undrain().await.context("end the drain")?;
                    node.stop_jobs_and_shut_down().await;
                    drop(sockets);
                    return stay_removed(&settings, &mut signals).await;
                }
                StopReason::Signal => return shut_down(node, settings.options.on_exit).await,
                StopReason::Replace(request) => {
                    let status = node.host.status();
                    let key = settings.auth_key.as_ref();
                    match Successor::spawn(&request.command, &sockets, &status, key) {
                        Ok(successor) => break Some((request, successor)),
                        Err(reason) => drop(request.outcome.send(Err(reason))), // the node keeps running
                    }
                }
            }
        };
        node.shut_down().await;
        let Some((ReplaceRequest { command, outcome }, successor)) = ended else { continue };
        match successor.take_over().await {
            Ok(pid) => {
                let delay = command.shutdown_delay.unwrap_or(SHUTDOWN_DELAY);
                let _ = outcome.send(Ok(flynn_types::host::Command { pid, ..command })); // the client may have disconnected
                tokio::time::sleep(delay).await;
                info!(pid, "another daemon has taken over");
                return Ok(());
            }
            Err(reason) => {
                warn!(reason, "the replacement failed, restarting the node in this process");
                let _ = outcome.send(Err(reason)); // the client may have disconnected
            }
        }
    }
}

/// Exits after `flynn-host init`, so that systemd starts the daemon with its new options.
async fn stay_removed(settings: &Settings, signals: &mut Signals) -> anyhow::Result<()> {
    tokio::select! {
        result = removal::wait_for_init(settings) => result,
        _ = signals.terminate.recv() => Ok(()),
        _ = signals.interrupt.recv() => Ok(()),
    }
}

/// Shuts the node down. `on_exit` decides whether its jobs are stopped.
async fn shut_down(node: Node, on_exit: OnExit) -> anyhow::Result<()> {
    notify("STOPPING=1");
    let stop_jobs = match on_exit {
        OnExit::Keep => false,
        OnExit::Stop => true,
        OnExit::Auto => machine_is_stopping().await,
    };
    info!(stop_jobs, "the daemon is shutting down");
    if stop_jobs {
        node.stop_jobs_and_shut_down().await
    } else {
        node.shut_down().await
    }
    Ok(())
}

async fn wait_for_stop(
    node: &Node,
    signals: &mut Signals,
    requests: &mut mpsc::Receiver<ReplaceRequest>,
    logs: &Logs,
) -> StopReason {
    loop {
        tokio::select! {
            _ = signals.terminate.recv() => return StopReason::Signal,
            _ = signals.interrupt.recv() => return StopReason::Signal,
            _ = signals.hang_up.recv() => logs.reopen(),
            Some(request) = requests.recv() => return StopReason::Replace(request),
            () = node.removed.cancelled() => return StopReason::Removed,
            () = node.wait_until_discoverd_stops() => return StopReason::Discovery,
        }
    }
}

fn enable_kernel_setting(file: &str) {
    let set = std::fs::read_to_string(file).is_ok_and(|value| value.trim() == "1");
    if !set && let Err(err) = std::fs::write(file, "1") {
        warn!(%err, file, "a kernel setting cannot be switched on");
    }
}
