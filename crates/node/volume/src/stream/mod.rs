//! File trees: copied, and sent as streams between nodes.
//!
//! A stream is [`MAGIC`], a header, then for each file, directories first, an entry and its data; at the end a SHA-256 of
//! everything before. It preserves owners, modes, times, extended attributes (ACLs, capabilities), links of both kinds,
//! devices, holes. An incremental stream holds only the changes, and only the changed blocks of files.

pub(crate) mod capture;
mod codec;
pub(crate) mod copy;
mod open_files;
pub(crate) mod receive;
mod scan;
pub(crate) mod send;
pub(crate) mod set_aside;
pub(crate) mod tar;
mod write;

pub(crate) use codec::Header;
pub(crate) use scan::used_bytes;
