//! The monitor's side of its connection to a daemon.

use std::os::fd::{AsFd as _, OwnedFd};

use flynn_types::init::{Report, Request, SpoolProgress, Stream};
use rustix::net::SocketFlags;

use super::Monitor;
use crate::log;
use crate::wire::Peer;

/// The current connection to a daemon.
pub(super) struct Daemon {
    pub(super) peer: Peer,
    /// Distinguishes its calls from those of earlier daemons.
    pub(super) generation: u64,
    /// `Hello` was queued. No request is read before that.
    pub(super) hello_sent: bool,
    reported_progress: SpoolProgress,
    exit_reported: bool,
}

impl Daemon {
    /// Queues a report. Reports before `Hello` are dropped, because `Hello` carries the same information.
    pub(super) fn report(&mut self, report: Report) {
        self.report_with_fds(report, Vec::new());
    }

    fn report_with_fds(&mut self, report: Report, fds: Vec<OwnedFd>) {
        if self.hello_sent
            && let Err(err) = self.peer.queue(&report, fds)
        {
            log::write(log::Level::Error, format_args!("a report to the daemon was lost: {err}"));
        }
    }
}

impl Monitor {
    /// Accepts a connection, which replaces that of the previous daemon.
    pub(super) fn accept(&mut self) {
        if let Ok(socket) = rustix::net::accept_with(&self.listener, SocketFlags::CLOEXEC) {
            self.daemon = Some(Daemon {
                peer: Peer::new(socket),
                generation: self.calls.next_generation(),
                hello_sent: false,
                reported_progress: SpoolProgress::default(),
                exit_reported: false,
            });
        }
    }

    /// Sends pending reports without blocking.
    pub(super) fn flush(&mut self) {
        let progress = self.spool.progress();
        let Some(daemon) = &mut self.daemon else { return };
        if !daemon.hello_sent && (self.init_reported || self.process.exit().is_some()) {
            daemon.hello_sent = true;
            daemon.reported_progress = progress;
            daemon.report(Report::Hello {
                pid: self.process.pid(),
                state: self.state.clone(),
                spool: progress,
                stdin_taken: self.stdin.is_none(),
            });
        }
        if let (Some(record), true, false) = (&self.exit, daemon.hello_sent, daemon.exit_reported) {
            daemon.exit_reported = true;
            daemon.report(Report::Exit { record: record.clone() });
        }
        let mut connected = daemon.peer.flush().is_ok();
        // Report only the latest progress, so that the queue does not grow while the daemon is not reading. Check after
        // the flush: with an empty queue, nothing would wake the loop to report it.
        if connected && daemon.hello_sent && daemon.reported_progress != progress && !daemon.peer.has_output() {
            daemon.reported_progress = progress;
            daemon.report(Report::Spool { progress });
            connected = daemon.peer.flush().is_ok();
        }
        if !connected {
            self.daemon = None;
        }
    }

    pub(super) fn serve_daemon(&mut self) {
        let Some(daemon) = &mut self.daemon else { return };
        let generation = daemon.generation;
        let connected = daemon.peer.flush().and_then(|()| daemon.peer.receive());
        while let Some(daemon) = self.daemon.as_mut().filter(|daemon| daemon.hello_sent) {
            match daemon.peer.next::<Request>() {
                Ok(Some(request)) => self.handle_request(generation, request),
                Ok(None) => break,
                Err(err) => {
                    log::write(
                        log::Level::Error,
                        format_args!("invalid request from the daemon, disconnecting it: {err}"),
                    );
                    self.daemon = None;
                }
            }
        }
        if !matches!(connected, Ok(true)) {
            self.daemon = None;
        }
    }

    fn handle_request(&mut self, generation: u64, request: Request) {
        match request {
            Request::ToInit(call) => self.call_init(generation, call),
            Request::Take { id, what } => self.handle_take(generation, id, what),
            Request::Ack { offset } => self.spool.ack(offset),
            Request::Release => self.released = self.exit.is_some(),
        }
    }

    /// Sends a report to the daemon of `generation`, if it is still connected.
    pub(super) fn report_to(&mut self, generation: u64, report: Report) {
        self.report_with(generation, report, Vec::new());
    }

    fn report_with(&mut self, generation: u64, report: Report, fds: Vec<OwnedFd>) {
        if let Some(daemon) = self.daemon.as_mut().filter(|daemon| daemon.generation == generation) {
            daemon.report_with_fds(report, fds);
        }
    }

    fn reply_to_take(&mut self, generation: u64, id: u64, result: Result<Vec<OwnedFd>, String>) {
        let (fds, error) = match result {
            Ok(fds) => (fds, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        self.report_with(generation, Report::Fds { id, error }, fds);
    }

    fn handle_take(&mut self, generation: u64, id: u64, what: Stream) {
        let result = match what {
            Stream::Client => match &mut self.client {
                Some(client) => match client.connect() {
                    Ok(connection) => Ok(vec![connection]),
                    Err(err) => Err(format!("the job's client cannot be connected: {err}")),
                },
                None => Err("the job does not wait for a client any more".into()),
            },
            _ if self.config.client_absence.is_some() => Err("the job's streams are for its own client".into()),
            Stream::Stdin if self.config.tty => Err("the job has a terminal, its input goes there".into()),
            Stream::Stdin => {
                self.stdin.take().map(|stdin| vec![stdin]).ok_or("the job's stdin was taken already".into())
            }
            Stream::Pty if !self.config.tty => Err("the job has no terminal".into()),
            Stream::Pty => {
                self.calls.add_pty_request(generation, id);
                return self.reply_to_pty_requests();
            }
            Stream::Output if !self.is_unlogged() => Err("the job's output goes to its log".into()),
            Stream::Output if self.streams.iter().any(Option::is_none) => {
                Err("the job's output was taken already".into())
            }
            Stream::Output => Ok(self.streams.iter_mut().filter_map(Option::take).collect()),
        };
        self.reply_to_take(generation, id, result);
    }

    /// Replies to requests for the terminal once it exists or init has disconnected.
    pub(super) fn reply_to_pty_requests(&mut self) {
        if self.pty.is_none() && self.init.is_some() {
            return;
        }
        for (generation, id) in self.calls.take_pty_requests() {
            let duplicate = self.pty.as_ref().map(|pty| pty.as_fd().try_clone_to_owned());
            let result = match duplicate {
                Some(Ok(pty)) => Ok(vec![pty]),
                Some(Err(err)) => Err(format!("the terminal cannot be handed out: {err}")),
                None => Err("the job ended before it had a terminal".into()),
            };
            self.reply_to_take(generation, id, result);
        }
    }
}
