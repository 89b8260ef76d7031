//! A change of a formation is a request that the scheduler fulfils.

use flynn_store as store;
use flynn_store::{Change, Error, HasUuid, NewEvent, Op, Result, invalid};
use flynn_types::controller::{
    App, EventType, Formation, Processes, Release, Scale, ScaleRequest, ScaleRequestEvent, ScaleRequestState, Tags,
};
use flynn_types::team::TeamLimit;

use crate::auth::Caller;
use crate::config::Config;
use crate::limits::LimitCheck;
use crate::quota::{self, Demand};

/// The requested changes; `None` keeps the current value.
pub(super) struct FormationUpdate {
    pub(super) processes: Option<Processes>,
    pub(super) tags: Option<Tags>,
}

impl FormationUpdate {
    pub(super) fn as_formation(&self) -> Formation {
        Formation {
            processes: self.processes.clone().unwrap_or_default(),
            tags: self.tags.clone().unwrap_or_default(),
            ..Formation::default()
        }
    }
}

/// Fails if a process type is not in the release, a count is out of range, or a tag has no name.
pub(super) fn check(config: &Config, update: &FormationUpdate, release: &Release, field: &str) -> Result<()> {
    let processes = update.processes.iter().flatten();
    let unknown =
        processes.clone().map(|(kind, _)| kind.as_str()).filter(|kind| !release.processes.contains_key(*kind));
    let unknown: Vec<_> = unknown.collect();
    if !unknown.is_empty() {
        let unknown = unknown.join(", ");
        let text = format!("requested scale includes process types that do not exist in the release: {unknown}");
        return Err(invalid("", text));
    }
    if update.tags.iter().flatten().any(|(_, tags)| tags.contains_key("")) {
        return Err(invalid(&field.replace("processes", "tags"), "must have names: no host has a tag without one"));
    }
    let limit = config.max_jobs_per_process_type;
    for (kind, count) in processes {
        if *count < 0 || i32::try_from(*count).is_err() {
            return Err(invalid(field, format!("must hold numbers of jobs, not {count} for {kind}")));
        }
        if *count > limit {
            let text = format!("may have {limit} jobs of {kind}; the controller's MAX_JOBS_PER_PROCESS_TYPE sets that");
            return Err(invalid(field, text));
        }
    }
    Ok(())
}

/// Like [`apply`], but fails if the app's team has no room for the jobs that the update adds.
pub(super) async fn apply_within_quota(
    change: &mut Change,
    caller: &Caller,
    app: &App,
    release: &Release,
    update: FormationUpdate,
) -> Result<ScaleRequest> {
    check_quota(change, caller, app, release, &update).await?;
    let limits = LimitCheck::of_app(change.sql(), caller, app, &[TeamLimit::Disk]).await?;
    let request = apply(change, app, release, update).await?;
    limits.finish(change.sql()).await?;
    Ok(request)
}

async fn check_quota(
    change: &mut Change,
    caller: &Caller,
    app: &App,
    release: &Release,
    update: &FormationUpdate,
) -> Result<()> {
    let Some(requested) = update.processes.clone().filter(|_| caller.is_bound_by_teams()) else { return Ok(()) };
    let stored = store::formation::find(change.sql(), app.uuid()?, release.uuid()?).await?;
    let old = stored.filter(|stored| !stored.deleted).map(|stored| stored.formation.processes).unwrap_or_default();
    let new = old.clone().into_iter().chain(requested).collect();
    quota::check(change.sql(), app, Demand::of_formation(release, &new).beyond(Demand::of_formation(release, &old)))
        .await
}

/// Cancels older requests, records the new one, and changes the formation, merging it with what is there.
async fn apply(change: &mut Change, app: &App, release: &Release, update: FormationUpdate) -> Result<ScaleRequest> {
    let app_id = app.uuid()?;
    let release_id = release.uuid()?;
    let old = store::formation::find(change.sql(), app_id, release_id).await?.map(|stored| stored.formation);
    let old = old.unwrap_or_default();
    let cancelled = store::formation::cancel_pending(change.sql(), app_id, release_id).await?;
    let request = ScaleRequest {
        id: String::new(),
        app_id: app.id.clone(),
        release_id: release.id.clone(),
        state: ScaleRequestState::Pending,
        old_processes: old.processes.clone(),
        new_processes: update.processes.clone(),
        old_tags: old.tags.clone(),
        new_tags: update.tags.clone(),
        created_at: None,
        updated_at: None,
    };
    let request = store::formation::insert_request(change.sql(), app_id, release_id, &request).await?;
    let mut processes = old.processes.clone();
    let mut tags = old.tags;
    processes.extend(update.processes.unwrap_or_default());
    tags.extend(update.tags.unwrap_or_default());
    store::formation::upsert(change.sql(), app_id, release_id, &processes, &tags).await?;
    change.emit(event(EventType::ScaleRequest, &request).op(Op::Create));
    for request in cancelled {
        // Clients differ in which of these two events they wait for.
        change.emit(event(EventType::ScaleRequestCancelation, &request).op(Op::Update));
        change.emit(event(EventType::ScaleRequest, &request).op(Op::Update));
    }
    let legacy = Scale { prev_processes: old.processes, processes, release_id: release.id.clone() };
    let object_id = format!("{}:{}", app.id, release.id);
    change.emit(NewEvent::new(EventType::Scale, object_id, &legacy).app(app_id));
    Ok(request)
}

fn event(kind: EventType, request: &ScaleRequest) -> NewEvent {
    NewEvent::new(kind, &request.id, request).app_str(&request.app_id)
}

/// Sets the state of a request. One that has ended stays as it is.
pub(super) async fn finish(
    change: &mut Change,
    app: &App,
    release: &Release,
    input: &ScaleRequest,
) -> Result<ScaleRequest> {
    let id = store::parse_uuid(&input.id)?;
    let current = store::formation::find_request(change.sql(), id, app.uuid()?, release.uuid()?).await?;
    let current = current.ok_or(Error::NotFound)?;
    let Some(finished) = store::formation::finish_request(change.sql(), id, input.state).await? else {
        return Ok(current);
    };
    change.emit(event(EventType::ScaleRequest, &finished).op(Op::Update));
    Ok(finished)
}

/// Reports why a request is still pending. Existing clients just see a pending request.
pub(super) async fn explain(
    change: &mut Change,
    app: &App,
    release: &Release,
    id: &str,
    error: String,
) -> Result<ScaleRequest> {
    let app_id = app.uuid()?;
    let release_id = release.uuid()?;
    let current = store::formation::find_request(change.sql(), store::parse_uuid(id)?, app_id, release_id).await?;
    let request = current.ok_or(Error::NotFound)?;
    if request.state == ScaleRequestState::Pending {
        let data = ScaleRequestEvent { request: request.clone(), error };
        change.emit(NewEvent::new(EventType::ScaleRequest, &request.id, &data).app(app_id).op(Op::Update));
    }
    Ok(request)
}

/// Stops all jobs of a release and deletes its formation. Returns `false` if it has no formation.
pub(crate) async fn scale_to_zero(change: &mut Change, app: &App, release: &Release) -> Result<bool> {
    let app_id = app.uuid()?;
    let release_id = release.uuid()?;
    let found = store::formation::find(change.sql(), app_id, release_id).await?;
    let Some(found) = found.filter(|stored| !stored.deleted) else { return Ok(false) };
    let processes = found.formation.processes.into_keys().map(|kind| (kind, 0)).collect();
    apply(change, app, release, FormationUpdate { processes: Some(processes), tags: None }).await?;
    store::formation::delete(change.sql(), app_id, release_id).await?;
    Ok(true)
}

/// Scales a release to the counts that it had before a deletion, a restore or a move. No rule is checked.
pub async fn put_back(
    change: &mut Change,
    app: &App,
    release: &Release,
    processes: Processes,
    tags: Option<Tags>,
) -> Result<ScaleRequest> {
    apply(change, app, release, FormationUpdate { processes: Some(processes), tags }).await
}
