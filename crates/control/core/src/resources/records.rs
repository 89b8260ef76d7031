//! Records resources, and links them to apps.

use flynn_store as store;
use flynn_store::access::OwnedApp;
use flynn_store::{Change, Error, HasUuid as _, NewEvent, Result, forbidden, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{App, EventType, Provider, Resource, ResourceAttachment};
use flynn_types::error::{ApiError, ErrorCode};
use uuid::Uuid;

use crate::app_data::attachments;
use crate::app_data::owner::{Owner, replace_credential};
use crate::auth::Caller;
use crate::platform_guard::PlatformGuard;
use crate::state::ApiState;
use crate::{audit, operations};

const DATABASE_URL: &str = "DATABASE_URL";

/// Finds and locks apps by their names or ids.
pub(super) async fn lock_apps(change: &mut Change, references: &[String]) -> Result<Vec<App>> {
    let mut apps = Vec::new();
    for reference in references {
        let app = store::app::lock(change.sql(), reference).await.map_err(|err| match err {
            Error::NotFound => invalid("apps", format!("name no app: {reference}")),
            err => err,
        })?;
        apps.push(app);
    }
    Ok(apps)
}

pub(super) fn check_one_team(caller: &Caller, apps: &[OwnedApp]) -> Result<()> {
    if caller.is_bound_by_teams() && (apps.is_empty() || apps.iter().any(|app| app.team != apps[0].team)) {
        return Err(forbidden(
            "a resource belongs to apps of one team; only cluster administrators can make exceptions",
        ));
    }
    Ok(())
}

/// Emits one event for each app, or a single one if there are no apps.
pub fn emit(change: &mut Change, kind: EventType, resource: &Resource, apps: &[String]) {
    let event = || NewEvent::new(kind, &resource.id, resource);
    if apps.is_empty() {
        change.emit(event());
    }
    for app in apps {
        change.emit(event().app_str(app));
    }
}

/// Stores a resource, links it to its apps and emits the events.
pub(super) async fn save(
    change: &mut Change,
    id: Uuid,
    provider: &Provider,
    new: &Resource,
    apps: &[App],
    name: &str,
) -> Result<Resource> {
    store::deleted::remove(change.sql(), id).await?;
    if !store::instance::cancel_removal(change.sql(), &new.external_id).await? {
        return Err(ApiError::unavailable("this database is just being removed: try again in a minute").into());
    }
    store::resource::upsert(change.sql(), id, store::parse_uuid(&provider.id)?, new).await.map_err(|err| {
        if err.is_constraint("resources_provider_id_external_id_key") {
            let text = format!("the provider's resource {:?} is recorded already", new.external_id);
            ApiError::new(ErrorCode::ObjectExists, text).into()
        } else {
            err
        }
    })?;
    for app in apps {
        attachments::attach(change.sql(), app, id, name, false).await?;
    }
    let stored = store::resource::get(change.sql(), id).await?;
    emit(change, EventType::Resource, &stored, &stored.apps);
    Ok(stored)
}

/// Records a resource that is already provisioned, for example in another cluster.
pub async fn record(api: &ApiState, provider: &str, id: &str, mut input: Resource) -> Result<Resource> {
    if input.external_id.is_empty() {
        return Err(invalid("external_id", "must not be empty"));
    }
    let mut change = api.change().await?;
    let provider = store::resource::get_provider(change.sql(), provider).await?;
    let apps = lock_apps(&mut change, &input.apps).await?;
    keep_rotated_password(&mut change, &provider, id, &mut input).await?;
    let stored = save(&mut change, store::parse_uuid(id)?, &provider, &input, &apps, "").await?;
    change.commit().await?;
    api.wakeups.instances.wake();
    Ok(stored)
}

/// The record of a backup may have a password that was rotated since. The resource keeps its last one, also after a purge.
async fn keep_rotated_password(change: &mut Change, provider: &Provider, id: &str, saved: &mut Resource) -> Result<()> {
    let retired = store::credentials::lock(change.sql(), id).await?.retired;
    if retired.is_empty() {
        return Ok(());
    }

    let id = store::parse_uuid(id)?;
    let last = match store::resource::get_deleted(change.sql(), id).await? {
        Some(deleted) => deleted,
        None => store::resource::get(change.sql(), id).await?,
    };
    if let Some(owner) = Owner::of(&provider.name, &last) {
        for password in &retired {
            replace_credential(saved, password, owner.password);
        }
    }
    Ok(())
}

/// Records a copy that is to replace a resource, without attaching it. The caller holds the app's lock.
pub async fn record_copy(
    change: &mut Change,
    app: &App,
    old: &ResourceAttachment,
    mut copy: Resource,
) -> Result<Resource> {
    // Several engines offer `DATABASE_URL`, and the newest attachment has it. The copy must not take it from another engine.
    let attached = attachments::settle(change.sql(), app).await?;
    let offering = attached.iter().rev().find(|it| it.is_main && it.resource.env.contains_key(DATABASE_URL));
    let has_it_with_prefix = !old.is_main && old.resource.env.contains_key(DATABASE_URL);
    if offering.is_some_and(|it| it.provider_name != old.provider_name) && !has_it_with_prefix {
        copy.env.remove(DATABASE_URL);
    }

    let provider = store::resource::get_provider(change.sql(), &old.resource.provider_id).await?;
    save(change, Uuid::new_v4(), &provider, &copy, &[], "").await
}

/// Attaches a recorded copy with the original's name and role. The caller holds the app's lock.
///
/// Returns the name under which the original stays attached.
pub async fn replace(change: &mut Change, app: &App, old: &ResourceAttachment, copy_id: &str) -> Result<String> {
    let id = store::parse_uuid(copy_id)?;

    // The original of an earlier move has this name already.
    let former_name = flynn_types::operation::former_name(&old.resource.id);
    let name = if old.name == former_name { "" } else { &old.name };
    let old_id = store::parse_uuid(&old.resource.id)?;
    attachments::attach(change.sql(), app, old_id, &former_name, false).await?;
    attachments::attach(change.sql(), app, id, name, old.is_main).await?;

    let stored = store::resource::get(change.sql(), id).await?;
    for resource in [&old.resource, &stored] {
        emit(change, EventType::Resource, resource, std::slice::from_ref(&app.id));
    }
    Ok(former_name)
}

/// Sets the names and roles of attached resources, in this order. The caller holds the app's lock.
pub async fn set_attachments(change: &mut Change, app: &App, attachments: &[ResourceAttachment]) -> Result<()> {
    for attachment in attachments {
        store::attachment::save(change.sql(), app.uuid()?, attachment).await?;
        emit(change, EventType::Resource, &attachment.resource, std::slice::from_ref(&app.id));
    }
    Ok(())
}

/// Attaches a resource to an app, or changes its attachment. Without a name, the first resource of a provider becomes the main one.
pub async fn attach(
    api: &ApiState,
    caller: &Caller,
    app: &App,
    provider: &str,
    id: &str,
    name: &str,
    is_main: bool,
) -> Result<Resource> {
    let mut change = api.change().await?;
    store::resource::get_provider(change.sql(), provider).await?;
    let id = store::parse_uuid(id)?;

    // A move of either app must not come between the comparison of their teams and the commit.
    let mut ids = store::resource::get(change.sql(), id).await?.apps;
    ids.push(app.id.clone());
    ids.sort();
    lock_apps(&mut change, &ids).await?;

    audit::describe(format!("Change the attachment of the resource {id}"));
    if !store::resource::get(change.sql(), id).await?.apps.contains(&app.id) {
        let mut owners = caller.require_on_resource(change.sql(), Action::Deploy, id).await?;
        let origin: String = owners.first().map(|owner| format!(" of {}", owner.app.name)).unwrap_or_default();
        audit::describe(format!("Attach the resource {id}{origin} to {}", app.name));
        owners.push(store::access::get(change.sql(), app.uuid()?).await?);
        check_one_team(caller, &owners)?;
    }
    let app = store::app::lock(change.sql(), &app.id).await?;
    operations::check_not_held(change.sql(), &app.id).await?;
    operations::check_not_held(change.sql(), &id.to_string()).await?;
    attachments::attach(change.sql(), &app, id, name, is_main).await?;
    let stored = store::resource::get(change.sql(), id).await?;
    emit(&mut change, EventType::Resource, &stored, &[app.id]);
    change.commit().await?;
    api.wakeups.instances.wake();
    Ok(stored)
}

/// Other resources of the app, and other apps of the resource, stay linked.
pub async fn detach(api: &ApiState, guard: PlatformGuard, app: &App, provider: &str, id: &str) -> Result<Resource> {
    let mut change = api.change().await?;
    store::resource::get_provider(change.sql(), provider).await?;
    let id = store::parse_uuid(id)?;
    let resource = store::resource::get(change.sql(), id).await?;
    let app = &store::app::lock(change.sql(), &app.id).await?;
    operations::check_not_held(change.sql(), &app.id).await?;
    guard.check_resource_removal(change.sql(), app, &resource).await?;
    audit::describe(format!("Detach the resource {id} from {}", app.name));
    if !store::resource::detach(change.sql(), id, Some(app.uuid()?)).await? {
        return Err(Error::NotFound);
    }
    let stored = store::resource::get(change.sql(), id).await?;
    emit(&mut change, EventType::ResourceAppDeletion, &stored, std::slice::from_ref(&app.id));
    change.commit().await?;
    api.wakeups.instances.wake();
    Ok(stored)
}
