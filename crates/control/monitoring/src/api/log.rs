//! Logs of apps, read from the log aggregator.

mod gaps;

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use flynn_core::ApiState;
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_endpoints::Endpoints;
use flynn_http::{Client, ClientError};
use flynn_store::{Error, HasUuid as _, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::App;
use flynn_types::error::ApiError;
use flynn_types::preview;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::StreamReader;

/// Query parameters that are forwarded to the log aggregator.
const PARAMETERS: [&str; 5] = ["follow", "job_id", "lines", "process_type", STREAMS];
const STREAMS: &str = "stream_types";
/// The app's own output, without the platform's messages about its jobs.
const DEFAULT_STREAMS: &str = "stdout,stderr";
/// Longest line in bytes.
const MAX_LINE: usize = 1 << 20;
/// The most lines that are sent in one write.
const BATCH_LINES: usize = 256;
/// An app may be silent for any length of time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/log", Permission::App(Action::Read), "Log of an app as lines or as a stream", log)
        .parameter::<bool>("follow", "Continues with new lines")
        .parameter::<u64>("lines", "The number of past lines")
        .parameter::<String>("job_id", "The id of one job")
        .parameter::<String>("process_type", "One process type; empty for one-off jobs")
        .parameter::<String>("stream_types", "Some of stdout, stderr, init and flynn, separated by commas")
}

/// An item of the event stream.
#[derive(Serialize)]
struct Chunk {
    event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Box<RawValue>>,
}

/// The seed of previews is a protected app, and the output of its masking command may quote real data.
pub(super) async fn check_seed_access(api: &ApiState, caller: &Caller, app: &App) -> Result<()> {
    if app.meta.contains_key(preview::PARENT) {
        let sql = &mut *api.sql().await?;
        let owned = flynn_store::access::get(sql, app.uuid()?).await?;
        if owned.is_protected {
            caller.require_on(sql, Action::Reveal, &owned).await?;
        }
    }
    Ok(())
}

async fn log(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Query(parameters): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
) -> Result<Response> {
    check_seed_access(&api, &caller, &app).await?;
    if parameters.get("lines").is_some_and(|lines| !lines.is_empty() && lines.parse::<u64>().is_err()) {
        return Err(invalid("lines", "must be a number of lines"));
    }
    let mut forwarded = parameters;
    forwarded.retain(|name, value| PARAMETERS.contains(&name.as_str()) && (name != STREAMS || !value.is_empty()));
    forwarded.entry(STREAMS.to_owned()).or_insert_with(|| DEFAULT_STREAMS.to_owned());
    if forwarded.get("follow").is_some_and(|follow| follow == "true") {
        forwarded.insert("ranges".to_owned(), "true".to_owned());
    }
    let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(forwarded).finish();
    let client = Client::new(&api.config.log_aggregator).with_stall_limit(IDLE_TIMEOUT);
    let opened = client.open(&format!("/log/{}?{query}", app.id), &HeaderMap::new()).await;
    let download = opened.map_err(|err| unavailable(&err))?;

    let bytes = download.bytes.map_err(std::io::Error::other);
    let lines = FramedRead::new(StreamReader::new(bytes), LinesCodec::new_with_max_length(MAX_LINE));
    let lines = gaps::fill(api, app.id, lines.map_err(|err| err.to_string()));
    if flynn_http::wants_events(&headers) {
        return Ok(flynn_http::sse(chunks(lines)));
    }

    let batches = lines.try_ready_chunks(BATCH_LINES).map_err(|err| err.1);
    let lines = Body::from_stream(batches.map_ok(|lines| lines.join("\n") + "\n"));
    Ok(([(header::CONTENT_TYPE, "text/plain")], lines).into_response())
}

fn unavailable(error: &ClientError) -> Error {
    let message = format!("logs cannot be read: {error}");
    if error.is_retryable() { ApiError::unavailable(message).into() } else { ApiError::internal(message).into() }
}

fn chunks(
    lines: impl Stream<Item = Result<String, String>> + Send,
) -> impl Stream<Item = Result<Chunk, String>> + Send {
    let messages = lines.filter_map(|line| async {
        match line {
            Ok(line) => RawValue::from_string(line).ok().map(|data| Ok(Chunk { event: "message", data: Some(data) })),
            Err(err) => Some(Err(err)),
        }
    });
    messages.chain(futures_util::stream::iter([Ok(Chunk { event: "eof", data: None })]))
}
