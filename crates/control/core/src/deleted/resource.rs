//! Brings a deleted resource back.

use flynn_store as store;
use flynn_store::deleted::Deleted;
use flynn_store::{Change, Error, Result, invalid};
use flynn_types::controller::{App, EventType, Resource};
use flynn_types::deleted::Undeleted;
use uuid::Uuid;

use crate::app_data::attachments;
use crate::resources;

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
    resources::emit(change, EventType::Resource, &resource, std::slice::from_ref(&app.id));
    Ok(resource)
}
