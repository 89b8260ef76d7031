//! Keeps a deleted resource out of reach, and brings it back.

use chrono::TimeDelta;
use flynn_types::controller::{App, EventType, Provider, Resource};
use flynn_types::deleted::Undeleted;
use flynn_types::engine::TenantId;
use sqlx::PgConnection;
use uuid::Uuid;

use super::KEPT_FOR;
use crate::app_data::attachments;
use crate::database::Change;
use crate::error::{Error, Result, invalid};
use crate::instances::{self, request_error, tenant};
use crate::state::ApiState;
use crate::store::deleted::{Deleted, NewDeleted};
use crate::store::{self, AppUuid};

/// The resource of another provider is due at once, because its credentials cannot be stopped.
pub(in crate::api) async fn keep_resource(
    sql: &mut PgConnection,
    provider: &Provider,
    resource: &Resource,
    app_id: AppUuid,
    is_part_of_app: bool,
) -> Result<()> {
    let kept_for = if instances::is_in_our_server(provider, resource) { KEPT_FOR } else { TimeDelta::zero() };
    let data = serde_json::Value::Null;
    store::deleted::insert(
        sql,
        NewDeleted { id: &resource.id, kind: &provider.name, app_id, is_part_of_app, kept_for, data },
    )
    .await
}

/// Stops or starts a dedicated instance. In a shared server, the tenant gets a password that nobody knows, or its own again.
pub(super) async fn set_usable(api: &ApiState, resource: &Resource, is_usable: bool) -> Result<()> {
    let instance = TenantId::parse(&resource.external_id).map(|id| id.instance);
    if let Some(dedicated) = instance.filter(|name| name.dedicated.is_some()) {
        return instances::set_running(api, dedicated, is_usable).await;
    }

    let own = resource.env.get(instance.map_or("PGPASSWORD", |name| name.engine.password_variable));
    let password = own.filter(|_| is_usable).cloned().unwrap_or_else(instances::random_name);
    tenant::client(api, resource).await?.ensure(&password).await.map_err(request_error)
}

pub(super) async fn undelete(change: &mut Change, deleted: &Deleted, name: &str) -> Result<(Undeleted, Vec<Resource>)> {
    let app = store::app::lock(change.sql(), &deleted.app_id.to_string()).await.map_err(|err| match err {
        Error::NotFound => invalid("", format!("the app {} is deleted too: undelete it first", deleted.object.app)),
        err => err,
    })?;
    let former = store::attachment::of_apps(change.sql(), &[deleted.app_id]).await?;
    let former =
        former.into_iter().find(|it| it.attachment.resource.id == deleted.object.id).map(|it| it.attachment.name);
    let name = if name.is_empty() { former.unwrap_or_default() } else { name.to_owned() };

    show(change, deleted.id).await?;
    let resource = attach(change, &app, deleted.id, &name, false).await?;
    Ok((Undeleted { app: app.name, warnings: Vec::new() }, vec![resource]))
}

pub(super) async fn show(change: &mut Change, id: Uuid) -> Result<()> {
    if let Some(resource) = store::resource::get_deleted(change.sql(), id).await? {
        store::resource::upsert(change.sql(), id, store::parse_uuid(&resource.provider_id)?, &resource).await?;
    }
    store::deleted::remove(change.sql(), id).await
}

pub(super) async fn attach(change: &mut Change, app: &App, id: Uuid, name: &str, is_main: bool) -> Result<Resource> {
    attachments::attach(change.sql(), app, id, name, is_main).await?;
    let resource = store::resource::get(change.sql(), id).await?;
    crate::api::resource::emit(change, EventType::Resource, &resource, std::slice::from_ref(&app.id));
    Ok(resource)
}
