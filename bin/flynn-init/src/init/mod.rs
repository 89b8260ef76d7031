//! Process 1 of a container: starts the job on request, forwards signals, reaps children and reports the exit status.
//!
//! ```text
//!   monitor ──calls──►  ┌──────┐ ──signals──► job's main process
//!           ◄─states──  │ init │
//!   kernel ──signals──► └──────┘ ◄─events──── services (a thread, only for jobs that have some)
//! ```
//!
//! One thread, one `poll`; signals arrive on a descriptor. Actions that must wait for the services to be deregistered
//! are queued, so that a kill always takes effect immediately.

mod accounts;
mod command;
pub(crate) mod exec;
pub(crate) mod health_command;
mod hosts;
mod job;
mod new_volume;
mod nginx;
mod options;
mod orphans;

use std::io;
use std::os::fd::AsFd as _;
use std::os::fd::OwnedFd;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use flynn_job_options::JobOptions;
use flynn_types::init::{
    CONFIG_PATH, CONTROL_FD, EXIT_INTERNAL, FAIL_IF_STOPPED, FromInit, InitConfig, InitState, ToInit,
};
use nix::sys::signalfd::SignalFd;
use rustix::event::{PollFd, PollFlags};
use rustix::process::WaitOptions;

use crate::log::{self, Level};
use crate::services::{self, Services};
use crate::sys;
use crate::wire::Peer;
use job::{Job, Streams};
use orphans::Orphans;

/// How long init waits for the services to be deregistered before it continues anyway.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the monitor may take to read the final messages.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

const SIGINT: i32 = 2;
const SIGKILL: i32 = 9;
const SIGUSR2: i32 = 12;
const SIGTERM: i32 = 15;
const SIGCHLD: i32 = 17;
const SIGURG: i32 = 23;

/// Runs the container until its job ends.
pub(crate) fn run() -> ExitCode {
    let internal = |err: io::Error| {
        log::write(Level::Error, format_args!("the container's init failed: {err}"));
        ExitCode::from(u8::try_from(EXIT_INTERNAL).unwrap_or(1))
    };
    let mut init = match Init::new() {
        Ok(init) => init,
        Err(err) => return internal(err),
    };
    match init.serve() {
        Ok(status) => ExitCode::from(u8::try_from(status & 0xff).unwrap_or(1)),
        Err(err) => internal(err),
    }
}

struct Init {
    config: InitConfig,
    options: JobOptions,
    /// The connection to the monitor.
    control: Peer,
    signals: SignalFd,
    /// Held until the job starts.
    streams: Option<Streams>,
    terminal: Option<job::Terminal>,
    job: Phase,
    services: Option<Services>,
    /// Accepts the connections of [`exec`].
    exec_listener: Option<OwnedFd>,
    /// Set when deregistration of the services starts.
    deregister_deadline: Option<Instant>,
    /// The end of [`JobOptions::stop_delay`], while that delay runs.
    serves_until: Option<Instant>,
    /// Runs once the services are deregistered.
    deferred: Vec<DeferredAction>,
    stop: Stop,
}

/// How far a requested stop has come.
#[derive(Debug)]
enum Stop {
    NotRequested,
    Requested,
    /// The main process got SIGTERM. The job ends with its last process.
    Terminating(Orphans),
    /// The job ends with its main process.
    Killing,
}

impl Stop {
    fn is_requested(&self) -> bool {
        !matches!(self, Self::NotRequested)
    }
}

#[derive(Debug)]
enum Phase {
    Initial,
    Running(Job),
    /// The main process has exited; services may still have to be deregistered.
    Exiting(InitState),
}

/// An action that waits until the services are deregistered.
#[derive(Debug)]
enum DeferredAction {
    Reply(u64),
    Stop(u64),
    Forward(i32),
}

impl Init {
    fn new() -> io::Result<Self> {
        let [control, stdin, stdout, stderr] = sys::inherited(CONTROL_FD)?;
        let signals = sys::signals()?;
        let mut init = Self {
            config: InitConfig::default(),
            options: JobOptions::default(),
            control: Peer::new(control),
            signals,
            streams: None,
            terminal: None,
            job: Phase::Initial,
            services: None,
            exec_listener: None,
            deregister_deadline: None,
            serves_until: None,
            deferred: Vec::new(),
            stop: Stop::NotRequested,
        };
        if let Err(error) = init.prepare(Streams { stdin, stdout, stderr }) {
            init.fail(error);
        } else {
            init.report(&FromInit::State(InitState::Initial));
        }
        Ok(init)
    }

    /// Prepares the container for the job's start. Errors are shown to the user.
    fn prepare(&mut self, streams: Streams) -> Result<(), String> {
        let config = std::fs::read(CONFIG_PATH).map_err(|err| format!("read {CONFIG_PATH}: {err}"))?;
        self.config = serde_json::from_slice(&config).map_err(|err| format!("read {CONFIG_PATH}: {err}"))?;
        log::set_level(&self.config.log_level);
        job::adopt_orphans();
        services::check(&self.config)?;
        self.options = options::apply(&mut self.config)?;
        if !self.config.host_network
            && let Err(err) = hosts::write(&self.config, &self.options)
        {
            log::write(Level::Warn, format_args!("/etc/hosts cannot be written: {err}"));
        }
        if self.config.tty {
            let terminal = job::Terminal::open().map_err(|err| format!("make a terminal: {err}"))?;
            let master = terminal.master().map_err(|err| format!("hand over the terminal: {err}"))?;
            self.control.queue(&FromInit::Pty, vec![master]).map_err(|err| err.to_string())?;
            self.terminal = Some(terminal);
        } else {
            streams.chown(self.config.uid, self.config.gid);
            self.streams = Some(streams);
        }
        Ok(())
    }

    /// Runs until the job has ended; returns the exit status.
    fn serve(&mut self) -> io::Result<i32> {
        loop {
            if self.control.flush().is_err() {
                return Ok(self.handle_lost_monitor());
            }
            let has_processes = match &mut self.stop {
                Stop::Terminating(orphans) => orphans.terminate(matches!(self.job, Phase::Exiting(_))),
                _ => false,
            };
            if let Phase::Exiting(state) = &self.job
                && !has_processes
                && self.is_deregistered()
            {
                let state = state.clone();
                return Ok(self.finish(state));
            }
            let [signals, control, services, exec] = self.wait()?;
            if let Some(listener) = self.exec_listener.as_ref().filter(|_| exec)
                && let Err(err) = exec::accept(listener, &self.config)
            {
                log::write(Level::Error, format_args!("a command cannot be started: {err}"));
            }
            if signals {
                self.handle_signals()?;
            }
            if services {
                self.handle_service_events();
            }
            if control {
                let connected = self.control.receive()?;
                while let Some(call) = self.control.next::<ToInit>()? {
                    self.handle_call(call);
                }
                if !connected {
                    return Ok(self.handle_lost_monitor());
                }
            }
            self.serves_until.take_if(|end| *end <= Instant::now());
            if self.is_deregistered() && self.serves_until.is_none() {
                for action in std::mem::take(&mut self.deferred) {
                    self.run_deferred(action);
                }
            }
        }
    }

    fn wait(&self) -> io::Result<[bool; 4]> {
        let mut fds = vec![
            PollFd::from_borrowed_fd(self.signals.as_fd(), PollFlags::IN),
            PollFd::from_borrowed_fd(self.control.fd(), sys::interest(true, self.control.has_output())),
        ];
        if let Some(services) = &self.services {
            fds.push(PollFd::from_borrowed_fd(services.events(), PollFlags::IN));
        }
        let exec_position = fds.len();
        fds.extend(self.exec_listener.iter().map(|listener| PollFd::new(listener, PollFlags::IN)));
        let is_waiting = !self.deferred.is_empty() || matches!(self.job, Phase::Exiting(_));
        let deadline = self.serves_until.or(self.deregister_deadline).filter(|_| is_waiting);
        let timeout = match self.stop {
            Stop::Terminating(_) => Some(orphans::POLL_INTERVAL),
            _ => deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())),
        };
        sys::wait(&mut fds, timeout)?;
        let ready = |index: usize| fds.get(index).is_some_and(|fd| !fd.revents().is_empty());
        Ok([ready(0), ready(1), self.services.is_some() && ready(2), ready(exec_position)])
    }

    fn report(&mut self, event: &FromInit) {
        if let Err(err) = self.control.queue(event, Vec::new()) {
            log::write(Level::Error, format_args!("a message to the monitor was lost: {err}"));
        }
    }

    fn reply(&mut self, id: u64, error: Option<String>) {
        self.report(&FromInit::Reply { id, error });
    }

    fn fail(&mut self, error: String) {
        log::write(Level::Error, &error);
        self.job = Phase::Exiting(InitState::Failed { error });
        self.deregister();
    }

    fn handle_call(&mut self, call: ToInit) {
        match call {
            ToInit::Resume { id } => {
                self.exec_listener = self.control.take_fd();
                let error = self.resume().err();
                self.reply(id, error);
            }
            ToInit::Signal { id, signal } => {
                if signal == SIGKILL && self.stop.is_requested() {
                    self.stop = Stop::Killing;
                }
                let result = match &self.job {
                    Phase::Running(job) => job.signal(signal).map_err(|err| format!("signal {signal}: {err}")),
                    Phase::Initial => Err("the job has not started yet".into()),
                    Phase::Exiting(_) => Err("the job has ended".into()),
                };
                self.reply(id, result.err());
            }
            ToInit::Deregister { id } => {
                self.deregister();
                self.deferred.push(DeferredAction::Reply(id));
            }
            ToInit::Stop { id } => {
                self.request_stop();
                self.deregister();
                self.deferred.push(DeferredAction::Stop(id));
            }
            ToInit::Kill { id } => {
                self.request_stop();
                self.stop = Stop::Killing;
                self.kill();
                self.reply(id, None);
            }
            ToInit::Resize { id, height, width } => {
                let error = match &self.terminal {
                    Some(terminal) => terminal.resize(height, width).err().map(|err| format!("resize: {err}")),
                    None => Some("the job has no terminal".into()),
                };
                self.reply(id, error);
            }
        }
    }

    fn resume(&mut self) -> Result<(), String> {
        if !matches!(self.job, Phase::Initial) {
            return match &self.job {
                Phase::Exiting(InitState::Failed { error }) => Err(error.clone()),
                _ => Err("the job was started already".into()),
            };
        }
        match Job::start(&self.config, self.streams.take(), self.terminal.as_ref()) {
            Ok(job) => {
                self.job = Phase::Running(job);
                self.report(&FromInit::State(InitState::Running));
                if self.deregister_deadline.is_none() {
                    self.services = self.start_services().unwrap_or_else(|err| {
                        log::write(Level::Error, format_args!("the job's services cannot be registered: {err}"));
                        None
                    });
                }
                Ok(())
            }
            Err(error) => {
                self.fail(error.clone());
                Err(error)
            }
        }
    }

    fn start_services(&self) -> io::Result<Option<Services>> {
        if self.options.like_docker {
            nginx::reload_after_changes()?;
        }
        let health = self.options.health.clone().map(|health| health_command::watch(&self.config, health));
        services::start(&self.config, health.transpose()?)
    }

    /// Records the stop request. A job that has not started yet exits without running.
    fn request_stop(&mut self) {
        if !self.stop.is_requested() {
            self.stop = Stop::Requested;
        }
        if matches!(self.job, Phase::Initial) {
            self.job = Phase::Exiting(InitState::Exited { status: self.status_after_interruption(0) });
            self.deregister();
        }
    }

    fn kill(&self) {
        if let Phase::Running(job) = &self.job
            && let Err(err) = job.signal(SIGKILL)
        {
            log::write(Level::Warn, format_args!("the job cannot be killed: {err}"));
        }
    }

    fn run_deferred(&mut self, action: DeferredAction) {
        match action {
            DeferredAction::Reply(id) => self.reply(id, None),
            DeferredAction::Stop(id) => {
                let error = match &self.job {
                    Phase::Running(job) => {
                        if matches!(self.stop, Stop::Requested) {
                            self.stop = Stop::Terminating(Orphans::new(job.pid));
                        }
                        job.signal(self.options.stop_signal.unwrap_or(SIGTERM)).err().map(|err| format!("stop: {err}"))
                    }
                    Phase::Initial | Phase::Exiting(_) => None,
                };
                self.reply(id, error);
            }
            DeferredAction::Forward(signal) => self.forward(signal),
        }
    }

    fn forward(&self, signal: i32) {
        if let Phase::Running(job) = &self.job
            && let Err(err) = job.signal(signal)
        {
            log::write(Level::Warn, format_args!("signal {signal} cannot be forwarded: {err}"));
        }
    }

    /// Starts deregistering the services. They are never registered again.
    fn deregister(&mut self) {
        if self.deregister_deadline.is_none() {
            self.deregister_deadline = Some(Instant::now() + DEREGISTER_TIMEOUT);
            if let Some(services) = &self.services {
                services.deregister();
                self.serves_until = Some(Instant::now() + self.options.stop_delay());
            }
        }
    }

    fn is_deregistered(&self) -> bool {
        let Some(deadline) = self.deregister_deadline else { return false };
        self.services.as_ref().is_none_or(Services::are_deregistered) || deadline <= Instant::now()
    }

    fn handle_signals(&mut self) -> io::Result<()> {
        while let Some(info) = self.signals.read_signal()? {
            match i32::try_from(info.ssi_signo).unwrap_or(0) {
                SIGCHLD => self.reap(),
                SIGUSR2 => self.log_diagnostics(),
                SIGURG => {}
                SIGTERM | SIGINT if matches!(self.job, Phase::Initial) => self.request_stop(),
                signal @ (SIGTERM | SIGINT) => {
                    self.deregister();
                    self.deferred.push(DeferredAction::Forward(signal));
                }
                signal => self.forward(signal),
            }
        }
        Ok(())
    }

    /// Reaps exited children, including adopted orphans.
    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            let Phase::Running(job) = &self.job else { continue };
            if pid.as_raw_nonzero().get() != job.pid {
                continue;
            }
            let status = match (status.exit_status(), status.terminating_signal()) {
                (Some(status), _) if !self.stop.is_requested() => status,
                (Some(status), _) => self.status_after_interruption(status),
                (None, Some(signal)) => self.status_after_interruption(signal_status(signal, self.stop.is_requested())),
                (None, None) => continue,
            };
            self.job = Phase::Exiting(InitState::Exited { status });
            self.deregister();
        }
    }

    /// Returns the status to report for a job that a stop or a signal has ended with `status`.
    fn status_after_interruption(&self, status: i32) -> i32 {
        if status == 0 && self.config.env.contains_key(FAIL_IF_STOPPED) { 128 + SIGTERM } else { status }
    }

    fn handle_service_events(&mut self) {
        let Some(services) = &mut self.services else { return };
        if services.take_kill_request() && self.deregister_deadline.is_none() {
            log::write(Level::Warn, "the job is killed: its health check says that it is down");
            self.kill();
        }
    }

    /// Reports the final state. The monitor ensures that the container's other processes exit with init.
    fn finish(&mut self, state: InitState) -> i32 {
        for action in std::mem::take(&mut self.deferred) {
            self.run_deferred(action);
        }
        let status = match &state {
            InitState::Exited { status } => *status,
            _ => EXIT_INTERNAL,
        };
        self.report(&FromInit::State(state));
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        while self.control.flush().is_ok() && self.control.has_output() {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let mut fds = [PollFd::from_borrowed_fd(self.control.fd(), PollFlags::OUT)];
            if remaining.is_zero() || sys::wait(&mut fds, Some(remaining)).is_err() {
                break;
            }
        }
        status
    }

    /// Kills the job, because without a monitor its exit status cannot be reported.
    fn handle_lost_monitor(&mut self) -> i32 {
        log::write(Level::Error, "lost the connection to the job's monitor: killing the job");
        self.kill();
        EXIT_INTERNAL
    }

    fn log_diagnostics(&self) {
        log::write_raw(format_args!(
            "lvl=info msg=diagnostics component=flynn-init state={:?} stop_requested={} withdrawing={} waiting={:?} \
             monitor_congested={}",
            self.job,
            self.stop.is_requested(),
            self.deregister_deadline.is_some(),
            self.deferred,
            self.control.has_output(),
        ));
    }
}

/// Returns the exit status for a job that a signal killed: 0 if it was asked to stop, else 128 + signal.
fn signal_status(signal: i32, stop_requested: bool) -> i32 {
    if stop_requested || matches!(signal, SIGTERM | SIGINT) { 0 } else { 128 + signal }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_that_was_asked_to_stop_has_not_crashed() {
        for (name, signal, requested, status) in [
            ("stopped", SIGTERM, true, 0),
            ("killed after a stop", SIGKILL, true, 0),
            ("asked by somebody inside", SIGTERM, false, 0),
            ("interrupted", SIGINT, false, 0),
            ("killed, for example for lack of memory", SIGKILL, false, 137),
            ("crashed", 11, false, 139),
        ] {
            assert_eq!(signal_status(signal, requested), status, "{name}");
        }
    }
}
