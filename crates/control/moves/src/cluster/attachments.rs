//! Exchanges the attachments of a stopped app, and the URLs in its own variables. The caller holds the app's lock.

use flynn_core::app_data::AppData;
use flynn_core::{releases, resources};
use flynn_store::{self as store, Change, HasUuid as _, ReleaseUuid, Result};
use flynn_types::controller::{App, Resource, ResourceAttachment};
use flynn_types::engine::TenantId;

use crate::counts::has_jobs;
use crate::notes::{Notes, Trial, attachment_of, label};
use crate::own_variables::OwnVariables;

pub(super) async fn switch(
    change: &mut Change,
    app: &App,
    old: ResourceAttachment,
    copy_id: &str,
    notes: &Notes,
) -> Result<Trial> {
    let copy = store::resource::get(change.sql(), store::parse_uuid(copy_id)?).await?;
    let mut own = OwnVariables::of(change.sql(), app, &old).await?;
    let redirected = if notes.is_restore() { redirect(&mut own, &copy) } else { None };
    let former_name = resources::replace(change, app, &old, copy_id).await?;

    let mut messages = if store::instance::is_lost(change.sql(), &old.resource.id).await? {
        vec![describe_lost_original(&old, &former_name)]
    } else {
        vec![describe_old_copy(&old, &former_name, own.names())]
    };
    messages
        .extend(redirected.map(|names| format!("These variables of yours now lead to the restored copy: {names}.")));
    if !store::credentials::get(change.sql(), &old.resource.id).await?.read_only.is_empty() {
        messages.push(
            "The read-only address still leads to the old copy: `flynn resource read-only` makes a new one.".to_owned(),
        );
    }

    let description = format!("{} {}", notes.title(), label(&old));
    let new_release_id = releases::renew_stopped_as(change, app, own.release, &description).await?.id;
    let old_release_id = app.release_id.clone();
    Ok(Trial { old_name: old.name, was_main: old.is_main, old_release_id, new_release_id, messages })
}

/// Says where the old data is, and which of the app's own variables still lead there.
fn describe_old_copy(old: &ResourceAttachment, former_name: &str, own_variables: Option<String>) -> String {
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

fn describe_lost_original(old: &ResourceAttachment, former_name: &str) -> String {
    format!(
        "The lost resource stays attached as {former_name}, so that you can restore it again. \
         `flynn resource remove {} {former_name}` removes it.",
        old.provider_name
    )
}

/// Points the app's own URLs at the copy, and returns their names.
fn redirect(own: &mut OwnVariables<'_>, copy: &Resource) -> Option<String> {
    let id = TenantId::parse(&copy.external_id)?;
    let password = copy.env.get(id.instance.engine.password_variable)?;

    // The record of the copy lacks `DATABASE_URL` if another engine provides that.
    own.redirect_urls(&id.variables(password));
    own.names_with(password)
}

/// Replaces each earlier release whose own variables have a URL of the old database.
pub(super) async fn redirect_earlier_releases(
    change: &mut Change,
    app: &App,
    copy_id: &str,
    old_id: &str,
) -> Result<()> {
    // A controller of an earlier version may have detached the old resource since the switch.
    let attached = flynn_core::app_data::attachments::settle(change.sql(), app).await?;
    let Some(old) = attached.iter().find(|it| it.resource.id == old_id) else { return Ok(()) };
    let copy = store::resource::get(change.sql(), store::parse_uuid(copy_id)?).await?;

    let data = AppData::of(change.sql(), app).await?.without_resource(old_id);
    let formations = store::formation::of_app(change.sql(), app.uuid()?).await?;
    for stored in store::release::of_app(change.sql(), app.uuid()?).await? {
        let stored = stored.object;
        let is_running = formations.iter().any(|it| it.release_id == stored.id && has_jobs(it));
        if is_running || stored.app_id != app.id {
            continue;
        }

        let original = data.add_to(stored);
        let mut own = OwnVariables::in_release(original.clone(), old);
        redirect(&mut own, &copy);
        if own.release != original {
            releases::supersede(change, app, &own.release).await?;
        }
    }
    Ok(())
}

/// Returns the sentence that says where the copy stays.
pub(super) async fn switch_back(
    change: &mut Change,
    app: &App,
    copy_id: &str,
    old_id: &str,
    trial: Trial,
) -> Result<String> {
    // The copy comes first, because it has to give up the name and the role.
    let new = attachment_of(change.sql(), app, copy_id).await?;
    let old = attachment_of(change.sql(), app, old_id).await?;
    let new =
        ResourceAttachment { name: format!("RESTORED_{:.8}", new.resource.id.to_uppercase()), is_main: false, ..new };
    let old = ResourceAttachment { name: trial.old_name, is_main: trial.was_main, ..old };
    let switch = if old.is_main {
        format!("`flynn resource promote {}` switches", new.name)
    } else {
        format!(
            "`flynn resource attach {prefix} --as UNUSED --no-restart` and `flynn resource attach {} --as {prefix}` switch",
            new.name,
            prefix = old.name
        )
    };
    let message = format!(
        "The restored copy stays attached as {name}, with what the app has written to it. \
         {switch} to it, and `flynn resource remove {} {name}` deletes it.",
        new.provider_name,
        name = new.name
    );
    let description = format!("Undo the restore of {}", label(&old));
    resources::set_attachments(change, app, &[new, old]).await?;

    // The release from before the switch has the app's own variables as they were.
    let before = match ReleaseUuid::parse(&trial.old_release_id) {
        Ok(id) => store::release::get_including_deleted(change.sql(), id).await?,
        Err(_) => Default::default(),
    };
    releases::renew_stopped_as(change, app, before, &description).await?;

    // A rollback passes over a failed release. The app's own variables in this one lead to the copy.
    store::history::mark_failed(change.sql(), app.uuid()?, ReleaseUuid::parse(&trial.new_release_id)?).await?;
    Ok(message)
}
