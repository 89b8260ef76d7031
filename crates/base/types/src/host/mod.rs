//! Objects of the host API on port 1113.

pub mod attach;
mod config;
mod event;
pub mod exec;
mod job;
pub mod resumable;
mod sink;
mod stats;
mod status;
mod volume;
mod webhook;

pub use config::*;
pub use event::*;
pub use job::*;
pub use sink::*;
pub use stats::*;
pub use status::*;
pub use volume::*;
pub use webhook::*;

#[deprecated(note = "renamed to `resumable`")]
pub mod lasting {
    pub use super::resumable::{ProtocolError as Unsound, REATTACH_TIMEOUT as ABSENCE, *};
}

/// Leaves a field out when it holds nothing.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Go sends `null` for a nil map or slice; it reads as empty.
pub(crate) fn null_as_default<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Default + serde::Deserialize<'de>,
    D: serde::Deserializer<'de>,
{
    Ok(<Option<T> as serde::Deserialize>::deserialize(deserializer)?.unwrap_or_default())
}

/// Returns a process type as hosts write it into syslog's process id, where a dot ends it.
pub fn logged_process_type(process_type: &str) -> String {
    process_type.chars().take(48).map(|c| if c.is_ascii_graphic() && c != '.' { c } else { '_' }).collect()
}

#[cfg(test)]
mod tests;
