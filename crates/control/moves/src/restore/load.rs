//! Loads the copy beside the live database, while the app keeps running.

use flynn_core::{ApiState, resources};
use flynn_operations::Attempt;
use flynn_store::{self as store, Error, NewEvent, Result};
use flynn_types::controller::{EventType, Resource};
use flynn_types::engine::{InstanceName, TenantId};

use crate::notes::Notes;
use crate::{copy, jobs};

/// Ends with a resource that no app has. Its record keeps the password, which the operation's data must not hold.
pub(super) async fn run(api: &ApiState, attempt: &Attempt, mut notes: Notes) -> Result<()> {
    if notes.copy_id.is_some() {
        return Ok(());
    }

    let mut change = api.change().await?;
    let app = jobs::lock_app(&mut change, attempt).await?;
    let old = notes.check_replaceable(change.sql(), &app).await?;
    let id = copy::note_tenant(change.sql(), attempt, &mut notes, &old).await?;
    change.commit().await?;
    api.wakeups.instances.wake();

    check_takes_writes(api, &old.resource, id.instance).await?;
    let loaded = copy::load(api, attempt, &notes, &old.resource, id).await?;

    let mut change = api.change().await?;
    let app = jobs::lock_app(&mut change, attempt).await?;
    let old = notes.check_replaceable(change.sql(), &app).await?;
    copy::check_quota(change.sql(), &app, &notes).await?;
    notes.copy_id = Some(resources::record_copy(&mut change, &app, &old, loaded).await?.id);
    notes.tenant = None;
    attempt.save(change.sql(), &notes).await?;
    change.commit().await?;

    api.wakeups.instances.wake();
    Ok(())
}

/// Fails within seconds if the copy is to go into the resource's own instance, and that instance is what was lost.
async fn check_takes_writes(api: &ApiState, old: &Resource, instance: InstanceName) -> Result<()> {
    // Another instance may have yet to start.
    if TenantId::parse(&old.external_id).is_none_or(|id| id.instance != instance) {
        return Ok(());
    }

    match flynn_instances::primary(api, &instance.to_string()).await {
        Err(Error::Api(mut error)) if error.is_no_primary() => {
            error.message.push_str(". To restore into a new server, add --dedicated, and --memory for its size");
            Err(error.into())
        }
        found => found.map(drop),
    }
}

/// Undoes [`run`]. A copy stays if an app has got it, because a job may have written to it.
pub(super) async fn discard(api: &ApiState, attempt: &Attempt, mut notes: Notes) -> Result<()> {
    let mut change = api.change().await?;
    copy::abandon_tenant(change.sql(), &mut notes).await?;

    if let Some(id) = notes.copy_id.take() {
        let id = store::parse_uuid(&id)?;
        match store::resource::get(change.sql(), id).await {
            Ok(copy) if copy.apps.is_empty() => {
                let provider = store::resource::get_provider(change.sql(), &copy.provider_id).await?;
                resources::delete_data(change.sql(), &provider, &copy).await?;
                store::resource::delete(change.sql(), id).await?;
                change.emit(NewEvent::new(EventType::ResourceDeletion, &copy.id, &copy));
            }
            Ok(_) | Err(Error::NotFound) => {}
            Err(err) => return Err(err),
        }
    }
    attempt.save(change.sql(), &notes).await?;
    change.commit().await?;

    api.wakeups.instances.wake();
    Ok(())
}
