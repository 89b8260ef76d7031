//! Copies the data into a new tenant, and switches the app to it.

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

use crate::notes::Notes;
use crate::{jobs, own_variables};

pub(crate) async fn copy_and_switch(api: &ApiState, attempt: &Attempt, mut notes: Notes) -> Result<()> {
    if notes.has_switched {
        return Ok(());
    }
    let options = notes.options();

    // The tenant is noted before it exists, so that the next attempt or the undo can have it removed at once.
    let mut change = api.change().await?;
    let old = check_unchanged(&mut change, attempt, &notes).await?.1;
    let engine = Engine::of_provider(&old.provider_name).ok_or_else(|| invalid("", "the provider makes no copies"))?;
    let id = tenant::unused_id(change.sql(), engine, &options).await?;
    abandon_tenant(change.sql(), &mut notes).await?;
    notes.tenant = Some(id.to_string());
    attempt.save(change.sql(), &notes).await?;
    change.commit().await?;
    api.wakeups.instances.wake();

    let dump = counted(flynn_backups::dump_of(api, &old.resource, &options), attempt.progress.clone());
    let new = tenant::create_as(api, id, &options, Some(dump)).await?;
    switch(api, attempt, notes, new).await
}

/// Locks the app, and fails if the copy could no longer replace the resource.
async fn check_unchanged(change: &mut Change, attempt: &Attempt, notes: &Notes) -> Result<(App, ResourceAttachment)> {
    let app = jobs::lock_app(change, attempt).await?;
    let attachment = notes.check_movable(change.sql(), &app).await?;
    jobs::check_still_stopped(change.sql(), &app, notes).await?;
    Ok((app, attachment))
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

    // Another request may have used the quota during the copy.
    if let Some(memory_bytes) = notes.quota_memory_bytes {
        quota::check(change.sql(), &app, Demand::of_database(memory_bytes)).await?;
    }

    let own_variables = own_variables::names(change.sql(), &app, &old).await?;
    let (new, former_name) = resources::replace(&mut change, &app, &old, new).await?;
    let label = if old.name.is_empty() { &old.provider_name } else { &old.name };
    app.release_id = releases::renew_stopped(&mut change, &app, &format!("Move {label}")).await?.id;
    jobs::end_pause(&mut change, &app, &mut notes).await?;

    notes.tenant = None;
    notes.has_switched = true;
    attempt.save(change.sql(), &notes).await?;

    let result = BTreeMap::from([(RESULT_RESOURCE, &*new.id), (RESULT_RELEASE, &*app.release_id)]);
    let message = match own_variables {
        Some(names) => format!(
            "The old copy stays attached as {former_name}. These variables of yours still lead to it: {names}. \
             Change them now, because every job of the app uses them."
        ),
        None => format!(
            "The old copy stays attached. `flynn resource remove {} {former_name}` deletes it.",
            old.provider_name
        ),
    };
    attempt.make_irreversible(change.sql(), &result, &[message]).await?;
    change.commit().await?;

    // The hosts' firewalls must let the app reach its new server.
    api.wakeups.instances.wake();
    Ok(())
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

async fn abandon_tenant(sql: &mut PgConnection, notes: &mut Notes) -> Result<()> {
    match notes.tenant.take().as_deref().and_then(TenantId::parse) {
        Some(id) => store::instance::remove_after(sql, &id, 0.0).await,
        None => Ok(()),
    }
}
