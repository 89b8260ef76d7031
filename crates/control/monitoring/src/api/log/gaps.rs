//! Replaces the aggregator's notices of missed lines with those lines, from the files of the hosts.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;

use flynn_core::{ApiState, hosts};
use flynn_types::log_search::{LogLine, LogPage, LogRange};
use flynn_types::time::GoTime;
use futures_util::{Stream, StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Searches may be ahead in the host's queue.
const HOST_TIMEOUT: Duration = Duration::from_secs(15);

/// The aggregator's notice, less the lines that were sent since.
#[derive(Deserialize)]
struct Gap {
    missing: usize,
    timestamp: GoTime,
    /// By host.
    ranges: BTreeMap<String, LogRange>,
}

/// A line as the aggregator would have sent it.
#[derive(Serialize)]
struct Message<'a> {
    host_id: &'a str,
    job_id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    msg: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    process_type: &'a str,
    source: &'a str,
    stream: &'a str,
    timestamp: GoTime,
}

/// Holds one page at a time. While a gap is being filled, the aggregator notes the next one.
pub(super) fn fill(
    api: ApiState,
    app_id: String,
    lines: impl Stream<Item = Result<String, String>> + Send,
) -> impl Stream<Item = Result<String, String>> + Send {
    lines.flat_map(move |line| {
        let Some(gap) = line.as_deref().ok().and_then(Gap::parse) else {
            return stream::once(ready(line)).left_stream();
        };
        let pages = stream::unfold((gap, api.clone(), app_id.clone()), |(mut gap, api, app_id)| async move {
            Some((gap.next_lines(&api, &app_id).await?, (gap, api, app_id)))
        });
        pages.flat_map(stream::iter).map(Ok).boxed().right_stream()
    })
}

impl Gap {
    /// The lines of jobs begin with their host, and need no parsing.
    fn parse(line: &str) -> Option<Self> {
        if line.starts_with(r#"{"host_id""#) { None } else { serde_json::from_str(line).ok() }
    }

    /// Returns the next page of the host that is furthest behind. The last line counts the lines that no host has sent.
    async fn next_lines(&mut self, api: &ApiState, app_id: &str) -> Option<Vec<String>> {
        let Some((host, _)) = self.ranges.iter().min_by_key(|(_, range)| &range.first) else {
            return self.take_notice().map(|notice| vec![notice]);
        };
        let (host, range) = self.ranges.remove_entry(&host.clone())?;

        let page = read_page(api, &host, app_id, &range).await.unwrap_or_default();
        if !page.next_cursor.is_empty() {
            self.ranges.insert(host, LogRange { first: page.next_cursor, ..range });
        }
        self.missing = self.missing.saturating_sub(page.lines.len());
        Some(page.lines.iter().map(to_json).collect())
    }

    fn take_notice(&mut self) -> Option<String> {
        let missing = Some(std::mem::take(&mut self.missing)).filter(|lines| *lines > 0)?;
        let notice = json!({
            "msg": format!("flynn: {missing} lines are missing up to here: the app logged faster than they were read"),
            "source": "flynn",
            "stream": "stderr",
            "timestamp": self.timestamp,
            "missing": missing,
        });
        Some(notice.to_string())
    }
}

/// Returns `None` if the host is down, or too old for the request.
async fn read_page(api: &ApiState, host: &str, app_id: &str, range: &LogRange) -> Option<LogPage> {
    let host = hosts::find(api, host).await.ok()?;
    tokio::time::timeout(HOST_TIMEOUT, host.client.log_range(app_id, range)).await.ok()?.ok()
}

fn to_json(line: &LogLine) -> String {
    let LogLine { host_id, job_id, msg, process_type, stream, .. } = line;
    let message = Message { host_id, job_id, msg, process_type, source: "app", stream, timestamp: line.timestamp };
    serde_json::to_string(&message).unwrap_or_default()
}
