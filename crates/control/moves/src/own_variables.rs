//! Finds the variables that people have set themselves and that lead to a resource, such as a URL with added options.
//!
//! A move replaces only the variables that the resource provides. Through any other, the app would keep using the old database.

use flynn_core::app_data::AppData;
use flynn_store::{self as store, HasUuid as _, Result};
use flynn_types::controller::{App, ResourceAttachment};
use flynn_types::engine::Engine;
use flynn_types::error::ApiError;
use sqlx::PgConnection;

use crate::counts::has_jobs;

/// Returns the names as a list for a sentence, or `None` if there are none.
///
/// The password is the sign, because every way to reach the database needs it, and no other resource has the same.
pub(crate) async fn names(
    sql: &mut PgConnection,
    app: &App,
    attachment: &ResourceAttachment,
) -> Result<Option<String>> {
    let engine = Engine::of_provider(&attachment.provider_name);
    let password = engine.and_then(|engine| attachment.resource.env.get(engine.password_variable));
    let Some(password) = password.filter(|password| !password.is_empty()) else { return Ok(None) };

    // The variables that would outlast a detachment also outlast a move.
    let stored = store::release::current_of(sql, app).await?.unwrap_or_default();
    let release = AppData::of(sql, app).await?.without_resource(&attachment.resource.id).add_to(stored);

    let mut names = Vec::new();
    for (name, _) in release.env.iter().filter(|(_, value)| value.contains(password)) {
        names.push(name.clone());
    }
    for (kind, process) in &release.processes {
        for (name, _) in process.env.iter().filter(|(_, value)| value.contains(password)) {
            names.push(format!("{name} (of {kind})"));
        }
    }
    Ok((!names.is_empty()).then(|| names.join(", ")))
}

/// Fails if the move would start the app's jobs with such a variable. A stopped app stays stopped, so its owners can set the
/// variable again first. As in any move, one-off and scheduled jobs keep running.
pub(crate) async fn check(sql: &mut PgConnection, app: &App, attachment: &ResourceAttachment) -> Result<()> {
    if !store::formation::of_app(sql, app.uuid()?).await?.iter().any(has_jobs) {
        return Ok(());
    }
    let Some(names) = names(sql, app, attachment).await? else { return Ok(()) };

    let text = format!(
        "{} would keep using the old database through these variables of its own: {names}. \
         Unset them, or scale the app to 0, move the resource, change them, and then start the app",
        app.name
    );
    Err(ApiError::conflict(text).into())
}
