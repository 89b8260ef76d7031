//! Creates releases.

use flynn_store as store;
use flynn_store::{AppUuid, ArtifactUuid, Change, Error, HasUuid as _, NewEvent, ReleaseUuid, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{App, EventType, Release};
use flynn_types::error::{ApiError, ErrorCode};
use flynn_types::team::TeamLimit;
use uuid::Uuid;

use super::current::make_current;
use super::privileges::Granted;
use super::{access, image_variables, pending, rules, services};
use crate::app_data::AppData;
use crate::auth::Caller;
use crate::limits::LimitCheck;
use crate::state::ApiState;
use crate::{artifacts, audit, go_stacks, history};

#[derive(Default)]
pub struct ReleaseOptions {
    /// The text for the history. If it is empty, the history says what has changed.
    pub description: String,
    /// The release keeps the privileges and services that it had in another cluster, if the caller is an administrator.
    /// It also keeps variables that are too long.
    pub is_restored: bool,
    /// Hidden variables that have come from the present image get the values of the new one.
    pub follows_image: bool,
}

/// Stores a release of the app that it names. The release does not run yet.
pub async fn create(api: &ApiState, caller: &Caller, release: Release, options: ReleaseOptions) -> Result<Release> {
    let mut release = normalized(release)?;
    let id = ReleaseUuid(if release.id.is_empty() { Uuid::new_v4() } else { uuid_in("id", &release.id)? });
    let app_id = AppUuid(uuid_in("app_id", &release.app_id)?);

    let mut change = api.change().await?;
    let app = match store::app::lock(change.sql(), &app_id.to_string()).await {
        Err(Error::NotFound) => return Err(invalid("app_id", format!("names no app: {app_id}"))),
        app => app?,
    };
    caller.require(change.sql(), Action::Deploy, &app.id).await?;

    // This may replace the first artifact.
    go_stacks::unmask(change.sql(), &app, &mut release).await?;
    let mut artifacts = Vec::new();
    for artifact in &release.artifact_ids {
        artifacts.push(ArtifactUuid(uuid_in("artifacts", artifact)?));
    }

    // The client has copied the current release as it was shown, with the app's resources and without some secrets.
    let current = store::release::current_of(change.sql(), &app).await?;
    let data = AppData::of(change.sql(), &app).await?;
    let present = pending::as_shown(change.sql(), &app, current.clone().unwrap_or_default()).await?;
    if options.follows_image {
        image_variables::follow_new_image(change.sql(), &mut release, &present).await?;
    }
    if !access::fill_hidden(&mut release, &present) {
        audit::mark_harmless();
    }
    if !caller.is_admin() {
        access::check_host_access(&release, &present)?;
        artifacts::check_usable(change.sql(), caller, &app, &artifacts).await?;
    }
    audit::describe(access::describe(&present, &data.add_to(release.clone())));
    check(&release, current.as_ref(), &options)?;

    // An interim user's password in a stored release would be of no use to a backup.
    let sent = release.clone();
    let release = data.with_present_passwords(release);
    if release != sent {
        audit::with(|draft| draft.is_harmless = false);
    }

    let new_services = services::added(&release, current.as_ref());
    if caller.is_bound_by_teams() || !options.is_restored {
        let granted = Granted::to(&app, current.as_ref());
        for (kind, process) in &release.processes {
            granted.check(&format!("processes.{kind}."), process)?;
        }
        services::check_size(api, change.sql(), &app, &new_services).await?;
        services::check(change.sql(), &app, &new_services).await?;
        services::check_routes(change.sql(), &app, &new_services).await?;
    }

    // The lock keeps the deletion of another release from taking these artifacts with it.
    let existing = store::artifact::lock_all(change.sql(), &artifacts).await?;
    if let Some(unknown) = artifacts.iter().find(|id| !existing.contains(id)) {
        return Err(invalid("artifacts", format!("name no artifact: {unknown}")));
    }

    let counted: &[_] = if new_services.is_empty() { &[] } else { &[TeamLimit::Services] };
    let limits = LimitCheck::of_app(change.sql(), caller, &app, counted).await?;
    let inserted = store::release::insert(change.sql(), id, app_id, &release, &artifacts).await;
    inserted.map_err(|err| explain_insert_error(err, id))?;
    limits.finish(change.sql()).await?;
    history::catch_up(change.sql(), &app).await?;
    if !options.description.is_empty() {
        store::history::set_description(change.sql(), id, &options.description).await?;
    }

    let created = store::release::get(change.sql(), id).await?;
    change.emit(NewEvent::new(EventType::Release, id, &created).app(app_id));
    change.commit().await?;
    if !new_services.is_empty() {
        api.wakeups.services.wake();
    }
    Ok(created)
}

/// Makes a copy of one of the app's releases current, so that the history shows a change of the app's resources. The caller holds
/// the lock of the app, which has no jobs. No rule is checked.
pub async fn renew_stopped_as(change: &mut Change, app: &App, base: Release, description: &str) -> Result<Release> {
    // With its own copy of the variables, which a controller of an earlier version needs.
    let release = AppData::of(change.sql(), app).await?.add_to(base);
    let created = store_copy(change, app, &release, description).await?;
    make_current(change, app, &created).await?;
    Ok(created)
}

/// Stores a release of the app under a new id. The caller holds the app's lock. No rule is checked.
pub async fn store_copy(change: &mut Change, app: &App, release: &Release, description: &str) -> Result<Release> {
    let artifacts = release.artifact_ids.iter().map(|id| ArtifactUuid::parse(id)).collect::<Result<Vec<_>>>()?;

    let id = ReleaseUuid(Uuid::new_v4());
    store::release::insert(change.sql(), id, app.uuid()?, release, &artifacts).await?;
    history::catch_up(change.sql(), app).await?;
    store::history::set_description(change.sql(), id, description).await?;

    let created = store::release::get(change.sql(), id).await?;
    change.emit(NewEvent::new(EventType::Release, id, &created).app(app.uuid()?));
    Ok(created)
}

fn uuid_in(field: &str, text: &str) -> Result<Uuid> {
    text.parse().map_err(|_| invalid(field, format!("must hold UUIDs, not {text:?}")))
}

fn explain_insert_error(err: Error, id: ReleaseUuid) -> Error {
    if err.is_constraint("releases_pkey") {
        ApiError::new(ErrorCode::ObjectExists, format!("a release with the id {id} exists or existed")).into()
    } else if err.is_constraint("release_artifacts_pkey") {
        invalid("artifacts", "must not name one twice")
    } else {
        err
    }
}

/// Refuses a release that could never run.
fn check(release: &Release, current: Option<&Release>, options: &ReleaseOptions) -> Result<()> {
    let first_problem = if options.is_restored { rules::first_problem_of_restored } else { rules::first_problem };
    first_problem(release, current).map_or(Ok(()), |(field, reason)| Err(invalid(&field, reason)))
}

/// Converts deprecated fields and fills in defaults.
fn normalized(mut release: Release) -> Result<Release> {
    if release.app_id.is_empty() {
        let text = r#"Required error. The data must be an object with "app_id" as one of its keys"#;
        return Err(invalid("", text));
    }
    if let Some(value) = release.env.get("") {
        let text = format!("you can't create an env var with an empty key (tried to set \"\"=\"{value}\")");
        return Err(invalid("env", text));
    }
    if release.artifact_ids.is_empty() && !release.artifact_id.is_empty() {
        release.artifact_ids.push(std::mem::take(&mut release.artifact_id));
    }
    for process in release.processes.values_mut() {
        process.normalize();
        for port in process.ports.iter_mut().filter(|port| port.proto.is_empty()) {
            port.proto = "tcp".to_owned();
        }
    }
    Ok(release)
}
