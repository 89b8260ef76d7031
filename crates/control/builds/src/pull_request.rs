//! Reads the events of pull requests, which GitLab calls merge requests. Pure.

use chrono::{DateTime, Utc};
use flynn_store::preview::Request;
use flynn_store::{Result, invalid};
use serde_json::Value;

use crate::webhook::Event;

const MAX_TEXT_CHARS: usize = 200;

pub(crate) struct PullRequest {
    pub(crate) request: Request,
    /// The branch into which it would be merged.
    pub(crate) base: String,
    pub(crate) is_closed: bool,
    /// The event opens the request, or changes its code or its base. A new label must not bring an expired preview back.
    pub(crate) has_new_code: bool,
    pub(crate) updated_at: DateTime<Utc>,
}

/// Where a provider's payload has each fact, as JSON pointers.
struct Layout {
    action: &'static str,
    login: &'static str,
    /// The request itself. The pointers below start there.
    object: &'static str,
    number: &'static str,
    commit: &'static str,
    branches: [&'static str; 2],
    repositories: [&'static str; 2],
}

/// Gitea and Forgejo use this layout too.
const GITHUB: Layout = Layout {
    action: "/action",
    login: "/sender/login",
    object: "pull_request",
    number: "number",
    commit: "/head/sha",
    branches: ["/head/ref", "/base/ref"],
    repositories: ["/head/repo/id", "/base/repo/id"],
};

const GITLAB: Layout = Layout {
    action: "/object_attributes/action",
    login: "/user/username",
    object: "object_attributes",
    number: "iid",
    commit: "/last_commit/id",
    branches: ["/source_branch", "/target_branch"],
    repositories: ["/source_project_id", "/target_project_id"],
};

/// Returns `None` for another kind of event.
pub(crate) fn read(event: &Event<'_>) -> Result<Option<PullRequest>> {
    let layout = match event.name {
        "pull_request" => GITHUB,
        "Merge Request Hook" => GITLAB,
        _ => return Ok(None),
    };
    let payload: Value = event.payload()?;
    let object = &payload[layout.object];

    let is_closed = ["closed", "merged"].contains(&text(object, "/state").as_str());
    let has_new_code = match text(&payload, layout.action).as_str() {
        "opened" | "reopened" | "synchronize" | "synchronized" | "open" | "reopen" => true,
        "edited" | "update" => {
            let has_new_base = ["base", "ref", "target_branch"].iter().any(|key| payload["changes"][key].is_object());
            has_new_base || object["oldrev"].is_string()
        }
        _ => false,
    };

    // The commit reaches git and the provider's API.
    let commit = text(object, layout.commit);
    let is_commit = [40, 64].contains(&commit.len()) && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = object[layout.number].as_i64().filter(|number| *number > 0);
    if number.is_none() || (has_new_code && !is_closed && !is_commit) {
        return Err(invalid("", "the payload lacks the number or the commit of its pull request"));
    }

    // In Gitea's AGit flow, anybody who can read a repository pushes a request to a reference there that is no branch.
    let [branch, base] = layout.branches.map(|pointer| text(object, pointer));
    let [source, target] = layout.repositories.map(|pointer| object.pointer(pointer).and_then(Value::as_i64));
    let is_fork = source.is_none() || source != target || branch.is_empty() || branch.starts_with("refs/");

    let request = Request {
        provider: event.provider.to_owned(),
        title: text(object, "/title"),
        author: event.author(&text(&payload, layout.login)),
        number,
        commit,
        branch,
        is_fork,
    };

    // Earlier versions of GitLab write a space for the T, and UTC for the Z. The parser takes both.
    let updated_at = text(object, "/updated_at").parse().map_err(|_| invalid("", "the payload lacks updated_at"))?;
    Ok(Some(PullRequest { request, base, is_closed, has_new_code, updated_at }))
}

fn text(object: &Value, pointer: &str) -> String {
    let found = object.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    found.chars().filter(|letter| !letter.is_control()).take(MAX_TEXT_CHARS).collect()
}
