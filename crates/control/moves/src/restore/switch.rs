//! Switches the stopped app to the copy, and back if the app does not start there.

use std::collections::BTreeMap;

use flynn_core::{ApiState, releases, resources};
use flynn_operations::Attempt;
use flynn_store::{self as store, AppUuid, Error, HasUuid as _, ReleaseUuid, Result};
use flynn_types::controller::{Resource, ResourceAttachment};
use flynn_types::engine::TenantId;
use flynn_types::operation::{RESULT_RELEASE, RESULT_RESOURCE};

use super::{one_off_jobs, uptime};
use crate::counts::has_jobs;
use crate::notes::{Notes, Trial, attachment_of, label};
use crate::own_variables::OwnVariables;
use crate::{copy, jobs};

/// Stops all jobs of the app. From here until the app is proven, only the jobs of its formations start.
pub(super) async fn stop(api: &ApiState, attempt: &Attempt, mut notes: Notes) -> Result<()> {
    notes.holds_jobs = true;
    jobs::stop(api, attempt, notes).await?;
    one_off_jobs::stop(api, &attempt.app_id.to_string()).await
}

pub(super) async fn to_copy(api: &ApiState, attempt: &Attempt, mut notes: Notes) -> Result<()> {
    if notes.trial.is_some() {
        return Ok(());
    }

    let mut change = api.change().await?;
    let (mut app, old) = copy::check_unchanged(&mut change, attempt, &notes).await?;
    copy::check_quota(change.sql(), &app, &notes).await?;
    let new = store::resource::get(change.sql(), store::parse_uuid(copy_id(&notes)?)?).await?;

    let mut own = OwnVariables::of(change.sql(), &app, &old).await?;
    let redirected = redirect(&mut own, &new);
    let former_name = resources::replace(&mut change, &app, &old, &new.id).await?;
    let mut messages = if store::instance::is_lost(change.sql(), &old.resource.id).await? {
        vec![describe_lost_original(&old, &former_name)]
    } else {
        vec![copy::describe_old_copy(&old, &former_name, own.names())]
    };
    messages
        .extend(redirected.map(|names| format!("These variables of yours now lead to the restored copy: {names}.")));

    let description = format!("Restore {}", label(&old));
    let release = releases::renew_stopped_as(&mut change, &app, own.release, &description).await?;
    let old_release_id = std::mem::replace(&mut app.release_id, release.id.clone());
    jobs::end_pause(&mut change, &app, &mut notes).await?;

    notes.trial =
        Some(Trial { old_name: old.name, was_main: old.is_main, old_release_id, new_release_id: release.id, messages });
    attempt.save(change.sql(), &notes).await?;
    change.commit().await?;

    // The hosts' firewalls must let the app reach its new server.
    api.wakeups.instances.wake();
    Ok(())
}

fn describe_lost_original(old: &ResourceAttachment, former_name: &str) -> String {
    format!(
        "The lost resource stays attached as {former_name}, so that you can restore it again. \
         `flynn resource remove {} {former_name}` removes it.",
        old.provider_name
    )
}

/// Points the app's own URLs at the copy, and returns their names.
fn redirect(own: &mut OwnVariables<'_>, new: &Resource) -> Option<String> {
    let id = TenantId::parse(&new.external_id)?;
    let password = new.env.get(id.instance.engine.password_variable)?;

    // The record of the copy lacks `DATABASE_URL` if another engine provides that.
    own.redirect_urls(&id.variables(password));
    own.names_with(password)
}

/// Waits until the app runs on the copy, and only then rules out switching back.
pub(super) async fn confirm(api: &ApiState, attempt: &Attempt, mut notes: Notes) -> Result<()> {
    if notes.has_switched {
        return Ok(());
    }

    // A job may have been on its way to a host during the first stop, or come from a controller of an earlier version.
    one_off_jobs::stop(api, &attempt.app_id.to_string()).await?;

    let app = store::access::get(&mut *api.sql().await?, AppUuid(attempt.app_id)).await?.app;
    let starting = async {
        jobs::wait_until_scaled(api, &notes.scale_requests).await?;
        let formations = store::formation::of_app(&mut *api.sql().await?, app.uuid()?).await?;
        if formations.iter().any(has_jobs) { uptime::wait_until_proven(api, &app).await } else { Ok(()) }
    };
    match starting.await {
        Err(Error::Api(mut error)) if !error.retry => {
            error.message = format!("{} does not start on the restored copy: {}", app.name, error.message);
            return Err(error.into());
        }
        started => started?,
    }

    let trial = notes.trial.take().ok_or(Error::NotFound)?;
    notes.has_switched = true;
    notes.holds_jobs = false;

    let mut change = api.change().await?;
    attempt.save(change.sql(), &notes).await?;
    let result = BTreeMap::from([(RESULT_RESOURCE, copy_id(&notes)?), (RESULT_RELEASE, &*trial.new_release_id)]);
    attempt.make_irreversible(change.sql(), &result, &trial.messages).await?;
    change.commit().await
}

/// Undoes [`to_copy`], and leaves the app stopped. If this fails for good, the app keeps the copy as a whole.
pub(super) async fn back(api: &ApiState, attempt: &Attempt, mut notes: Notes) -> Result<()> {
    if notes.trial.is_none() {
        return Ok(());
    }

    if notes.pause.is_none() {
        let mut change = api.change().await?;
        let app = jobs::lock_app(&mut change, attempt).await?;
        jobs::begin_pause(&mut change, &app, &mut notes).await?;
        attempt.save(change.sql(), &notes).await?;
        change.commit().await?;
    }
    jobs::wait_until_scaled(api, &notes.scale_requests).await?;
    one_off_jobs::stop(api, &attempt.app_id.to_string()).await?;

    let mut change = api.change().await?;
    let app = jobs::lock_app(&mut change, attempt).await?;
    jobs::check_still_stopped(change.sql(), &app, &notes).await?;
    let trial = notes.trial.take().ok_or(Error::NotFound)?;

    // The copy comes first, because it has to give up the name and the role.
    let new = attachment_of(change.sql(), &app, copy_id(&notes)?).await?;
    let old = attachment_of(change.sql(), &app, &notes.resource_id).await?;
    let new =
        ResourceAttachment { name: format!("RESTORED_{:.8}", new.resource.id.to_uppercase()), is_main: false, ..new };
    let old = ResourceAttachment { name: trial.old_name, is_main: trial.was_main, ..old };
    let message = format!(
        "The restored copy stays attached as {name}, with what the app has written to it. \
         `flynn resource promote {name}` switches to it, and `flynn resource remove {} {name}` deletes it.",
        new.provider_name,
        name = new.name
    );
    let description = format!("Undo the restore of {}", label(&old));
    resources::set_attachments(&mut change, &app, &[new, old]).await?;

    // The release from before the switch has the app's own variables as they were.
    let before = match ReleaseUuid::parse(&trial.old_release_id) {
        Ok(id) => store::release::get_including_deleted(change.sql(), id).await?,
        Err(_) => Default::default(),
    };
    releases::renew_stopped_as(&mut change, &app, before, &description).await?;

    attempt.save(change.sql(), &notes).await?;
    attempt.add_message(change.sql(), &message).await?;
    change.commit().await
}

fn copy_id(notes: &Notes) -> Result<&str> {
    notes.copy_id.as_deref().ok_or(Error::NotFound)
}
