//! Server-sent events.

/// One event with what a client needs to resume after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item<T> {
    /// Sent again by clients as `Last-Event-ID`. Without line breaks.
    pub id: Option<String>,
    pub data: T,
}
