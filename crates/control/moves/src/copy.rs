//! Loads a dump into a new tenant. A move then switches the app to that tenant.

use std::collections::BTreeMap;

use flynn_core::quota::{self, Demand};
use flynn_core::{ApiState, releases, resources};
use flynn_instances::tenant::{self, PendingDump};
use flynn_operations::{Attempt, Progress};
use flynn_store::{self as store, Change, Result, invalid};
use flynn_types::controller::{App, Resource, ResourceAttachment};
use flynn_types::engine::{Engine, TenantId};
use flynn_types::operation::{RESULT_RELEASE, RESULT_RESOURCE};
use futures_util::{StreamExt as _, TryStreamExt as _};
use sqlx::PgConnection;

use crate::jobs;
use crate::notes::{Notes, label};
use crate::own_variables::OwnVariables;

pub(crate) async fn copy_and_switch(api: &ApiState, attempt: &Attempt, mut notes: Notes) -> Result<()> {
    if notes.has_switched {
        return Ok(());
    }

    let mut change = api.change().await?;
    let old = check_unchanged(&mut change, attempt, &notes).await?.1;
    let id = note_tenant(change.sql(), attempt, &mut notes, &old).await?;
    change.commit().await?;
    api.wakeups.instances.wake();

    let new = load(api, attempt, &notes, &old.resource, id).await?;
    switch(api, attempt, notes, new).await
}

/// Chooses a new tenant. It is noted before it exists, so that the next attempt or the undo can have it removed at once.
pub(crate) async fn note_tenant(
    sql: &mut PgConnection,
    attempt: &Attempt,
    notes: &mut Notes,
    old: &ResourceAttachment,
) -> Result<TenantId> {
    let engine = Engine::of_provider(&old.provider_name).ok_or_else(|| invalid("", "the provider makes no copies"))?;
    let id = tenant::unused_id(sql, engine, &notes.options()).await?;

    abandon_tenant(sql, notes).await?;
    notes.tenant = Some(id.to_string());
    attempt.save(sql, notes).await?;
    Ok(id)
}

/// Returns a resource that the caller has to record soon.
pub(crate) async fn load(
    api: &ApiState,
    attempt: &Attempt,
    notes: &Notes,
    old: &Resource,
    id: TenantId,
) -> Result<Resource> {
    let options = notes.options();
    let dump = counted(flynn_backups::dump_of(api, old, &options), attempt.progress.clone());
    Box::pin(tenant::create_as(api, id, &options, Some(dump))).await
}

/// Locks the app, and fails if the copy could no longer replace the resource.
pub(crate) async fn check_unchanged(
    change: &mut Change,
    attempt: &Attempt,
    notes: &Notes,
) -> Result<(App, ResourceAttachment)> {
    let app = jobs::lock_app(change, attempt).await?;
    let attachment = notes.check_replaceable(change.sql(), &app).await?;
    jobs::check_still_stopped(change.sql(), &app, notes).await?;
    Ok((app, attachment))
}

/// Another request may have used the quota during the copy.
pub(crate) async fn check_quota(sql: &mut PgConnection, app: &App, notes: &Notes) -> Result<()> {
    match notes.quota_memory_bytes {
        Some(memory_bytes) => quota::check(sql, app, Demand::of_database(memory_bytes)).await,
        None => Ok(()),
    }
}

fn counted(dump: PendingDump<'_>, progress: Progress) -> PendingDump<'_> {
    Box::pin(async move {
        let (chunks, limits) = dump.await?;
        Ok((chunks.inspect_ok(move |chunk| progress.add(chunk.len())).boxed(), limits))
    })
}

async fn switch(api: &ApiState, attempt: &Attempt, mut notes: Notes, new: Resource) -> Result<()> {
    let mut change = api.change().await?;
    let (mut app, old) = check_unchanged(&mut change, attempt, &notes).await?;
    check_quota(change.sql(), &app, &notes).await?;

    let own_variables = OwnVariables::of(change.sql(), &app, &old).await?.names();
    let new = resources::record_copy(&mut change, &app, &old, new).await?;
    let former_name = resources::replace(&mut change, &app, &old, &new.id).await?;
    app.release_id = releases::renew_stopped(&mut change, &app, &format!("Move {}", label(&old))).await?.id;
    jobs::end_pause(&mut change, &app, &mut notes).await?;

    notes.tenant = None;
    notes.has_switched = true;
    attempt.save(change.sql(), &notes).await?;

    let result = BTreeMap::from([(RESULT_RESOURCE, &*new.id), (RESULT_RELEASE, &*app.release_id)]);
    let message = describe_old_copy(&old, &former_name, own_variables);
    attempt.make_irreversible(change.sql(), &result, &[message]).await?;
    change.commit().await?;

    // The hosts' firewalls must let the app reach its new server.
    api.wakeups.instances.wake();
    Ok(())
}

/// Says where the old data is, and which of the app's own variables still lead there.
pub(crate) fn describe_old_copy(old: &ResourceAttachment, former_name: &str, own_variables: Option<String>) -> String {
    match own_variables {
        Some(names) => format!(
            "The old copy stays attached as {former_name}. These variables of yours still lead to it: {names}. \
             Change them now, because every job of the app uses them."
        ),
        None => format!(
            "The old copy stays attached. `flynn resource remove {} {former_name}` deletes it.",
            old.provider_name
        ),
    }
}

/// Undoes [`copy_and_switch`], which has not switched.
pub(crate) async fn discard(api: &ApiState, attempt: &Attempt, mut notes: Notes) -> Result<()> {
    let mut change = api.change().await?;
    abandon_tenant(change.sql(), &mut notes).await?;
    attempt.save(change.sql(), &notes).await?;
    change.commit().await?;

    api.wakeups.instances.wake();
    Ok(())
}

pub(crate) async fn abandon_tenant(sql: &mut PgConnection, notes: &mut Notes) -> Result<()> {
    match notes.tenant.take().as_deref().and_then(TenantId::parse) {
        Some(id) => store::instance::remove_after(sql, &id, 0.0).await,
        None => Ok(()),
    }
}
