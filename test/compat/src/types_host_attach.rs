//! Released items of `flynn_types::host`.

use crate::has_type;
use flynn_types::host::attach::{
    ALREADY_ATTACHED, FLAG_INIT_LOG, FLAG_LOGS, FLAG_STDERR, FLAG_STDIN, FLAG_STDOUT, FLAG_STREAM, Frame, InvalidFrame,
    MAX_PAYLOAD, NOT_RUNNING, PROTOCOL, STDIN_CLOSED, STREAM_INIT_LOG, STREAM_STDERR, STREAM_STDIN, STREAM_STDOUT,
};
use flynn_types::host::lasting::{ABSENCE, Arrival, JOB_HEADER, Link, OFFER, Unsound, WINDOW};
use std::fmt::{Debug, Display};
use std::time::Duration;

const _: &str = PROTOCOL;

const _: u8 = FLAG_STDOUT;

const _: u8 = FLAG_STDERR;

const _: u8 = FLAG_STDIN;

const _: u8 = FLAG_LOGS;

const _: u8 = FLAG_STREAM;

const _: u8 = FLAG_INIT_LOG;

const _: u8 = STREAM_STDIN;

const _: u8 = STREAM_STDOUT;

const _: u8 = STREAM_STDERR;

const _: u8 = STREAM_INIT_LOG;

const _: &str = ALREADY_ATTACHED;

const _: &str = NOT_RUNNING;

const _: &str = STDIN_CLOSED;

const _: usize = MAX_PAYLOAD;

fn frame_variants(this: Frame) {
    match this {
        Frame::Error(first) => has_type::<String>(first),
        Frame::Data { stream, payload } => has_type::<(u8, Vec<u8>)>((stream, payload)),
        Frame::Signal(first) => has_type::<u32>(first),
        Frame::Exit(first) => has_type::<i32>(first),
        Frame::Resize { height, width } => has_type::<(u16, u16)>((height, width)),
        Frame::Success | Frame::Waiting => {}
    }
}
fn frame_encode(this: &Frame) -> Vec<u8> {
    Frame::encode(this)
}
fn frame_decode(input: &[u8]) -> Result<Option<(Frame, usize)>, InvalidFrame> {
    Frame::decode(input)
}
implements!(Frame: Send + Sync + Clone + Debug + PartialEq + Eq);

fn invalid_frame_variants(this: InvalidFrame) {
    match this {
        InvalidFrame::Type(first) => has_type::<u8>(first),
        InvalidFrame::TooLong(first) => has_type::<usize>(first),
    }
}
implements!(Unsound: From<InvalidFrame>);
implements!(InvalidFrame: Send + Sync + Clone + Debug + PartialEq + Eq + std::error::Error + Display);

const _: &str = flynn_types::host::lasting::PROTOCOL;

const _: &str = OFFER;

const _: &str = JOB_HEADER;

const _: usize = WINDOW;

const _: Duration = ABSENCE;

fn unsound_variants(this: Unsound) {
    match this {
        Unsound::Frame(first) => has_type::<InvalidFrame>(first),
        Unsound::Count(first) => has_type::<u64>(first),
        Unsound::Overrun => {}
    }
}
implements!(Unsound: Send + Sync + Clone + Debug + PartialEq + Eq + std::error::Error + Display + From<InvalidFrame>);

fn arrival_variants(this: Arrival) {
    match this {
        Arrival::Frame(first) => has_type::<Frame>(first),
        Arrival::Leave => {}
    }
}
implements!(Arrival: Send + Sync + Clone + Debug + PartialEq + Eq);

fn link_plain() -> Link {
    Link::plain()
}
fn link_connect(this: &mut Link) {
    Link::connect(this)
}
fn link_is_met(this: &Link) -> bool {
    Link::is_met(this)
}
fn link_has_room(this: &Link) -> bool {
    Link::has_room(this)
}
fn link_is_settled(this: &Link) -> bool {
    Link::is_settled(this)
}
fn link_send(this: &mut Link, frame: &Frame) {
    Link::send(this, frame)
}
fn link_send_data(this: &mut Link, stream: u8, payload: &[u8]) {
    Link::send_data(this, stream, payload)
}
fn link_leave(this: &mut Link) {
    Link::leave(this)
}
fn link_has_output(this: &Link) -> bool {
    Link::has_output(this)
}
fn link_output(this: &mut Link) {
    let _: &[u8] = Link::output(this);
}
fn link_wrote(this: &mut Link, bytes: usize) {
    Link::wrote(this, bytes)
}
fn link_arrived(this: &mut Link, bytes: &[u8]) {
    Link::arrived(this, bytes)
}
fn link_arrival(this: &mut Link) -> Result<Option<Arrival>, Unsound> {
    Link::arrival(this)
}
fn link_received(this: &Link) -> u64 {
    Link::received(this)
}
fn link_unfinished(this: &Link) -> u64 {
    Link::unfinished(this)
}
fn link_finish(this: &mut Link, frames: u64) {
    Link::finish(this, frames)
}
implements!(Link: Send + Sync + Debug + Default);
