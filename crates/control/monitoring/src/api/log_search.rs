//! Searches the logs on all hosts.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::{ApiState, audit, hosts};
use flynn_endpoints::{Endpoints, QueryInput};
use flynn_store::{Result, invalid};
use flynn_types::access::Action;
use flynn_types::log_search::{LogPage, LogQuery};

/// A host ends a page after three seconds, but other searches may be ahead.
const HOST_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_PATTERN_BYTES: usize = 1000;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/log/search", Permission::App(Action::Read), "Search the log of an app, newest first", search)
        .query::<LogQuery>()
}

async fn search(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    QueryInput(query): QueryInput<LogQuery>,
) -> Result<Json<LogPage>> {
    super::log::check_seed_access(&api, &caller, &app).await?;
    if query.grep.len() > MAX_PATTERN_BYTES {
        return Err(invalid("grep", format!("must have at most {MAX_PATTERN_BYTES} bytes")));
    }
    let (id, query) = (&app.id, &query);
    let asked = hosts::ask_all(&api, HOST_TIMEOUT, |host| async move { host.search_log(id, query).await }).await?;

    // Log lines are only text, so there is no need to parse them again in search of variables.
    audit::mark_harmless();
    Ok(Json(LogPage { missing_hosts: asked.missing, ..merge(asked.answers, query.page_size()) }))
}

fn merge(pages: Vec<LogPage>, count: usize) -> LogPage {
    // The host that has searched the least may still have lines that are newer than the oldest ones of the others.
    let mut next_cursor = pages.iter().map(|page| page.next_cursor.clone()).max().unwrap_or_default();
    let mut lines: Vec<_> =
        pages.into_iter().flat_map(|page| page.lines).filter(|line| line.cursor >= next_cursor).collect();
    lines.sort_by(|one, other| other.cursor.cmp(&one.cursor));

    if lines.len() > count {
        lines.truncate(count);
        next_cursor.clone_from(&lines[count - 1].cursor);
    }
    LogPage { lines, next_cursor, missing_hosts: Vec::new() }
}

#[cfg(test)]
mod tests {
    use flynn_types::log_search::LogLine;

    use super::*;

    fn page(cursors: &str, next: &str) -> LogPage {
        let lines = cursors.chars().map(|cursor| LogLine { cursor: cursor.into(), ..LogLine::default() }).collect();
        LogPage { lines, next_cursor: next.into(), ..LogPage::default() }
    }

    #[test]
    fn a_page_ends_where_the_slowest_host_has_stopped() {
        assert_eq!(merge(vec![page("83", ""), page("9", "6")], 10), page("98", "6"));
        assert_eq!(merge(vec![page("83", ""), page("95", "")], 3), page("985", "5"));
        assert_eq!(merge(vec![page("83", ""), page("", "")], 2), page("83", ""));
    }
}
