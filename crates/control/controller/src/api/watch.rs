//! Watch streams: the existing objects, an empty one that marks the end of the list, then changes.

use std::collections::VecDeque;
use std::pin::Pin;

use axum::response::Response;
use chrono::{DateTime, Utc};
use flynn_core::{ApiState, events};
use flynn_store::event::{Filter, StoredEvent};
use flynn_store::{Error, Result};
use futures_util::{Stream, StreamExt as _};
use serde::Serialize;

/// A kind of object that clients can watch.
pub(super) trait Watchable: Send + 'static {
    /// Its default ends the initial list.
    type Object: Serialize + Default + Send + 'static;

    /// Selects the events that report changes.
    fn filter() -> Filter;

    fn initial(api: &ApiState, since: DateTime<Utc>) -> impl Future<Output = Result<VecDeque<Self::Object>>> + Send;

    /// Returns the object that an event changed, or `None` if there is nothing to send.
    fn changed(api: &ApiState, event: &StoredEvent) -> impl Future<Output = Result<Option<Self::Object>>> + Send;
}

type Changes = Pin<Box<dyn Stream<Item = Result<std::sync::Arc<StoredEvent>, String>> + Send>>;

enum State<T> {
    Start { since: Option<String> },
    Initial { objects: VecDeque<T>, changes: Changes },
    Live { changes: Changes },
}

/// Returns the stream. An invalid `since` is reported inside it, as clients expect.
pub(super) fn stream<F: Watchable>(api: ApiState, since: Option<String>) -> Response {
    let start = (api, State::<F::Object>::Start { since });
    flynn_http::sse(futures_util::stream::unfold(Some(start), |state| async move {
        let (api, state) = state?;
        match next::<F>(&api, state).await {
            Ok((object, state)) => Some((Ok(object), Some((api, state)))),
            Err(reason) => Some((Err(reason), None)),
        }
    }))
}

async fn next<F: Watchable>(api: &ApiState, state: State<F::Object>) -> Result<(F::Object, State<F::Object>), String> {
    let (mut objects, changes) = match state {
        State::Start { since } => {
            let since =
                timestamp(since.as_deref()).map_err(|_| "since must be a valid RFC3339 timestamp".to_owned())?;
            // Subscribes before reading the list, so that no change is lost. Duplicates are harmless.
            let changes = events::live(&api.pool, &api.feed, F::filter()).await.map_err(error_message)?;
            let changes: Changes = Box::pin(changes);
            (F::initial(api, since).await.map_err(error_message)?, changes)
        }
        State::Initial { objects, changes } => (objects, changes),
        State::Live { mut changes } => loop {
            let Some(event) = changes.next().await else { return Err("controller: shutting down".into()) };
            if let Some(object) = F::changed(api, &*event?).await.map_err(error_message)? {
                return Ok((object, State::Live { changes }));
            }
        },
    };
    match objects.pop_front() {
        Some(object) => Ok((object, State::Initial { objects, changes })),
        None => Ok((F::Object::default(), State::Live { changes })),
    }
}

fn error_message(error: Error) -> String {
    error.into_api_error().map_or_else(|| "not found".to_owned(), |error| error.message)
}

/// RFC 3339, with up to nanoseconds.
pub(super) fn timestamp(text: Option<&str>) -> Result<DateTime<Utc>, chrono::ParseError> {
    DateTime::parse_from_rfc3339(text.unwrap_or_default()).map(|time| time.with_timezone(&Utc))
}
