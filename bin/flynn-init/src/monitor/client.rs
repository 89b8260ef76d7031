//! A job's own client, whose streams outlive its connections (protocol: `flynn_types::host::lasting`).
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
use flynn_types::host::lasting::{Arrival, Link, Unsound, WINDOW};
use flynn_types::init::{InitState, ToInit};
use rustix::event::PollFlags;
use rustix::io::Errno;

use super::{Monitor, READS_PER_TURN};
use crate::{log, sys};

/// Stands for us among the daemons that call init. Their generations begin with 1.
const OURSELVES: u64 = 0;
/// Between SIGTERM and SIGKILL for a job whose client is gone.
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(30);
/// How long the first connection may take. Whoever does not come by then never heard of the job.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a job may go on that has let go of its terminal: mostly it is ending.
const HANG_UP_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// Bytes that are read at once.
const CHUNK: usize = 64 << 10;

/// Who works with the job, here or away.
#[derive(Debug)]
pub(super) struct Client {
    link: Link,
    /// To the daemon, which passes on what is said.
    connection: Option<OwnedFd>,
    /// How long it may be away.
    absence: Duration,
    /// `None` while there is a connection, and before the job could begin.
    away_since: Option<Instant>,
    /// It has been here.
    has_come: bool,
    has_left: bool,
    /// It was told how the job ended, or will be.
    is_told: bool,
    /// Where its input goes when the job has no terminal; `None` when nobody reads or all was written.
    stdin: Option<OwnedFd>,
    input: VecDeque<Input>,
    buffer: Vec<u8>,
}

/// Input on its way to the job.
#[derive(Debug)]
struct Input {
    /// How many frames there were before it.
    before: u64,
    /// Empty for the end.
    payload: Vec<u8>,
    written: usize,
}

impl Client {
    pub(super) fn new(absence: Duration, stdin: Option<OwnedFd>) -> io::Result<Self> {
        if let Some(stdin) = &stdin {
            sys::set_nonblocking(stdin.as_fd())?;
        }
        Ok(Self {
            link: Link::default(),
            connection: None,
            absence,
            away_since: None,
            has_come: false,
            has_left: false,
            is_told: false,
            stdin,
            input: VecDeque::new(),
            buffer: vec![0; CHUNK],
        })
    }

    /// The job could begin: from now on, its client is late.
    pub(super) fn expect(&mut self) {
        if self.connection.is_none() {
            self.away_since.get_or_insert_with(Instant::now);
        }
    }

    /// Makes a connection in place of the one before, and gives the other end of it.
    pub(super) fn connect(&mut self) -> io::Result<OwnedFd> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        self.connection = Some(ours.into());
        self.away_since = None;
        self.link.connect();
        Ok(theirs.into())
    }

    fn disconnect(&mut self) {
        self.connection = None;
        self.away_since.get_or_insert_with(Instant::now);
    }

    pub(super) fn has_come(&self) -> bool {
        self.has_come
    }

    /// Whether there is nothing more to do for it.
    fn is_gone(&self) -> bool {
        self.has_left
            || (self.is_told && self.link.is_settled())
            || self.away_since.is_some_and(|since| since.elapsed() >= self.patience())
    }

    /// How long it may be away now.
    fn patience(&self) -> Duration {
        if self.has_come { self.absence } else { self.absence.min(FIRST_CONNECT_TIMEOUT) }
    }

    /// When it will have been away for too long.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.away_since.and_then(|since| since.checked_add(self.patience()))
    }

    /// The connection, and what to wait for there.
    pub(super) fn source(&self) -> Option<(BorrowedFd<'_>, PollFlags)> {
        Some((self.connection.as_ref()?.as_fd(), sys::interest(true, self.link.has_output())))
    }

    /// Whether the job has to read before all input is written.
    fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    /// Where input waits for the job to read; not for jobs with a terminal.
    pub(super) fn stdin(&self) -> Option<BorrowedFd<'_>> {
        self.stdin.as_ref().filter(|_| self.has_input()).map(OwnedFd::as_fd)
    }

    pub(super) fn say(&mut self, stream: u8, payload: &[u8]) {
        self.link.send_data(stream, payload);
    }

    /// Tells how the job ended; nothing follows.
    pub(super) fn tell(&mut self, end: &InitState) {
        let frame = match end {
            InitState::Exited { status } => Frame::Exit(*status),
            InitState::Failed { error } => Frame::Error(error.clone()),
            InitState::Initial | InitState::Running => Frame::Error("the job ended without a status".into()),
        };
        self.link.send(&frame);
        self.is_told = true;
    }

    /// Sends what there is, as far as the connection takes it.
    fn send(&mut self) {
        while let Some(connection) = &self.connection {
            let output = self.link.output();
            if output.is_empty() {
                return;
            }
            match rustix::io::write(connection, output) {
                Ok(written) => self.link.wrote(written),
                Err(Errno::INTR) => {}
                // Of a connection that has ended, reading tells; something may have been said before.
                Err(_) => return,
            }
        }
    }

    /// Takes in what has come. Returns the frames that are not for the job's input.
    fn receive(&mut self) -> Vec<Frame> {
        let mut orders = Vec::new();
        for _ in 0..READS_PER_TURN {
            let Some(connection) = &self.connection else { break };
            match rustix::io::read(connection, self.buffer.as_mut_slice()) {
                Ok(length @ 1..) => {
                    self.link.arrived(self.buffer.get(..length).unwrap_or_default());
                    if let Err(err) = self.understand(&mut orders) {
                        log::write(log::Level::Warn, format_args!("the job's client speaks nonsense: {err}"));
                        self.disconnect();
                    }
                }
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => break,
                Ok(_) | Err(_) => self.disconnect(),
            }
        }
        orders
    }

    fn understand(&mut self, orders: &mut Vec<Frame>) -> Result<(), Unsound> {
        while let Some(arrival) = self.link.arrival()? {
            match arrival {
                Arrival::Leave => self.has_left = true,
                Arrival::Frame(Frame::Data { stream: STREAM_STDIN, payload }) => {
                    self.input.push_back(Input { before: self.link.received() - 1, payload, written: 0 });
                }
                Arrival::Frame(frame) => orders.push(frame),
            }
        }
        self.has_come |= self.link.is_met();
        // Who keeps to the window never comes near this.
        let waiting: usize = self.input.iter().map(|input| input.payload.len()).sum();
        if waiting > 2 * WINDOW { Err(Unsound::Overrun) } else { Ok(()) }
    }

    /// Writes input as far as the job takes it: to its terminal if it has one, else to its stdin.
    fn feed(&mut self, terminal: Option<BorrowedFd<'_>>) {
        while let Some(input) = self.input.front_mut() {
            let rest = input.payload.get(input.written..).unwrap_or_default();
            if input.payload.is_empty() {
                self.stdin = None; // a terminal has no end: there it is a key
            } else if let Some(target) = terminal.or(self.stdin.as_ref().map(OwnedFd::as_fd)) {
                match rustix::io::write(target, rest) {
                    Ok(0) | Err(Errno::AGAIN) => break,
                    Ok(written) if written < rest.len() => {
                        input.written += written;
                        continue;
                    }
                    Ok(_) => {}
                    Err(Errno::INTR) => continue,
                    Err(_) => self.stdin = None, // nobody reads it any more
                }
            }
            self.input.pop_front();
        }
        self.link.finish(self.input.front().map_or(self.link.received(), |input| input.before));
    }
}

impl Monitor {
    /// Whether the job's output is to be read now. Who reads slowly slows the job down; once that has ended, there is no
    /// more than what its pipes hold.
    pub(super) fn takes_output(&self) -> bool {
        self.process.ended().is_some() || self.client.as_ref().is_none_or(|client| client.link.has_room())
    }

    /// A terminal that the job has not opened yet takes nothing.
    fn takes_input(&self) -> bool {
        !self.config.tty || self.state != InitState::Initial
    }

    /// The job's terminal as long as we are the one who reads it, and what to wait for there.
    pub(super) fn terminal(&self) -> Option<(BorrowedFd<'_>, PollFlags)> {
        let terminal = self.pty.as_ref().filter(|_| self.reads_terminal)?;
        let has_input = self.client.as_ref().is_some_and(Client::has_input);
        let (input, output) = (self.takes_output(), has_input && self.takes_input());
        (input || output).then(|| (terminal.as_fd(), sys::interest(input, output)))
    }

    /// Carries out what the client says, and feeds the job.
    pub(super) fn serve_client(&mut self) {
        let Some(client) = &mut self.client else { return };
        let (orders, has_come) = (client.receive(), client.has_come());
        self.feed_job();
        if has_come && std::mem::take(&mut self.start_waits) {
            self.call_init(OURSELVES, ToInit::Resume { id: 0 });
        }
        for order in orders {
            match order {
                Frame::Signal(signal) => {
                    let signal = i32::try_from(signal).unwrap_or_default(); // 0 changes nothing
                    self.call_init(OURSELVES, ToInit::Signal { id: 0, signal });
                }
                Frame::Resize { height, width } => {
                    self.call_init(OURSELVES, ToInit::Resize { id: 0, height, width });
                }
                _ => {}
            }
        }
    }

    /// Gives the job what it has room for of its client's input.
    pub(super) fn feed_job(&mut self) {
        let takes_input = self.takes_input();
        if let Some(client) = self.client.as_mut().filter(|_| takes_input) {
            client.feed(self.pty.as_ref().map(OwnedFd::as_fd));
        }
    }

    /// Sends the client what there is for it. Lets go of one that has everything, or does not come back.
    pub(super) fn mind_client(&mut self) {
        let Some(client) = &mut self.client else { return };
        client.send();
        if !client.is_gone() {
            return;
        }
        let has_come = client.has_come();
        self.client = None;
        if self.process.ended().is_some() {
            return;
        }
        if !has_come {
            self.start_waits = true;
            self.call_init(OURSELVES, ToInit::Kill { id: 0 });
        } else if self.config.tty {
            self.stop_job();
        } else if self.config.disable_log {
            self.streams = Default::default(); // as when any reader of a pipe ends
        }
    }

    /// Reads the terminal of a job with a client. What nobody is there for is dropped, so that the job can end.
    pub(super) fn read_terminal(&mut self) {
        for _ in 0..READS_PER_TURN {
            let Some(terminal) = self.pty.as_ref().filter(|_| self.takes_output()) else { return };
            match self.record.fill(|buffer| rustix::io::read(terminal, buffer)) {
                Ok(1..) => {
                    if let Some(client) = &mut self.client {
                        client.say(STREAM_STDOUT, self.record.payload());
                    }
                }
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return,
                // The last process that had it is gone, or has closed it.
                Ok(0) | Err(_) => {
                    self.reads_terminal = false;
                    self.stop_at = Some(Instant::now() + HANG_UP_GRACE_PERIOD);
                    return;
                }
            }
        }
    }

    /// Stops a job that has lost its terminal, on one side or the other.
    pub(super) fn stop_job(&mut self) {
        self.stop_at = None;
        if self.process.ended().is_none() {
            self.call_init(OURSELVES, ToInit::Stop { id: 0 });
            self.kill_requested = true;
            self.kill_no_later_than(STOP_GRACE_PERIOD);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a client has heard, by one connection or more.
    #[derive(Default)]
    struct Peer {
        link: Link,
        connection: Option<OwnedFd>,
        heard: Vec<Frame>,
    }

    impl Peer {
        fn connect(&mut self, client: &mut Client) {
            let connection = client.connect().unwrap();
            sys::set_nonblocking(connection.as_fd()).unwrap();
            self.connection = Some(connection);
            self.link.connect();
        }

        fn talk(&mut self, client: &mut Client) {
            for _ in 0..4 {
                let connection = self.connection.as_ref().unwrap();
                while self.link.has_output() {
                    let written = rustix::io::write(connection, self.link.output()).unwrap();
                    self.link.wrote(written);
                }
                client.receive();
                client.feed(None);
                client.send();
                let mut buffer = vec![0; 1 << 20];
                if let Ok(length) = rustix::io::read(connection, buffer.as_mut_slice()) {
                    self.link.arrived(&buffer[..length]);
                }
                while let Some(Arrival::Frame(frame)) = self.link.arrival().unwrap() {
                    self.heard.push(frame);
                }
                self.link.finish(self.link.received());
            }
        }
    }

    fn client(absence: Duration) -> (Client, io::PipeReader) {
        let (reader, writer) = io::pipe().unwrap();
        (Client::new(absence, Some(writer.into())).unwrap(), reader)
    }

    #[test]
    fn input_waits_for_the_job_and_signals_do_not() {
        let (mut client, reader) = client(Duration::from_secs(60));
        let mut peer = Peer::default();
        peer.connect(&mut client);
        peer.talk(&mut client);
        assert!(client.has_come());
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
        client.feed(None);
        assert_eq!(
            (client.link.received(), client.link.unfinished()),
            (4, 2),
            "one block did not fit, and what follows"
        );
        let mut buffer = vec![0; 64 << 10];
        rustix::io::read(&reader, buffer.as_mut_slice()).unwrap();
        client.feed(None);
        assert_eq!(client.link.unfinished(), 0);
    }

    #[test]
    fn who_comes_back_gets_the_rest_and_how_it_ended() {
        let (mut client, reader) = client(Duration::from_secs(60));
        assert_eq!(client.patience(), FIRST_CONNECT_TIMEOUT);
        let mut peer = Peer::default();
        peer.connect(&mut client);
        peer.talk(&mut client);
        assert_eq!(client.patience(), Duration::from_secs(60));
        client.say(1, b"one");
        peer.talk(&mut client);
        client.say(1, b"two");
        client.send(); // nobody reads it
        peer.connection = None;
        assert!(client.receive().is_empty() && client.away_since.is_some());
        client.tell(&InitState::Exited { status: 3 });
        assert!(!client.is_gone());
        peer.connect(&mut client);
        peer.talk(&mut client);
        let data = |text: &str| Frame::Data { stream: 1, payload: text.into() };
        assert_eq!(peer.heard, [data("one"), data("two"), Frame::Exit(3)]);
        assert!(client.is_gone());
        drop(reader);
    }

    #[test]
    fn who_stays_away_is_gone() {
        let (mut client, _reader) = client(Duration::ZERO);
        assert!(!client.is_gone(), "the job could not begin yet");
        client.expect();
        assert!(client.is_gone());
        let mut peer = Peer::default();
        peer.connect(&mut client);
        peer.talk(&mut client);
        assert!(!client.is_gone());
        peer.link.leave();
        peer.talk(&mut client);
        assert!(client.is_gone());
    }
}
