//! The monitor: the parent of a container's process 1. It stores the job's output and exit status.
//!
//! ```text
//!   pipes ──► spool segments        process 1 ends ──► exit.json
//!   init  ◄─► control.sock ◄─► the daemon that connected last
//!   pipes ◄─► the attached client, if there is one, through the daemon
//! ```
//!
//! One thread, one `poll`. It exits only after a daemon has released it, or by SIGKILL, so the daemon may restart at
//! any time.

mod calls;
mod client;
mod daemon;
mod exit;
mod oom;
mod process;
mod spool;

use std::io;
use std::os::fd::AsRawFd as _;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use flynn_types::init::spool::{INIT, STDERR, STDOUT};
use flynn_types::init::{ExitRecord, FromInit, InitState, MonitorConfig, Report, ToInit, files};
use rustix::event::{PollFd, PollFlags};
use rustix::io::Errno;
use rustix::process::Pid;

use crate::wire::Peer;
use crate::{log, sys};
use calls::Calls;
use client::Client;
use daemon::Daemon;
use oom::OomWatch;
use process::Process;
use spool::{Record, Spool};

/// Set by the supervisor: the container's process 1.
const CONTAINER_PID_VARIABLE: &str = "FLYNN_CONTAINER_PID";
/// How long init may take to exit after it reported the job's exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long init may take to exit after a request to kill the job.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the streams to close after the container's exit. Another process may hold them open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How often conditions without a pollable descriptor are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Limits consecutive reads of one stream, so that it cannot starve the others.
const MAX_READS_PER_POLL: usize = 8;
/// The spool's stream numbers, by index in [`Monitor::streams`].
const STREAMS: [u8; 3] = [STDOUT, STDERR, INIT];

/// Runs the monitor of the container in `run_dir`, until it is released.
pub(crate) fn run(run_dir: &Path) -> ExitCode {
    match Monitor::new(run_dir).and_then(|mut monitor| monitor.run()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(err) => {
            log::write(log::Level::Error, format_args!("the job's monitor failed: {err}"));
            ExitCode::FAILURE
        }
    }
}

struct Monitor {
    run_dir: PathBuf,
    config: MonitorConfig,
    process: Process,
    /// `None` after init has disconnected.
    init: Option<Peer>,
    /// Read ends of stdout, stderr and init log; `None` once closed or passed to a daemon.
    streams: [Option<OwnedFd>; 3],
    stdin: Option<OwnedFd>,
    pty: Option<OwnedFd>,
    listener: OwnedFd,
    daemon: Option<Daemon>,
    calls: Calls,
    /// The attached client, until its session is finished.
    client: Option<Client>,
    /// The job starts when its client connects. Stays set if the client timed out.
    awaiting_client: bool,
    /// Init was asked to start the job.
    resume_sent: bool,
    /// The terminal is read for the job's client.
    reads_terminal: bool,
    state: InitState,
    /// Init has reported a state. Until then `state` is only a default, which must not be sent to a daemon.
    init_reported: bool,
    spool: Spool,
    record: Record,
    oom: OomWatch,
    /// When to stop a job that has closed its terminal.
    stop_deadline: Option<Instant>,
    /// When to kill the container's remaining processes.
    kill_deadline: Option<Instant>,
    /// A kill was requested, or the monitor itself is stopping the job.
    kill_requested: bool,
    exit: Option<ExitRecord>,
    /// `exit` is on disk. Saving is retried until it is.
    exit_saved: bool,
    /// A daemon has processed the exit record, so the monitor may exit.
    released: bool,
}

/// Identifies a descriptor in the poll set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Process,
    Init,
    Stream(usize),
    Terminal,
    Stdin,
    Client,
    Listener,
    Daemon,
    Oom,
}

/// Binds through a descriptor, because the run directory's path may be too long for a socket address.
fn exec_listener(run_dir: &Path) -> io::Result<OwnedFd> {
    let directory = std::fs::File::open(run_dir)?;
    let path = format!("/proc/self/fd/{}/{}", directory.as_raw_fd(), files::EXEC_SOCKET);
    let listener = UnixListener::bind(&path)?;
    rustix::fs::chmod(&path, rustix::fs::Mode::RWXU)?;
    listener.set_nonblocking(true)?;
    Ok(listener.into())
}

impl Monitor {
    fn new(run_dir: &Path) -> io::Result<Self> {
        sys::ignore_signals()?;
        let config: MonitorConfig = serde_json::from_slice(&std::fs::read(run_dir.join(files::MONITOR_CONFIG))?)?;
        let pid = std::env::var(CONTAINER_PID_VARIABLE).ok().and_then(|pid| pid.parse().ok()).and_then(Pid::from_raw);
        let pid = pid.ok_or_else(|| io::Error::other("FLYNN_CONTAINER_PID is missing or invalid"))?;
        let [init, stdin, stdout, stderr, init_log, listener, oom_events] = sys::inherited(3)?;
        for fd in [&stdout, &stderr, &init_log, &listener, &oom_events] {
            sys::set_nonblocking(fd.as_fd())?;
        }
        exit::reserve(run_dir);
        let mut stdin = Some(stdin);
        let client = match config.client_absence {
            Some(reconnect_timeout) => Some(Client::new(reconnect_timeout, stdin.take().filter(|_| !config.tty))?),
            None => None,
        };
        Ok(Self {
            run_dir: run_dir.to_owned(),
            process: Process::new(pid, config.cgroup_procs.clone())?,
            init: Some(Peer::new(init)),
            streams: [Some(stdout), Some(stderr), Some(init_log)],
            stdin,
            pty: None,
            listener,
            daemon: None,
            calls: Calls::default(),
            awaiting_client: false,
            resume_sent: false,
            reads_terminal: config.tty && client.is_some(),
            client,
            state: InitState::Initial,
            init_reported: false,
            spool: Spool::new(run_dir.join(files::SPOOL), config.spool_limit_bytes),
            record: Record::new(),
            oom: OomWatch::new(&config.oom_file, oom_events),
            stop_deadline: None,
            kill_deadline: None,
            kill_requested: false,
            exit: None,
            exit_saved: false,
            released: false,
            config,
        })
    }

    /// Whether the job's output goes only to an attached client, not to the spool.
    fn is_unlogged(&self) -> bool {
        self.config.disable_log && !self.config.tty
    }

    fn run(&mut self) -> io::Result<()> {
        loop {
            self.flush();
            self.flush_client();
            let busy = self.daemon.as_ref().is_some_and(|daemon| daemon.peer.has_output());
            if self.released && !busy && self.client.is_none() {
                return Ok(());
            }
            for source in self.wait()? {
                match source {
                    Source::Process => self.handle_process_exit(),
                    Source::Init => self.serve_init(),
                    Source::Stream(index) => self.read_stream(index),
                    Source::Terminal => {
                        self.write_job_input();
                        self.read_terminal();
                    }
                    Source::Stdin => self.write_job_input(),
                    Source::Client => self.serve_client(),
                    Source::Listener => self.accept(),
                    Source::Daemon => self.serve_daemon(),
                    Source::Oom => self.oom.handle_event(),
                }
            }
            self.spool.retry();
            self.check_out_of_memory();
            self.enforce_deadlines();
            self.finish();
        }
    }

    /// Waits until sources are ready and returns them. Returns an empty list on timeout.
    fn wait(&self) -> io::Result<Vec<Source>> {
        let mut sources = Vec::with_capacity(8);
        let mut fds = Vec::with_capacity(8);
        let mut watch = |source, fd, flags| {
            sources.push(source);
            fds.push(PollFd::from_borrowed_fd(fd, flags));
        };
        watch(Source::Listener, self.listener.as_fd(), PollFlags::IN);
        if let Some(pidfd) = self.process.pidfd() {
            watch(Source::Process, pidfd, PollFlags::IN);
        }
        if let Some(init) = &self.init {
            watch(Source::Init, init.fd(), sys::interest(true, init.has_output()));
        }
        if let Some(daemon) = &self.daemon {
            let congested = daemon.peer.is_congested() || self.init.as_ref().is_some_and(Peer::is_congested);
            let input = daemon.hello_sent && !congested;
            watch(Source::Daemon, daemon.peer.fd(), sys::interest(input, daemon.peer.has_output()));
        }
        if let Some((fd, flags)) = self.oom.source() {
            watch(Source::Oom, fd, flags);
        }
        let reads = (!self.is_unlogged() || self.client.is_some()) && self.can_read_output();
        for (index, stream) in self.streams.iter().enumerate().filter(|_| reads) {
            if let Some(stream) = stream {
                watch(Source::Stream(index), stream.as_fd(), PollFlags::IN);
            }
        }
        if let Some((fd, flags)) = self.terminal() {
            watch(Source::Terminal, fd, flags);
        }
        if let Some(client) = &self.client {
            if let Some(stdin) = client.stdin() {
                watch(Source::Stdin, stdin, PollFlags::OUT);
            }
            // Apply backpressure: the client's signals would pile up in the queue to init.
            let congested = self.init.as_ref().is_some_and(Peer::is_congested);
            if let Some((fd, flags)) = client.source().filter(|_| !congested) {
                watch(Source::Client, fd, flags);
            }
        }
        sys::wait(&mut fds, self.poll_timeout())?;
        let ready = fds.iter().zip(sources).filter(|(fd, _)| !fd.revents().is_empty());
        Ok(ready.map(|(_, source)| source).collect())
    }

    /// Returns the time until the next deadline or periodic check.
    fn poll_timeout(&self) -> Option<Duration> {
        let exiting = self.process.exit().is_some() && !self.exit_saved;
        let needs_polling = exiting || self.oom.is_polling() || self.spool.has_pending();
        let next = [self.kill_deadline, self.stop_deadline, self.client.as_ref().and_then(Client::deadline)];
        let remaining = next.into_iter().flatten().min().map(|at| at.saturating_duration_since(Instant::now()));
        if needs_polling {
            Some(remaining.map_or(POLL_INTERVAL, |remaining| remaining.min(POLL_INTERVAL)))
        } else {
            remaining
        }
    }

    fn handle_process_exit(&mut self) {
        if self.process.reap() {
            self.stop_deadline = None;
            self.kill_deadline = None;
            self.serve_init(); // read its final messages
            self.disconnect_init();
        }
    }

    fn serve_init(&mut self) {
        while let Some(init) = &mut self.init {
            let connected = init.flush().and_then(|()| init.receive());
            let mut events = Vec::new();
            let parsed = loop {
                match init.next::<FromInit>() {
                    Ok(Some(FromInit::Pty)) => {
                        // Neither the monitor nor a daemon may block on it.
                        self.pty = init.take_fd().filter(|pty| sys::set_nonblocking(pty.as_fd()).is_ok());
                        events.push(FromInit::Pty);
                    }
                    Ok(Some(event)) => events.push(event),
                    Ok(None) => break Ok(()),
                    Err(err) => break Err(err),
                }
            };
            let quiet = events.is_empty();
            for event in events {
                self.handle_init_event(event);
            }
            if let Err(err) = &parsed {
                log::write(
                    log::Level::Error,
                    format_args!("invalid message from the job's init, disconnecting it: {err}"),
                );
            }
            if !matches!((connected, parsed), (Ok(true), Ok(()))) {
                self.disconnect_init();
            } else if quiet {
                return;
            }
        }
    }

    fn handle_init_event(&mut self, event: FromInit) {
        match event {
            FromInit::State(state) => {
                if matches!(state, InitState::Exited { .. } | InitState::Failed { .. }) {
                    self.kill_no_later_than(EXIT_TIMEOUT);
                }
                self.init_reported = true;
                self.state = state.clone();
                if let Some(daemon) = &mut self.daemon {
                    daemon.report(Report::State { state });
                }
            }
            FromInit::Reply { id, error } => {
                if let Some((generation, id)) = self.calls.complete(id) {
                    self.report_to(generation, Report::Reply { id, error });
                }
            }
            FromInit::Pty => self.reply_to_pty_requests(),
        }
    }

    /// Drops the connection to init and fails its pending calls.
    fn disconnect_init(&mut self) {
        self.init = None;
        for (generation, id) in self.calls.take_pending() {
            self.report_to(generation, Report::Reply { id, error: Some(EXITED_ERROR.into()) });
        }
        self.reply_to_pty_requests();
    }

    fn call_init(&mut self, generation: u64, call: ToInit) {
        if matches!(call, ToInit::Kill { .. }) {
            self.kill_requested = true;
            self.kill_no_later_than(KILL_TIMEOUT);
        }
        let id = calls::id(&call);
        let Some(init) = &mut self.init else {
            return self.report_to(generation, Report::Reply { id, error: Some(EXITED_ERROR.into()) });
        };
        if matches!(call, ToInit::Resume { .. }) {
            if let Some(client) = self.client.as_mut().filter(|client| !client.has_connected()) {
                client.start_connect_timeout();
                self.awaiting_client = true;
            }
            // A daemon that has just connected may not know that the job was already started.
            if self.awaiting_client || std::mem::replace(&mut self.resume_sent, true) {
                return self.report_to(generation, Report::Reply { id, error: None });
            }
        }
        // A job also starts if a full disk leaves no room for this socket.
        let listener = matches!(call, ToInit::Resume { .. }).then(|| exec_listener(&self.run_dir).ok()).flatten();
        let call = self.calls.register(generation, call);
        if init.queue(&call, listener.into_iter().collect()).and_then(|()| init.flush()).is_err() {
            self.serve_init(); // read the messages that it sent before it disconnected
            self.disconnect_init();
        }
    }

    fn kill_no_later_than(&mut self, timeout: Duration) {
        if self.process.exit().is_none() {
            let at = Instant::now() + timeout;
            self.kill_deadline = Some(self.kill_deadline.map_or(at, |planned| planned.min(at)));
        }
    }

    /// Stops or kills the job if the deadline for that has passed.
    fn enforce_deadlines(&mut self) {
        if self.stop_deadline.is_some_and(|at| at <= Instant::now()) {
            self.stop_job();
        }
        if self.kill_deadline.is_some_and(|at| at <= Instant::now()) {
            self.process.kill();
            self.kill_deadline = Some(Instant::now() + POLL_INTERVAL);
        }
    }

    fn read_stream(&mut self, index: usize) {
        for _ in 0..MAX_READS_PER_POLL {
            let stream = self.streams.get(index).and_then(Option::as_ref).filter(|_| self.can_read_output());
            let Some(stream) = stream else { return };
            match self.record.fill(|buffer| rustix::io::read(stream, buffer)) {
                Ok(1..) => self.forward_output(STREAMS.get(index).copied().unwrap_or(INIT)),
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return,
                Ok(0) | Err(_) => {
                    if let Some(stream) = self.streams.get_mut(index) {
                        *stream = None;
                    }
                    return;
                }
            }
        }
    }

    /// Writes the record to the spool and to the client.
    fn forward_output(&mut self, stream: u8) {
        if !self.is_unlogged() {
            self.spool.append(&mut self.record, stream, now_micros());
        }
        if let Some(client) = self.client.as_mut().filter(|_| stream != INIT) {
            client.queue_output(stream, self.record.payload());
        }
    }

    fn check_out_of_memory(&mut self) {
        self.oom.poll_counter();
        self.report_out_of_memory();
    }

    fn report_out_of_memory(&mut self) {
        for _ in 0..self.oom.take_new() {
            if !self.is_unlogged() {
                self.record.set(oom::LINE.as_bytes());
                self.spool.append(&mut self.record, INIT, now_micros());
            }
        }
    }

    /// Records the exit once the container is gone and its output is on disk.
    fn finish(&mut self) {
        if let Some(record) = &self.exit {
            if !self.exit_saved && exit::save(&self.run_dir, record).is_ok() {
                self.exit_saved = true;
            }
            return;
        }
        let Some((at, exit_status)) = self.process.exit() else { return };
        let terminal = self.pty.as_ref().filter(|_| self.reads_terminal);
        let streams_closed = self.streams.iter().all(Option::is_none) && terminal.is_none();
        let drained = (self.is_unlogged() && self.client.is_none()) || (streams_closed && !self.spool.has_pending());
        let cgroup_empty = self.process.kill_cgroup();
        if !(drained && cgroup_empty) && at.elapsed() < DRAIN_TIMEOUT {
            return;
        }
        self.oom.read_counter();
        self.report_out_of_memory();
        self.spool.close();
        let oom_kills = self.oom.kills();
        let state = if self.awaiting_client {
            InitState::Failed { error: "the job was not started: its client did not come".into() }
        } else {
            exit::final_state(&self.state, exit_status, oom_kills, self.kill_requested)
        };
        self.state = state.clone();
        if let Some(client) = &mut self.client {
            client.queue_exit(&state);
        }
        let at_micros = i64::try_from(now_micros()).unwrap_or(i64::MAX);
        let record = ExitRecord { state, at_micros, oom_kills, spool: self.spool.progress() };
        match exit::save(&self.run_dir, &record) {
            Ok(()) => self.exit_saved = true,
            Err(err) => log::write(log::Level::Error, format_args!("the exit record cannot be saved yet: {err}")),
        }
        self.exit = Some(record);
    }
}

/// The error for calls that arrive after init has exited.
const EXITED_ERROR: &str = "the container has ended";

fn now_micros() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}
