//! Creates the project of a preview and its apps.

use flynn_core::releases;
use flynn_project_file::app_name;
use flynn_projects::{StoredProject, previews};
use flynn_store::{self as store, AppUuid, Change, Error, HasUuid as _, Result};
use flynn_types::controller::{App, Release};
use sqlx::PgConnection;
use uuid::Uuid;

use crate::routes::{self, Routes};
use crate::{child, variables};

/// An app with its routes, in a transaction that is still open.
pub(crate) struct NewApp {
    pub(crate) change: Change,
    pub(crate) app: App,
    /// Empty for a private app.
    pub(crate) url: String,
}

/// Returns the name for a new preview of a project. It has a suffix if the usual name is taken, also for one of the apps.
pub(crate) async fn free_name(sql: &mut PgConnection, original: &StoredProject, preview: &str) -> Result<String> {
    let name = previews::name(original, preview);
    let mut is_taken = StoredProject::find(sql, &name).await?.is_some();
    for service in original.members.keys() {
        is_taken |= store::app::is_name_taken(sql, &app_name(&name, service)).await?;
    }
    Ok(if is_taken { previews::name(original, &child::with_random_suffix(preview)) } else { name })
}

/// Adds an app to `copy`. It is public only if the same app of the original is, so a pull request publishes nothing new.
pub(crate) async fn begin_app(
    routes: &Routes<'_>,
    original: &StoredProject,
    copy: &mut StoredProject,
    service: &str,
) -> Result<NewApp> {
    let counterpart = original.members.get(service).map(|member| &member.owned.app);
    let new = child::modelled_on(counterpart.unwrap_or(&App::default()), app_name(&copy.name, service), routes.is_fork);
    let (mut change, app) = child::begin_creation(routes.api, routes.parent, new).await?;
    copy.add_member(change.sql(), service, app.uuid()?).await?;

    let Some(counterpart) = counterpart else { return Ok(NewApp { change, app, url: String::new() }) };
    let deployed = store::release::current_of(change.sql(), counterpart).await?.unwrap_or_default();
    if let Some(builder) = variables::builder(&routes.parent.settings, &deployed, routes.is_fork) {
        let release = Release { processes: [builder].into(), ..Release::default() };
        releases::renew_stopped_as(&mut change, &app, release, "Copy the settings for builds").await?;
    }

    let mut url = String::new();
    if routes::is_public(change.sql(), counterpart).await? {
        url = routes.add(&mut change, counterpart, &app).await?;
    }
    Ok(NewApp { change, app, url })
}

/// A project vanishes by itself after its last app.
pub(crate) async fn app_ids(sql: &mut PgConnection, id: Uuid) -> Result<Vec<AppUuid>> {
    match StoredProject::get(sql, id).await {
        Err(Error::NotFound) => Ok(Vec::new()),
        found => Ok(found?.members.values().map(|member| member.owned.id).collect()),
    }
}
