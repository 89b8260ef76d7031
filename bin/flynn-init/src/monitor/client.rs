//! The job's attached client, whose streams outlive its connections (protocol: `flynn_types::host::resumable`).
//!
//! ```text
//!  job ──pipes or terminal──► frames, kept until the client is done with them ──► daemon ──► client
//!      ◄────────────────────────────── input that the job has not read yet ◄───
//! ```

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use flynn_types::host::attach::{Frame, STREAM_STDIN, STREAM_STDOUT};
use flynn_types::host::resumable::{Arrival, Link, ProtocolError, WINDOW};
use flynn_types::init::{InitState, ToInit};
use rustix::event::PollFlags;
use rustix::io::Errno;

use super::{MAX_READS_PER_POLL, Monitor};
use crate::{log, sys};

/// The generation of the monitor's own calls to init. Generations of daemons start at 1.
const MONITOR_GENERATION: u64 = 0;
/// Between SIGTERM and SIGKILL for a job whose client is gone.
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(30);
/// How long the first connection may take. A client that has not connected by then probably never learned of the job.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a job may keep running after it closed its terminal. Usually it is about to exit.
const HANG_UP_GRACE_PERIOD: Duration = Duration::from_secs(1);
const READ_BUFFER_SIZE: usize = 64 << 10;

/// The attached client's session, whether or not the client is currently connected.
#[derive(Debug)]
pub(super) struct Client {
    link: Link,
    /// The socket to the daemon, which relays the bytes.
    connection: Option<OwnedFd>,
    /// How long the client may stay disconnected.
    reconnect_timeout: Duration,
    /// `None` while connected, and before the job is ready to start.
    disconnected_since: Option<Instant>,
    /// The client has connected at least once.
    has_connected: bool,
    has_left: bool,
    /// The job's exit status was queued for the client.
    exit_queued: bool,
    /// The stdin of a job without a terminal; `None` after either side closed it.
    stdin: Option<OwnedFd>,
    input: VecDeque<Input>,
    buffer: Vec<u8>,
}

/// Input on its way to the job.
#[derive(Debug)]
struct Input {
    /// The number of frames received before this one.
    sequence: u64,
    /// Empty for EOF.
    payload: Vec<u8>,
    written: usize,
}

impl Client {
    pub(super) fn new(reconnect_timeout: Duration, stdin: Option<OwnedFd>) -> io::Result<Self> {
        if let Some(stdin) = &stdin {
            sys::set_nonblocking(stdin.as_fd())?;
        }
        Ok(Self {
            link: Link::default(),
            connection: None,
            reconnect_timeout,
            disconnected_since: None,
            has_connected: false,
            has_left: false,
            exit_queued: false,
            stdin,
            input: VecDeque::new(),
            buffer: vec![0; READ_BUFFER_SIZE],
        })
    }

    /// Starts the timeout for the first connection. Called when the job is ready to start.
    pub(super) fn start_connect_timeout(&mut self) {
        if self.connection.is_none() {
            self.disconnected_since.get_or_insert_with(Instant::now);
        }
    }

    /// Replaces the connection with a new socket pair and returns the other end.
    pub(super) fn connect(&mut self) -> io::Result<OwnedFd> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        self.connection = Some(ours.into());
        self.disconnected_since = None;
        self.link.connect();
        Ok(theirs.into())
    }

    fn disconnect(&mut self) {
        self.connection = None;
        self.disconnected_since.get_or_insert_with(Instant::now);
    }

    pub(super) fn has_connected(&self) -> bool {
        self.has_connected
    }

    /// Whether the client has left, has received everything, or has timed out.
    fn is_finished(&self) -> bool {
        self.has_left
            || (self.exit_queued && self.link.is_acknowledged())
            || self.disconnected_since.is_some_and(|since| since.elapsed() >= self.connect_timeout())
    }

    /// Returns the timeout that applies to the next connection.
    fn connect_timeout(&self) -> Duration {
        if self.has_connected { self.reconnect_timeout } else { self.reconnect_timeout.min(FIRST_CONNECT_TIMEOUT) }
    }

    /// Returns the time at which a disconnected client times out.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.disconnected_since.and_then(|since| since.checked_add(self.connect_timeout()))
    }

    /// Returns the connection and the events to poll it for.
    pub(super) fn source(&self) -> Option<(BorrowedFd<'_>, PollFlags)> {
        Some((self.connection.as_ref()?.as_fd(), sys::interest(true, self.link.has_output())))
    }

    /// Whether the job has to read before all input is written.
    fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    /// Returns the job's stdin if input is waiting for it. `None` for jobs with a terminal.
    pub(super) fn stdin(&self) -> Option<BorrowedFd<'_>> {
        self.stdin.as_ref().filter(|_| self.has_input()).map(OwnedFd::as_fd)
    }

    pub(super) fn queue_output(&mut self, stream: u8, payload: &[u8]) {
        self.link.send_data(stream, payload);
    }

    /// Queues the last frame, which reports how the job exited.
    pub(super) fn queue_exit(&mut self, state: &InitState) {
        let frame = match state {
            InitState::Exited { status } => Frame::Exit(*status),
            InitState::Failed { error } => Frame::Error(error.clone()),
            InitState::Initial | InitState::Running => Frame::Error("the job ended without a status".into()),
        };
        self.link.send(&frame);
        self.exit_queued = true;
    }

    /// Sends as much queued output as the connection accepts.
    fn send(&mut self) {
        while let Some(connection) = &self.connection {
            let output = self.link.output();
            if output.is_empty() {
                return;
            }
            match rustix::io::write(connection, output) {
                Ok(written) => self.link.wrote(written),
                Err(Errno::INTR) => {}
                // The read side detects a closed connection, after it has read the remaining data.
                Err(_) => return,
            }
        }
    }

    /// Reads from the connection and queues the job's input. Returns all other frames.
    fn receive(&mut self) -> Vec<Frame> {
        let mut commands = Vec::new();
        for _ in 0..MAX_READS_PER_POLL {
            let Some(connection) = &self.connection else { break };
            match rustix::io::read(connection, self.buffer.as_mut_slice()) {
                Ok(length @ 1..) => {
                    self.link.arrived(self.buffer.get(..length).unwrap_or_default());
                    if let Err(err) = self.decode_frames(&mut commands) {
                        log::write(
                            log::Level::Warn,
                            format_args!("invalid frame from the job's client, disconnecting it: {err}"),
                        );
                        self.disconnect();
                    }
                }
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => break,
                Ok(_) | Err(_) => self.disconnect(),
            }
        }
        commands
    }

    fn decode_frames(&mut self, commands: &mut Vec<Frame>) -> Result<(), ProtocolError> {
        while let Some(arrival) = self.link.arrival()? {
            match arrival {
                Arrival::Leave => self.has_left = true,
                Arrival::Frame(Frame::Data { stream: STREAM_STDIN, payload }) => {
                    self.input.push_back(Input { sequence: self.link.received() - 1, payload, written: 0 });
                }
                Arrival::Frame(frame) => commands.push(frame),
            }
        }
        self.has_connected |= self.link.is_resumed();
        // A client that respects the window stays far below this limit.
        let waiting: usize = self.input.iter().map(|input| input.payload.len()).sum();
        if waiting > 2 * WINDOW { Err(ProtocolError::Overrun) } else { Ok(()) }
    }

    /// Writes as much input as the job accepts: to its terminal if it has one, else to its stdin.
    fn write_input(&mut self, terminal: Option<BorrowedFd<'_>>) {
        while let Some(input) = self.input.front_mut() {
            let rest = input.payload.get(input.written..).unwrap_or_default();
            if input.payload.is_empty() {
                self.stdin = None; // a terminal gets EOF as a key press instead
            } else if let Some(target) = terminal.or(self.stdin.as_ref().map(OwnedFd::as_fd)) {
                match rustix::io::write(target, rest) {
                    Ok(0) | Err(Errno::AGAIN) => break,
                    Ok(written) if written < rest.len() => {
                        input.written += written;
                        continue;
                    }
                    Ok(_) => {}
                    Err(Errno::INTR) => continue,
                    Err(_) => self.stdin = None, // the job has closed its stdin
                }
            }
            self.input.pop_front();
        }
        self.link.finish(self.input.front().map_or(self.link.received(), |input| input.sequence));
    }
}

impl Monitor {
    /// Whether to read the job's output now. A slow client slows the job down. After the job's exit, the output is
    /// bounded by the size of its pipes.
    pub(super) fn can_read_output(&self) -> bool {
        self.process.exit().is_some() || self.client.as_ref().is_none_or(|client| client.link.has_room())
    }

    /// A terminal accepts no input before the job has opened it.
    fn can_write_input(&self) -> bool {
        !self.config.tty || self.state != InitState::Initial
    }

    /// Returns the job's terminal and the events to poll it for, if the monitor is its reader.
    pub(super) fn terminal(&self) -> Option<(BorrowedFd<'_>, PollFlags)> {
        let terminal = self.pty.as_ref().filter(|_| self.reads_terminal)?;
        let has_input = self.client.as_ref().is_some_and(Client::has_input);
        let input = self.can_read_output();
        let output = has_input && self.can_write_input();
        (input || output).then(|| (terminal.as_fd(), sys::interest(input, output)))
    }

    /// Handles the client's frames and writes its input to the job.
    pub(super) fn serve_client(&mut self) {
        let Some(client) = &mut self.client else { return };
        let commands = client.receive();
        let has_connected = client.has_connected();
        self.write_job_input();
        if has_connected && std::mem::take(&mut self.awaiting_client) {
            self.call_init(MONITOR_GENERATION, ToInit::Resume { id: 0 });
        }
        for command in commands {
            match command {
                Frame::Signal(signal) => {
                    let signal = i32::try_from(signal).unwrap_or_default(); // 0 changes nothing
                    self.call_init(MONITOR_GENERATION, ToInit::Signal { id: 0, signal });
                }
                Frame::Resize { height, width } => {
                    self.call_init(MONITOR_GENERATION, ToInit::Resize { id: 0, height, width });
                }
                _ => {}
            }
        }
    }

    /// Writes as much of the client's input as the job accepts.
    pub(super) fn write_job_input(&mut self) {
        let can_write_input = self.can_write_input();
        if let Some(client) = self.client.as_mut().filter(|_| can_write_input) {
            client.write_input(self.pty.as_ref().map(OwnedFd::as_fd));
        }
    }

    /// Sends queued output to the client, and drops the client once its session is finished.
    pub(super) fn flush_client(&mut self) {
        let Some(client) = &mut self.client else { return };
        client.send();
        if !client.is_finished() {
            return;
        }
        let has_connected = client.has_connected();
        self.client = None;
        if self.process.exit().is_some() {
            return;
        }
        if !has_connected {
            self.awaiting_client = true;
            self.call_init(MONITOR_GENERATION, ToInit::Kill { id: 0 });
        } else if self.config.tty {
            self.stop_job();
        } else if self.config.disable_log {
            self.streams = Default::default(); // the job gets a broken pipe
        }
    }

    /// Reads the terminal of a job with a client. After the client has left, output is discarded so that the job can
    /// exit.
    pub(super) fn read_terminal(&mut self) {
        for _ in 0..MAX_READS_PER_POLL {
            let Some(terminal) = self.pty.as_ref().filter(|_| self.can_read_output()) else { return };
            match self.record.fill(|buffer| rustix::io::read(terminal, buffer)) {
                Ok(1..) => {
                    if let Some(client) = &mut self.client {
                        client.queue_output(STREAM_STDOUT, self.record.payload());
                    }
                }
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return,
                // No process has the terminal open any more.
                Ok(0) | Err(_) => {
                    self.reads_terminal = false;
                    self.stop_deadline = Some(Instant::now() + HANG_UP_GRACE_PERIOD);
                    return;
                }
            }
        }
    }

    /// Stops a job whose terminal was closed by the job or by the client.
    pub(super) fn stop_job(&mut self) {
        self.stop_deadline = None;
        if self.process.exit().is_none() {
            self.call_init(MONITOR_GENERATION, ToInit::Stop { id: 0 });
            self.kill_requested = true;
            self.kill_no_later_than(STOP_GRACE_PERIOD);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The client's side, with the frames that it received over all connections.
    #[derive(Default)]
    struct Peer {
        link: Link,
        connection: Option<OwnedFd>,
        received: Vec<Frame>,
    }

    impl Peer {
        fn connect(&mut self, client: &mut Client) {
            let connection = client.connect().unwrap();
            sys::set_nonblocking(connection.as_fd()).unwrap();
            self.connection = Some(connection);
            self.link.connect();
        }

        fn exchange(&mut self, client: &mut Client) {
            for _ in 0..4 {
                let connection = self.connection.as_ref().unwrap();
                while self.link.has_output() {
                    let written = rustix::io::write(connection, self.link.output()).unwrap();
                    self.link.wrote(written);
                }
                client.receive();
                client.write_input(None);
                client.send();
                let mut buffer = vec![0; 1 << 20];
                if let Ok(length) = rustix::io::read(connection, buffer.as_mut_slice()) {
                    self.link.arrived(&buffer[..length]);
                }
                while let Some(Arrival::Frame(frame)) = self.link.arrival().unwrap() {
                    self.received.push(frame);
                }
                self.link.finish(self.link.received());
            }
        }
    }

    fn client(reconnect_timeout: Duration) -> (Client, io::PipeReader) {
        let (reader, writer) = io::pipe().unwrap();
        (Client::new(reconnect_timeout, Some(writer.into())).unwrap(), reader)
    }

    #[test]
    fn input_waits_for_the_job_and_signals_do_not() {
        let (mut client, reader) = client(Duration::from_secs(60));
        let mut peer = Peer::default();
        peer.connect(&mut client);
        peer.exchange(&mut client);
        assert!(client.has_connected());
        // More than a pipe holds.
        for _ in 0..3 {
            peer.link.send_data(STREAM_STDIN, &[7; 30 << 10]);
        }
        peer.link.send(&Frame::Signal(2));
        while peer.link.has_output() {
            let written = rustix::io::write(peer.connection.as_ref().unwrap(), peer.link.output()).unwrap();
            peer.link.wrote(written);
        }
        assert_eq!(client.receive(), [Frame::Signal(2)]);
        client.write_input(None);
        assert_eq!(
            (client.link.received(), client.link.unfinished()),
            (4, 2),
            "one block did not fit, and what follows"
        );
        let mut buffer = vec![0; 64 << 10];
        rustix::io::read(&reader, buffer.as_mut_slice()).unwrap();
        client.write_input(None);
        assert_eq!(client.link.unfinished(), 0);
    }

    #[test]
    fn a_reconnected_client_gets_the_remaining_output_and_the_exit_status() {
        let (mut client, reader) = client(Duration::from_secs(60));
        assert_eq!(client.connect_timeout(), FIRST_CONNECT_TIMEOUT);
        let mut peer = Peer::default();
        peer.connect(&mut client);
        peer.exchange(&mut client);
        assert_eq!(client.connect_timeout(), Duration::from_secs(60));
        client.queue_output(1, b"one");
        peer.exchange(&mut client);
        client.queue_output(1, b"two");
        client.send(); // lost with the connection
        peer.connection = None;
        assert!(client.receive().is_empty() && client.disconnected_since.is_some());
        client.queue_exit(&InitState::Exited { status: 3 });
        assert!(!client.is_finished());
        peer.connect(&mut client);
        peer.exchange(&mut client);
        let data = |text: &str| Frame::Data { stream: 1, payload: text.into() };
        assert_eq!(peer.received, [data("one"), data("two"), Frame::Exit(3)]);
        assert!(client.is_finished());
        drop(reader);
    }

    #[test]
    fn a_session_finishes_when_the_client_times_out_or_leaves() {
        let (mut client, _reader) = client(Duration::ZERO);
        assert!(!client.is_finished(), "the job could not begin yet");
        client.start_connect_timeout();
        assert!(client.is_finished());
        let mut peer = Peer::default();
        peer.connect(&mut client);
        peer.exchange(&mut client);
        assert!(!client.is_finished());
        peer.link.leave();
        peer.exchange(&mut client);
        assert!(client.is_finished());
    }
}
