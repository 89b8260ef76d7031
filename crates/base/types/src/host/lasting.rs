//! `flynn-attach/1`: the frames of [`attach`](super::attach) over connections that may break at any byte. Pure.
//!
//! Both ends count the frames that they send, and keep each until the other is done with it. On every connection both say
//! first how many frames they have got, and go on behind those. So each frame arrives once and in its turn.
//!
//! | type byte | then | |
//! |---|---|---|
//! | 2 to 6 | as in `flynn-attach/0` | a frame, which counts |
//! | 7 | `u64` | *resume*, first on each connection: this many frames have arrived here |
//! | 8 | `u64` | *done*: with this many of them nothing is left to do |
//! | 9 | | *leave*, of the client: it needs nothing more |
//!
//! Both ends read whatever comes at once, so that a signal passes input which nobody reads. What slows a job down, or its
//! client, is the [`WINDOW`]: nobody sends more data than that with which the other is not done.
//!
//! The job's end of it is held by its monitor, which outlives the daemon. All between only pass bytes on.

use std::collections::VecDeque;
use std::time::Duration;

use super::attach::{self, Frame, InvalidFrame};

/// Value of the `Upgrade` header.
pub const PROTOCOL: &str = "flynn-attach/1";
/// Value of the `Upgrade` header of those who can do with `flynn-attach/0`, too. The answer names what is spoken.
pub const OFFER: &str = "flynn-attach/1, flynn-attach/0";
/// Header of the controller's answer: the job to come back to.
pub const JOB_HEADER: &str = "flynn-job";

/// Bytes of frames that are sent before the other end is done with earlier ones. Over a line with a round trip of 50 ms
/// that makes 80 MB/s.
pub const WINDOW: usize = 4 << 20;
/// What keeping a frame costs besides its bytes.
const OVERHEAD: usize = 64;

/// How long the client of an app's one-off job may be away before the job goes on without it, or is stopped.
pub const ABSENCE: Duration = Duration::from_secs(300);

const RESUME: u8 = 7;
const DONE: u8 = 8;
const LEAVE: u8 = 9;

/// Why a connection is of no use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsound {
    #[error(transparent)]
    Frame(#[from] InvalidFrame),
    #[error("the other end speaks of {0} frames, which it cannot have")]
    Count(u64),
    #[error("the other end sends more than there is room for")]
    Overrun,
}

/// What has come from the other end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Arrival {
    Frame(Frame),
    /// The client needs nothing more.
    Leave,
}

/// One end of an attachment: what it says, over however many connections, and what it has heard.
#[derive(Debug, Default)]
pub struct Link {
    /// This is `flynn-attach/0`: one connection, and nothing but frames.
    plain: bool,
    /// Frames with which the other end is not done, as they travel.
    kept: VecDeque<Vec<u8>>,
    kept_bytes: usize,
    /// How many there were before those.
    settled: u64,
    /// How many of `kept` went into this connection, or had arrived by an earlier one.
    sent: usize,
    /// What is said between two frames, on its way.
    note: Vec<u8>,
    /// How many bytes of the note, or else of the next frame, went into this connection.
    begun: usize,
    /// The other end has said on this connection what it has got.
    met: bool,
    /// Bytes that have arrived; those before `read` are understood.
    input: Vec<u8>,
    read: usize,
    received: u64,
    done: u64,
    /// What was last said of `done` on this connection.
    told: Option<u64>,
    parting: Parting,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Parting {
    #[default]
    No,
    Wanted,
    Said,
}

impl Link {
    /// For an end that speaks `flynn-attach/0`. There is one connection, which is there already.
    pub fn plain() -> Self {
        Self { plain: true, met: true, ..Self::default() }
    }

    /// There is a new connection, the first or another. What was on its way in the last one is sent again, as far as it
    /// has not arrived.
    pub fn connect(&mut self) {
        self.note = note(RESUME, self.received);
        (self.begun, self.sent, self.met, self.told) = (0, 0, false, None);
        (self.input, self.read) = (Vec::new(), 0);
    }

    /// Whether the other end has spoken on this connection.
    pub fn is_met(&self) -> bool {
        self.met
    }

    /// Whether more data may be sent. Signals and the like may be at any time.
    pub fn has_room(&self) -> bool {
        self.kept_bytes < WINDOW
    }

    /// Whether the other end is done with all that was sent.
    pub fn is_settled(&self) -> bool {
        self.kept.is_empty()
    }

    pub fn send(&mut self, frame: &Frame) {
        self.keep(frame.encode());
    }

    /// Sends a data frame. An empty one ends the stream.
    pub fn send_data(&mut self, stream: u8, payload: &[u8]) {
        self.keep(attach::encode_data(stream, payload));
    }

    fn keep(&mut self, frame: Vec<u8>) {
        self.kept_bytes += frame.len() + OVERHEAD;
        self.kept.push_back(frame);
    }

    /// Says that nothing more is needed. After that nothing else is said.
    pub fn leave(&mut self) {
        if self.parting == Parting::No {
            self.parting = if self.plain { Parting::Said } else { Parting::Wanted };
        }
    }

    /// Whether there is something for the connection.
    pub fn has_output(&self) -> bool {
        !self.note.is_empty() || self.begun > 0 || self.owes_note() || !self.next_frame().is_empty()
    }

    /// What comes next in the connection; empty when there is nothing. [`Link::wrote`] tells how much of it went.
    pub fn output(&mut self) -> &[u8] {
        if self.begun == 0 && self.note.is_empty() {
            self.note = self.next_note();
        }
        let packet: &[u8] = if self.note.is_empty() { self.next_frame() } else { &self.note };
        packet.get(self.begun..).unwrap_or_default()
    }

    pub fn wrote(&mut self, bytes: usize) {
        if bytes == 0 {
            return;
        }
        self.begun += bytes;
        let is_note = !self.note.is_empty();
        let length = if is_note { self.note.len() } else { self.next_frame().len() };
        if self.begun < length {
            return;
        }
        self.begun = 0;
        if is_note {
            self.note.clear();
            return;
        }
        self.sent += 1;
        if self.plain {
            self.drop_kept(1);
        }
    }

    fn owes_note(&self) -> bool {
        !self.plain && (self.told != Some(self.done) || self.parting == Parting::Wanted)
    }

    fn next_note(&mut self) -> Vec<u8> {
        if !self.owes_note() {
            Vec::new()
        } else if self.parting == Parting::Wanted {
            self.parting = Parting::Said;
            vec![LEAVE]
        } else {
            self.told = Some(self.done);
            note(DONE, self.done)
        }
    }

    fn next_frame(&self) -> &[u8] {
        // One that has begun is ended: the other end could not tell what follows.
        let goes = self.met && (self.parting != Parting::Said || self.begun > 0);
        self.kept.get(self.sent).filter(|_| goes).map(Vec::as_slice).unwrap_or_default()
    }

    /// Takes in what the connection gave.
    pub fn arrived(&mut self, bytes: &[u8]) {
        self.input.drain(..self.read);
        self.read = 0;
        self.input.extend_from_slice(bytes);
    }

    /// The next of what has arrived; `None` when more is needed.
    ///
    /// # Errors
    /// The connection is of no use any more; another one may be.
    pub fn arrival(&mut self) -> Result<Option<Arrival>, Unsound> {
        loop {
            let input = self.input.get(self.read..).unwrap_or_default();
            let kind = input.first().copied().filter(|_| !self.plain).unwrap_or_default();
            match kind {
                RESUME | DONE => {
                    let Some(count) = input.get(1..9).and_then(|bytes| bytes.try_into().ok()) else { return Ok(None) };
                    self.read += 9;
                    let count = u64::from_be_bytes(count);
                    if kind == RESUME { self.resume(count)? } else { self.settle(count)? }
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

    /// How many frames [`Link::arrival`] has given.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// How many frames were received with which there is still something to do.
    pub fn unfinished(&self) -> u64 {
        self.received.saturating_sub(self.done)
    }

    /// Nothing is left to do with the first so many frames of those that were received.
    pub fn finish(&mut self, frames: u64) {
        self.done = frames;
    }

    fn resume(&mut self, received: u64) -> Result<(), Unsound> {
        let arrived = self.place(received, self.kept.len()).filter(|_| !self.met);
        self.sent = arrived.ok_or(Unsound::Count(received))?;
        self.met = true;
        Ok(())
    }

    fn settle(&mut self, done: u64) -> Result<(), Unsound> {
        let frames = self.place(done, self.sent).ok_or(Unsound::Count(done))?;
        self.drop_kept(frames);
        Ok(())
    }

    /// Where a frame is in `kept`, if it can be meant.
    fn place(&self, number: u64, most: usize) -> Option<usize> {
        let place = usize::try_from(number.checked_sub(self.settled)?).ok()?;
        (place <= most).then_some(place)
    }

    fn drop_kept(&mut self, frames: usize) {
        let bytes: usize = self.kept.drain(..frames).map(|frame| frame.len() + OVERHEAD).sum();
        self.kept_bytes -= bytes;
        self.sent -= frames;
        self.settled += frames as u64;
    }
}

fn note(kind: u8, count: u64) -> Vec<u8> {
    let mut note = vec![kind];
    note.extend(count.to_be_bytes());
    note
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// An end with all that it has said and heard.
    struct End {
        link: Link,
        said: Vec<Frame>,
        heard: Vec<Frame>,
        /// Written, and not read by the other.
        wire: Vec<u8>,
    }

    impl End {
        fn new(link: Link) -> Self {
            Self { link, said: Vec::new(), heard: Vec::new(), wire: Vec::new() }
        }

        fn say(&mut self, length: usize) {
            let payload = vec![u8::try_from(self.said.len() % 251).unwrap(); length];
            self.said.push(Frame::Data { stream: attach::STREAM_STDOUT, payload });
            self.link.send(self.said.last().unwrap());
        }

        fn write(&mut self, mut most: usize) {
            while most > 0 && self.link.has_output() {
                let bytes = self.link.output();
                let length = bytes.len().min(most);
                assert!(length > 0, "there is output");
                self.wire.extend(&bytes[..length]);
                self.link.wrote(length);
                most -= length;
            }
            assert!(most == 0 || self.link.output().is_empty());
        }

        fn read(&mut self, from: &mut Self, most: usize) {
            let length = from.wire.len().min(most);
            self.link.arrived(&from.wire[..length]);
            from.wire.drain(..length);
            while let Some(arrival) = self.link.arrival().unwrap() {
                let Arrival::Frame(frame) = arrival else { panic!("nobody leaves") };
                self.heard.push(frame);
            }
        }

        fn say_all_to(&mut self, other: &mut Self) {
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
            for (who, what, amount) in steps {
                let [one, other] = &mut ends;
                let (me, you) = if who == 0 { (one, other) } else { (other, one) };
                match what {
                    0 | 1 => me.say(amount),
                    2 => me.write(amount),
                    3 => me.read(you, amount),
                    4 => me.link.finish(me.link.received() - me.link.unfinished() / 2),
                    _ => connect(&mut ends),
                }
            }
            connect(&mut ends);
            let [mut one, mut other] = ends;
            // Greetings, frames, and what is said of them.
            for _ in 0..3 {
                one.say_all_to(&mut other);
                other.say_all_to(&mut one);
            }
            prop_assert_eq!(&one.said, &other.heard);
            prop_assert_eq!(&other.said, &one.heard);
            prop_assert!(one.link.is_settled() && other.link.is_settled());
        }
    }

    #[test]
    fn data_stops_at_the_window_until_the_other_end_is_done_with_it() {
        let mut ends = [End::new(Link::default()), End::new(Link::default())];
        connect(&mut ends);
        let [one, other] = &mut ends;
        other.write(usize::MAX);
        one.read(other, usize::MAX);
        while one.link.has_room() {
            one.say(64 << 10);
        }
        assert_eq!(one.said.len(), WINDOW >> 16);
        one.write(usize::MAX);
        other.read(one, usize::MAX);
        other.write(usize::MAX);
        one.read(other, usize::MAX);
        assert!(!one.link.has_room(), "it has arrived, but nobody has read it");
        other.link.finish(1);
        other.write(usize::MAX);
        one.read(other, usize::MAX);
        assert!(one.link.has_room());
    }

    #[test]
    fn who_leaves_ends_the_frame_under_way_and_says_nothing_else() {
        let mut one = End::new(Link::default());
        one.link.connect();
        one.link.arrived(&note(RESUME, 0));
        assert_eq!(one.link.arrival(), Ok(None));
        one.write(18); // resume and done
        one.say(3);
        one.say(3);
        one.write(4);
        one.link.leave();
        one.write(usize::MAX);
        assert_eq!(one.wire[18..], [one.said[0].encode(), vec![LEAVE]].concat());
    }

    #[test]
    fn counts_that_cannot_be_are_refused() {
        for (notes, wrong) in [
            ([note(RESUME, 2), vec![]], 2),
            ([note(DONE, 1), vec![]], 1),
            ([note(RESUME, 0), note(DONE, 1)], 1),
            ([note(RESUME, 1), note(RESUME, 1)], 1),
        ] {
            let mut link = Link::default();
            link.send_data(1, b"a");
            link.connect();
            link.arrived(&notes.concat());
            assert_eq!(link.arrival(), Err(Unsound::Count(wrong)), "{notes:?}");
        }
    }

    #[test]
    fn a_plain_link_speaks_the_first_version() {
        let mut link = Link::plain();
        link.send(&Frame::Signal(2));
        link.finish(0);
        assert_eq!(link.output(), Frame::Signal(2).encode());
        link.wrote(5);
        assert!(!link.has_output() && link.is_settled());
        link.arrived(&[RESUME]);
        assert_eq!(link.arrival(), Err(Unsound::Frame(InvalidFrame::Type(RESUME))));
    }
}
