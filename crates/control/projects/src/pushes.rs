//! Applies the newest commit of each branch that has had a push. Pushes during an apply lead to one further apply.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_background::{Lock, Outcome, Task};
use flynn_core::ApiState;
use flynn_core::auth::{Caller, Rights};
use flynn_project_types::PlanRequest;
use flynn_store::{Error, Result, draft};
use flynn_types::access::{AuditEntry, Role};
use futures_util::StreamExt as _;
use uuid::Uuid;

use crate::table::StoredProject;
use crate::{planning, start};

/// Finds the pushes that another controller has left.
const REVIEW_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// A slow git server must not hold up all other projects.
const MAX_CONCURRENT_PLANS: usize = 4;

pub(crate) fn task(api: &ApiState) -> Task {
    Task::new("project-pushes", REVIEW_INTERVAL, api.clone(), pass)
        .retry_after(RETRY_DELAY)
        .woken_by(&api.wakeups.project_pushes)
}

async fn pass(api: ApiState) -> Result<Outcome> {
    let select = sqlx::query_scalar("SELECT id FROM projects WHERE pushed_by IS NOT NULL");
    let ids: Vec<Uuid> = select.fetch_all(&mut *api.sql().await?).await?;
    if ids.is_empty() {
        return Ok(Outcome::Done);
    }

    let attempts = futures_util::stream::iter(ids).map(|id| {
        let api = api.clone();
        async move { Lock::new("project-push", &id.to_string()).run(&api.pool, Box::pin(handle(&api, id))).await }
    });
    let results: Vec<_> = attempts.buffer_unordered(MAX_CONCURRENT_PLANS).collect().await;
    results.into_iter().collect::<Result<Vec<_>>>()?;
    Ok(Outcome::RunAgainIn(RETRY_DELAY))
}

async fn handle(api: &ApiState, id: Uuid) -> Result<()> {
    let select = sqlx::query_as(
        "SELECT pushed_by, push_count FROM projects
         WHERE id = $1 AND pushed_by IS NOT NULL AND id NOT IN (SELECT object_id FROM operation_locks)",
    );
    let push: Option<(String, i64)> = select.bind(id).fetch_optional(&mut *api.sql().await?).await?;
    let Some((author, count)) = push else { return Ok(()) };

    // A push waits for a restore, as it does for an apply.
    if start::check_no_restore(&StoredProject::get(&mut *api.sql().await?, id).await?).is_err() {
        return Ok(());
    }

    let entry =
        AuditEntry { actor: author.clone(), request: format!("POST /webhooks/projects/{id}"), ..AuditEntry::default() };
    let draft = draft::Draft { entry, is_due: true, is_authenticated: true, ..draft::Draft::default() };
    let outcome = match draft::collect(draft, apply(api, id, &author)).await.0 {
        Ok(outcome) => outcome,
        Err(Error::Api(refusal)) if !refusal.retry => format!("The push was not applied: {}", refusal.message),
        Err(err) => return Err(err),
    };

    let update = sqlx::query(
        "UPDATE projects SET last_push = $3, pushed_by = CASE WHEN push_count > $2 THEN pushed_by END WHERE id = $1",
    );
    update.bind(id).bind(count).bind(outcome.replace('\0', "")).execute(&mut *api.sql().await?).await?;
    Ok(())
}

/// Returns the outcome as a sentence.
async fn apply(api: &ApiState, id: Uuid, author: &str) -> Result<String> {
    let project = StoredProject::get(&mut *api.sql().await?, id).await?;

    // The role in the team only lets the push create apps. It approves nothing, so it cannot take in an existing one.
    let role = if project.branch.is_some_and(|branch| branch.is_from_admin) { Role::Admin } else { Role::Developer };
    let apps = project.members.into_values().map(|member| (member.owned.app.id, role)).collect();
    let caller =
        Caller::new(author, String::new(), Rights::Member { teams: [(project.team, Role::Developer)].into(), apps });

    let request = PlanRequest { project: project.name, from_branch: true, ..PlanRequest::default() };
    let planned = planning::plan(api, &caller, &request).await?;
    let commit = format!("The commit {:.7}", planned.remote.as_ref().map_or("", |remote| &remote.reference));
    if let Some(reason) = &planned.needs_a_person {
        let command = format!("flynn apply --project {} --from-branch", request.project);
        return Ok(format!("{commit} {reason}, so it waits for a person: `{command}`"));
    }

    let applied = start::apply(api, &caller, planned, &BTreeMap::new()).await?;
    Ok(format!("{commit} {}.", if applied.operation.is_some() { "has started an apply" } else { "changes nothing" }))
}
