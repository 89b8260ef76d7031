//! `flynn-attach/1`: the frames of [`attach`](super::attach) over connections that may break at any byte. Pure.
//!
//! Both ends count the frames that they send, and buffer each one until the peer acknowledges it. On every connection,
//! both first report how many frames they have received, and resume from there. So each frame arrives once and in
//! order.
//!
//! | type byte | then | |
//! |---|---|---|
//! | 2 to 6 | as in `flynn-attach/0` | a frame, which is counted |
//! | 7 | `u64` | *resume*, first on each connection: this many frames have arrived here |
//! | 8 | `u64` | *done*: acknowledges that this many frames are processed |
//! | 9 | | *leave*: the client detaches |
//!
//! Both ends read all input immediately, so that a signal overtakes data that the job does not read. Backpressure comes
//! from the [`WINDOW`], which limits unacknowledged data.
//!
//! The job's monitor holds the job's end and outlives the daemon. Everything in between only relays bytes.

use std::collections::VecDeque;
use std::time::Duration;

use super::attach::{self, Frame, InvalidFrame};

/// Value of the `Upgrade` header.
pub const PROTOCOL: &str = "flynn-attach/1";
/// `Upgrade` header of clients that also support `flynn-attach/0`. The response names the chosen protocol.
pub const OFFER: &str = "flynn-attach/1, flynn-attach/0";
/// Header of the controller's response with the job id for reattaching.
pub const JOB_HEADER: &str = "flynn-job";

/// Limit for unacknowledged frames, in bytes. With a round trip of 50 ms it allows 80 MB/s.
pub const WINDOW: usize = 4 << 20;
/// Memory that a buffered frame needs besides its bytes.
const OVERHEAD: usize = 64;

/// How long the client of a one-off job may be disconnected before the job continues without it, or is stopped.
pub const REATTACH_TIMEOUT: Duration = Duration::from_secs(300);

const RESUME: u8 = 7;
const DONE: u8 = 8;
const LEAVE: u8 = 9;

/// A protocol violation, which makes the connection unusable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    #[error(transparent)]
    Frame(#[from] InvalidFrame),
    #[error("the peer reports an impossible frame count of {0}")]
    Count(u64),
    #[error("the peer exceeded the flow control window")]
    Overrun,
}

/// A message from the peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Arrival {
    Frame(Frame),
    /// The client detaches.
    Leave,
}

/// The state of one end of an attachment, across any number of connections.
#[derive(Debug, Default)]
pub struct Link {
    /// This is `flynn-attach/0`: one connection, and nothing but frames.
    plain: bool,
    /// Encoded frames that the peer has not acknowledged.
    unacked: VecDeque<Vec<u8>>,
    unacked_bytes: usize,
    /// Number of acknowledged frames.
    acked: u64,
    /// How many of `unacked` were written to this connection, or arrived over an earlier one.
    sent: usize,
    /// The control message that is being written between two frames.
    control: Vec<u8>,
    /// Bytes written so far of the control message, or else of the next frame.
    write_offset: usize,
    /// The peer has sent *resume* on this connection.
    resumed: bool,
    /// Received bytes; those before `read` are decoded.
    input: Vec<u8>,
    read: usize,
    received: u64,
    done: u64,
    /// The last value of `done` that was sent on this connection.
    reported_done: Option<u64>,
    leave_state: LeaveState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LeaveState {
    #[default]
    Attached,
    Requested,
    Sent,
}

impl Link {
    /// Creates an end that speaks `flynn-attach/0` over a single, already open connection.
    pub fn plain() -> Self {
        Self { plain: true, resumed: true, ..Self::default() }
    }

    /// Starts a new connection. Frames that did not arrive over the previous one are sent again.
    pub fn connect(&mut self) {
        self.control = control(RESUME, self.received);
        self.write_offset = 0;
        self.sent = 0;
        self.resumed = false;
        self.reported_done = None;
        self.input = Vec::new();
        self.read = 0;
    }

    /// Whether the peer has completed the handshake on this connection.
    pub fn is_resumed(&self) -> bool {
        self.resumed
    }

    /// Whether the window has room for more data. Other frames, such as signals, may be sent at any time.
    pub fn has_room(&self) -> bool {
        self.unacked_bytes < WINDOW
    }

    /// Whether the peer has acknowledged every frame.
    pub fn is_acknowledged(&self) -> bool {
        self.unacked.is_empty()
    }

    #[deprecated(note = "renamed to `is_resumed`")]
    pub fn is_met(&self) -> bool {
        self.is_resumed()
    }

    #[deprecated(note = "renamed to `is_acknowledged`")]
    pub fn is_settled(&self) -> bool {
        self.is_acknowledged()
    }

    pub fn send(&mut self, frame: &Frame) {
        self.enqueue(frame.encode());
    }

    /// Sends a data frame. An empty one ends the stream.
    pub fn send_data(&mut self, stream: u8, payload: &[u8]) {
        self.enqueue(attach::encode_data(stream, payload));
    }

    fn enqueue(&mut self, frame: Vec<u8>) {
        self.unacked_bytes += frame.len() + OVERHEAD;
        self.unacked.push_back(frame);
    }

    /// Sends *leave*. No further frame is sent after it.
    pub fn leave(&mut self) {
        if self.leave_state == LeaveState::Attached {
            self.leave_state = if self.plain { LeaveState::Sent } else { LeaveState::Requested };
        }
    }

    /// Whether there are bytes to write.
    pub fn has_output(&self) -> bool {
        !self.control.is_empty() || self.write_offset > 0 || self.has_pending_control() || !self.next_frame().is_empty()
    }

    /// Returns the next bytes to write, if any. Call [`Link::wrote`] with the number that were written.
    pub fn output(&mut self) -> &[u8] {
        if self.write_offset == 0 && self.control.is_empty() {
            self.control = self.next_control();
        }
        let packet: &[u8] = if self.control.is_empty() { self.next_frame() } else { &self.control };
        packet.get(self.write_offset..).unwrap_or_default()
    }

    pub fn wrote(&mut self, bytes: usize) {
        if bytes == 0 {
            return;
        }
        self.write_offset += bytes;
        let is_control = !self.control.is_empty();
        let length = if is_control { self.control.len() } else { self.next_frame().len() };
        if self.write_offset < length {
            return;
        }
        self.write_offset = 0;
        if is_control {
            self.control.clear();
            return;
        }
        self.sent += 1;
        if self.plain {
            self.drop_acked(1);
        }
    }

    fn has_pending_control(&self) -> bool {
        !self.plain && (self.reported_done != Some(self.done) || self.leave_state == LeaveState::Requested)
    }

    fn next_control(&mut self) -> Vec<u8> {
        if !self.has_pending_control() {
            Vec::new()
        } else if self.leave_state == LeaveState::Requested {
            self.leave_state = LeaveState::Sent;
            vec![LEAVE]
        } else {
            self.reported_done = Some(self.done);
            control(DONE, self.done)
        }
    }

    fn next_frame(&self) -> &[u8] {
        // A partly written frame must be completed, or the peer could not parse what follows.
        let may_send = self.resumed && (self.leave_state != LeaveState::Sent || self.write_offset > 0);
        self.unacked.get(self.sent).filter(|_| may_send).map(Vec::as_slice).unwrap_or_default()
    }

    /// Buffers bytes that were read from the connection.
    pub fn arrived(&mut self, bytes: &[u8]) {
        self.input.drain(..self.read);
        self.read = 0;
        self.input.extend_from_slice(bytes);
    }

    /// Decodes the next message. Returns `None` if more bytes are needed.
    ///
    /// # Errors
    /// Fails if the peer violates the protocol. The link can continue on a new connection.
    pub fn arrival(&mut self) -> Result<Option<Arrival>, ProtocolError> {
        loop {
            let input = self.input.get(self.read..).unwrap_or_default();
            let kind = input.first().copied().filter(|_| !self.plain).unwrap_or_default();
            match kind {
                RESUME | DONE => {
                    let Some(count) = input.get(1..9).and_then(|bytes| bytes.try_into().ok()) else { return Ok(None) };
                    self.read += 9;
                    let count = u64::from_be_bytes(count);
                    if kind == RESUME { self.resume(count)? } else { self.acknowledge(count)? }
                }
                LEAVE => {
                    self.read += 1;
                    return Ok(Some(Arrival::Leave));
                }
                _ => {
                    let Some((frame, length)) = Frame::decode(input)? else { return Ok(None) };
                    self.read += length;
                    self.received += 1;
                    return Ok(Some(Arrival::Frame(frame)));
                }
            }
        }
    }

    /// How many frames [`Link::arrival`] has returned.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// How many received frames are not processed yet.
    pub fn unfinished(&self) -> u64 {
        self.received.saturating_sub(self.done)
    }

    /// Acknowledges the first `frames` received frames as processed.
    pub fn finish(&mut self, frames: u64) {
        self.done = frames;
    }

    fn resume(&mut self, received: u64) -> Result<(), ProtocolError> {
        let arrived = self.index(received, self.unacked.len()).filter(|_| !self.resumed);
        self.sent = arrived.ok_or(ProtocolError::Count(received))?;
        self.resumed = true;
        Ok(())
    }

    fn acknowledge(&mut self, done: u64) -> Result<(), ProtocolError> {
        let frames = self.index(done, self.sent).ok_or(ProtocolError::Count(done))?;
        self.drop_acked(frames);
        Ok(())
    }

    /// Returns the index of a frame in `unacked`, or `None` if it is out of range.
    fn index(&self, number: u64, max: usize) -> Option<usize> {
        let index = usize::try_from(number.checked_sub(self.acked)?).ok()?;
        (index <= max).then_some(index)
    }

    fn drop_acked(&mut self, frames: usize) {
        let bytes: usize = self.unacked.drain(..frames).map(|frame| frame.len() + OVERHEAD).sum();
        self.unacked_bytes -= bytes;
        self.sent -= frames;
        self.acked += frames as u64;
    }
}

fn control(kind: u8, count: u64) -> Vec<u8> {
    let mut control = vec![kind];
    control.extend(count.to_be_bytes());
    control
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// An end that records the frames it sends and receives.
    struct End {
        link: Link,
        sent_frames: Vec<Frame>,
        received_frames: Vec<Frame>,
        /// Written, and not read by the other.
        wire: Vec<u8>,
    }

    impl End {
        fn new(link: Link) -> Self {
            Self { link, sent_frames: Vec::new(), received_frames: Vec::new(), wire: Vec::new() }
        }

        fn send(&mut self, length: usize) {
            let payload = vec![u8::try_from(self.sent_frames.len() % 251).unwrap(); length];
            self.sent_frames.push(Frame::Data { stream: attach::STREAM_STDOUT, payload });
            self.link.send(self.sent_frames.last().unwrap());
        }

        fn write(&mut self, mut max: usize) {
            while max > 0 && self.link.has_output() {
                let bytes = self.link.output();
                let length = bytes.len().min(max);
                assert!(length > 0, "there is output");
                self.wire.extend(&bytes[..length]);
                self.link.wrote(length);
                max -= length;
            }
            assert!(max == 0 || self.link.output().is_empty());
        }

        fn read(&mut self, from: &mut Self, max: usize) {
            let length = from.wire.len().min(max);
            self.link.arrived(&from.wire[..length]);
            from.wire.drain(..length);
            while let Some(arrival) = self.link.arrival().unwrap() {
                let Arrival::Frame(frame) = arrival else { panic!("unexpected leave") };
                self.received_frames.push(frame);
            }
        }

        fn flush_to(&mut self, other: &mut Self) {
            self.write(usize::MAX);
            other.read(self, usize::MAX);
            other.link.finish(other.link.received());
        }
    }

    fn connect(ends: &mut [End; 2]) {
        for end in ends {
            end.wire.clear();
            end.link.connect();
        }
    }

    proptest! {
        #[test]
        fn each_frame_arrives_once_wherever_connections_are_cut(
            steps in proptest::collection::vec((0..2_usize, 0..6_u8, 0..60_usize), 0..200),
        ) {
            let mut ends = [End::new(Link::default()), End::new(Link::default())];
            connect(&mut ends);
            for (side, action, amount) in steps {
                let [one, other] = &mut ends;
                let (local, peer) = if side == 0 { (one, other) } else { (other, one) };
                match action {
                    0 | 1 => local.send(amount),
                    2 => local.write(amount),
                    3 => local.read(peer, amount),
                    4 => local.link.finish(local.link.received() - local.link.unfinished() / 2),
                    _ => connect(&mut ends),
                }
            }
            connect(&mut ends);
            let [mut one, mut other] = ends;
            // One round each for handshakes, frames and acknowledgements.
            for _ in 0..3 {
                one.flush_to(&mut other);
                other.flush_to(&mut one);
            }
            prop_assert_eq!(&one.sent_frames, &other.received_frames);
            prop_assert_eq!(&other.sent_frames, &one.received_frames);
            prop_assert!(one.link.is_acknowledged() && other.link.is_acknowledged());
        }
    }

    #[test]
    fn a_full_window_blocks_data_until_it_is_acknowledged() {
        let mut ends = [End::new(Link::default()), End::new(Link::default())];
        connect(&mut ends);
        let [one, other] = &mut ends;
        other.write(usize::MAX);
        one.read(other, usize::MAX);
        while one.link.has_room() {
            one.send(64 << 10);
        }
        assert_eq!(one.sent_frames.len(), WINDOW >> 16);
        one.write(usize::MAX);
        other.read(one, usize::MAX);
        other.write(usize::MAX);
        one.read(other, usize::MAX);
        assert!(!one.link.has_room(), "the data is not acknowledged yet");
        other.link.finish(1);
        other.write(usize::MAX);
        one.read(other, usize::MAX);
        assert!(one.link.has_room());
    }

    #[test]
    fn leaving_completes_the_current_frame_and_sends_no_more() {
        let mut one = End::new(Link::default());
        one.link.connect();
        one.link.arrived(&control(RESUME, 0));
        assert_eq!(one.link.arrival(), Ok(None));
        one.write(18); // resume and done
        one.send(3);
        one.send(3);
        one.write(4);
        one.link.leave();
        one.write(usize::MAX);
        assert_eq!(one.wire[18..], [one.sent_frames[0].encode(), vec![LEAVE]].concat());
    }

    #[test]
    fn impossible_counts_are_refused() {
        for (messages, wrong) in [
            ([control(RESUME, 2), vec![]], 2),
            ([control(DONE, 1), vec![]], 1),
            ([control(RESUME, 0), control(DONE, 1)], 1),
            ([control(RESUME, 1), control(RESUME, 1)], 1),
        ] {
            let mut link = Link::default();
            link.send_data(1, b"a");
            link.connect();
            link.arrived(&messages.concat());
            assert_eq!(link.arrival(), Err(ProtocolError::Count(wrong)), "{messages:?}");
        }
    }

    #[test]
    fn a_plain_link_speaks_the_first_version() {
        let mut link = Link::plain();
        link.send(&Frame::Signal(2));
        link.finish(0);
        assert_eq!(link.output(), Frame::Signal(2).encode());
        link.wrote(5);
        assert!(!link.has_output() && link.is_acknowledged());
        link.arrived(&[RESUME]);
        assert_eq!(link.arrival(), Err(ProtocolError::Frame(InvalidFrame::Type(RESUME))));
    }
}
