//! Event streams: stored events, then live ones, without gaps.

mod feed;
mod stream;

pub use feed::Feed;
pub use stream::{live, resumed};
