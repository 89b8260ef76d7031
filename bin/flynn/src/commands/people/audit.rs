//! `flynn audit`

use chrono::DateTime;
use flynn_types::access::AuditKind;

use super::{parse_time, utc};
use crate::context::Context;
use crate::failure::Failure;
use crate::output;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

pub(in crate::commands) const HELP: &str =
    "usage: flynn audit [--json] [--user <email>] [--team <team>] [--kind <kind>] [--since <time>]
         [-n <number>]

Show who did what, newest first

You see your own entries, and those of the teams and apps of which you are an admin. With
`-a APP`, you see only the entries of that app, even of a deleted one.

Options:
  --user=<email>         only what this person did
  --team=<team>          only entries of this team
  --kind=<kind>          change, reveal, login or refusal
  --since=<time>         such as 12h, 30d or 2026-06-30
  -n, --number=<number>  at most this many; 100 by default, and all with --since or --json
  --json                 one JSON object on each line
";

const DEFAULT_COUNT: usize = 100;
const PAGE_SIZE: usize = 1000;

pub(in crate::commands) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let filter = filter(context, arguments)?;
    let mut remaining = match arguments.value("--number") {
        Some(text) => text.parse().map_err(|_| Failure::new("--number must be a number of entries"))?,
        None if arguments.has("--since") || arguments.has("--json") => usize::MAX,
        None => DEFAULT_COUNT,
    };

    let controller = context.controller().await?;
    let mut table = Table::with_header(["TIME", "KIND", "WHO", "FROM", "APP", "WHAT"]);
    let mut position = String::new();
    while remaining > 0 {
        let page = controller.audit_log(&format!("{filter}&count={}{position}", remaining.min(PAGE_SIZE))).await?;
        let Some(last) = page.last() else { break };
        position = format!("&before_id={}", last.id);
        remaining = remaining.saturating_sub(page.len());

        for entry in page {
            if arguments.has("--json") {
                output::print_line(&serde_json::json!(entry).to_string())?;
                continue;
            }
            let who = if entry.token.is_empty() { entry.actor } else { format!("{} ({})", entry.actor, entry.token) };
            let what = match entry.kind {
                AuditKind::Refusal => format!("{}: {}", entry.request, entry.description),
                _ => entry.description,
            };
            table.row([utc(entry.time), entry.kind.to_string(), who, entry.address, entry.app, what].map(Cell::from));
        }
    }
    if arguments.has("--json") { Ok(()) } else { table.print() }
}

fn filter(context: &Context, arguments: &Arguments) -> Result<String, Failure> {
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    query.append_pair("actor", &arguments.value("--user").unwrap_or_default().to_lowercase());
    query.append_pair("team", arguments.value("--team").unwrap_or_default());
    if context.has_app_option() {
        query.append_pair("app", context.app()?);
    }
    if let Some(kind) = arguments.value("--kind") {
        query.append_pair("kind", kind.parse::<AuditKind>()?.as_str());
    }
    if let Some(since) = arguments.value("--since") {
        query.append_pair("since", &parse_time(since, DateTime::checked_sub_signed)?.to_rfc3339());
    }
    Ok(query.finish())
}
