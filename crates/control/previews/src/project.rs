//! Creates the project of a preview and its apps.

use flynn_core::releases;
use flynn_project_file::app_name;
use flynn_projects::{StoredProject, previews};
use flynn_store::{self as store, Change, HasUuid as _, Result};
use flynn_types::controller::{App, Release};
use sqlx::PgConnection;

use crate::routes::{self, Routes};
use crate::{child, variables};

/// Returns the service that reviewers open: the main one, or else the first public one, such as a proxy in front of it.
pub(crate) async fn linked_service(
    sql: &mut PgConnection,
    original: &StoredProject,
    main: &str,
) -> Result<Option<String>> {
    for (service, member) in original.members.get_key_value(main).into_iter().chain(&original.members) {
        if routes::is_public(sql, &member.owned.app).await? {
            return Ok(Some(service.clone()));
        }
    }
    Ok(None)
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
) -> Result<(Change, App)> {
    let counterpart = original.members.get(service).map(|member| &member.owned.app);
    let new = child::modelled_on(counterpart.unwrap_or(&App::default()), app_name(&copy.name, service), routes.is_fork);
    let (mut change, app) = child::begin_creation(routes.api, routes.parent, new).await?;
    copy.add_member(change.sql(), service, app.uuid()?).await?;

    // A new service is built like the main one.
    let deployed = store::release::current_of(change.sql(), counterpart.unwrap_or(&routes.parent.owned.app))
        .await?
        .unwrap_or_default();
    if let Some(builder) = variables::builder(&routes.parent.settings, &deployed, routes.is_fork) {
        let release = Release { processes: [builder].into(), ..Release::default() };
        releases::renew_stopped_as(&mut change, &app, release, "Copy the settings for builds").await?;
    }

    if let Some(counterpart) = counterpart
        && routes::is_public(change.sql(), counterpart).await?
    {
        routes.add(&mut change, counterpart, &app).await?;
    }
    Ok((change, app))
}
