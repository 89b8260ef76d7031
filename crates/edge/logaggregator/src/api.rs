//! The HTTP API.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::ops::Bound;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Query as Parameters, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use bytes::Bytes;
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Identities, Right, Rule};
use flynn_types::host::SinkCursor;
use flynn_types::status::Status;
use futures_util::{Stream, StreamExt as _};
use http::{Method, header};
use tokio_util::sync::CancellationToken;

use crate::frames;
use crate::message::{Message, write_missing};
use crate::query::Query;
use crate::reader::Reader;
use crate::store::{ReadPosition, Store};

/// The Go implementation's snapshots have another format, and this media type without `.frames`.
const SNAPSHOT_MEDIA_TYPE: &str = "application/vnd.flynn.logaggregator-snapshot.frames";

#[derive(Clone)]
struct Shared {
    store: Arc<Store>,
    version: String,
    shutdown: CancellationToken,
}

fn endpoints() -> Endpoints<Shared> {
    Endpoints::default()
        .route(Method::GET, "/.well-known/status", Allow::Anyone, status)
        .route(Method::GET, "/log/{channel}", Allow::HostsAnd(Right::ReadLogs), log)
        .route(Method::DELETE, "/log/{channel}", Allow::HostsAnd(Right::DeleteLogs), delete_log)
        .route(Method::POST, "/lines", Allow::HostsAnd(Right::WriteLogs), add_lines)
        .route(Method::GET, "/cursors", Allow::Hosts, cursors)
        .route(Method::GET, "/snapshot", Allow::HostsAnd(Right::CopyLogs), snapshot)
}

pub(crate) fn router(
    store: Arc<Store>,
    version: String,
    shutdown: CancellationToken,
    identities: Identities,
) -> Router {
    endpoints().into_router(Shared { store, version, shutdown }, identities)
}

/// Returns the access rules of the HTTP API.
pub fn rules() -> Vec<Rule> {
    endpoints().into_rules()
}

async fn add_lines(State(shared): State<Shared>, flynn_http::Json(lines): flynn_http::Json<Vec<flynn_app_log::Line>>) {
    shared.store.insert(lines.iter().filter_map(|line| Message::of_platform(line).ok()).collect());
}

async fn log(
    State(shared): State<Shared>,
    Path(channel): Path<String>,
    Parameters(parameters): Parameters<BTreeMap<String, String>>,
) -> Result<Response, Failure> {
    let query = Query::parse(&parameters)?;
    let reader = Reader::new(&shared.store, channel, &query);
    let wants_ranges = parameters.contains_key("ranges");

    let batches = futures_util::stream::unfold(reader, |mut reader| async { Some((reader.next().await?, reader)) });
    let lines = batches.map(move |batch| {
        let mut lines = Vec::new();
        if let Some(missing) = batch.missing {
            write_missing(&missing, wants_ranges.then(|| query.filter.ranges(&missing)), &mut lines);
        }
        batch.messages.iter().for_each(|message| message.write_json(&mut lines));
        Ok::<_, Infallible>(Bytes::from(lines))
    });
    let lines = lines.take_until(shared.shutdown.cancelled_owned());
    Ok(([(header::CONTENT_TYPE, "application/json")], Body::from_stream(lines)).into_response())
}

/// Closes the channel of a deleted app. The Go implementation lacks this route.
async fn delete_log(State(shared): State<Shared>, Path(channel): Path<String>) {
    shared.store.close(&channel);
}

async fn cursors(State(shared): State<Shared>) -> Json<BTreeMap<String, SinkCursor>> {
    Json(shared.store.cursors())
}

async fn snapshot(State(shared): State<Shared>) -> Response {
    ([(header::CONTENT_TYPE, SNAPSHOT_MEDIA_TYPE)], Body::from_stream(all_messages(shared.store))).into_response()
}

/// Streams all messages that have arrived so far. A later message would advance its host's cursor past messages in
/// channels that were already sent, and the host would never resend those.
fn all_messages(store: Arc<Store>) -> impl Stream<Item = Result<Bytes, Infallible>> + Send {
    let (channels, before) = store.channels();
    let positions =
        channels.into_iter().map(move |name| (name, ReadPosition::Buffered { after: Bound::Unbounded, before }));
    let remaining: VecDeque<_> = positions.collect();
    futures_util::stream::unfold((store, remaining), |(store, mut remaining)| async {
        loop {
            let (name, position) = remaining.pop_front()?;
            let (batch, next_position) = store.read(&name, position, |_| true);
            if matches!(next_position, ReadPosition::Buffered { .. }) {
                remaining.push_front((name, next_position));
            }
            if !batch.is_empty() {
                let mut out = Vec::new();
                batch.iter().for_each(|message| frames::write(message.raw(), &mut out));
                return Some((Ok(Bytes::from(out)), (store, remaining)));
            }
        }
    })
}

async fn status(State(shared): State<Shared>) -> Response {
    flynn_http::status(&Status::healthy(&shared.version))
}
