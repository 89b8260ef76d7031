//! The HTTP server of all our services: [`serve`], the extractor [`Json`], the error response [`Failure`], event
//! streams with [`sse`], and files with [`SendFile`].
//!
//! **Invariant:** a keep-alive of an event stream is exactly `:` and a line feed; existing clients take an empty line
//! for the end of an item. **Invariant:** every wait for a client has a timeout.

#![forbid(unsafe_code)]

mod credentials;
mod events;
mod extract;
mod failure;
mod fallback;
mod join;
mod send_file;
mod server;
mod shared_address;
mod shared_body;
mod stall;
mod status;

pub use credentials::Authorization;
pub use events::{sse, sse_every, sse_items, wants_events};
pub use extract::{Json, MAX_BODY};
pub use failure::Failure;
pub use fallback::{not_found, with_text_fallbacks};
pub use flynn_types::sse::Item;
pub use join::join;
pub use send_file::{FilePart, Piece, SendFile};
pub use server::{ServerOptions, serve};
pub use shared_address::{DOUBTFUL_ADDRESSES_META, SHARED_ADDRESS_HEADER};
pub use status::status;
