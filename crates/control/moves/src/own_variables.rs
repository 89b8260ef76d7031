//! Finds the variables that people have set themselves and that lead to a resource, such as a URL with added options.
//!
//! A move replaces only the variables that the resource provides. Through any other, the app would keep using the old database.

use std::collections::BTreeSet;

use flynn_core::app_data::AppData;
use flynn_store::{self as store, HasUuid as _, Result};
use flynn_types::controller::{App, ResourceAttachment};
use flynn_types::engine::Engine;
use flynn_types::error::ApiError;
use sqlx::PgConnection;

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

    let stored = store::release::current_of(sql, app).await?.unwrap_or_default();
    let release = AppData::of(sql, app).await?.add_to(stored);
    let provided = attachment.variables();
    let of_app = release.env.iter().filter(|(name, value)| provided.get(*name) != Some(value));
    let of_process_types = release.processes.values().flat_map(|process| &process.env);

    let leading_there = of_app.chain(of_process_types).filter(|(_, value)| value.contains(password.as_str()));
    let names: BTreeSet<_> = leading_there.map(|(name, _)| name.as_str()).collect();
    Ok((!names.is_empty()).then(|| Vec::from_iter(names).join(", ")))
}

/// Fails if the move would start the app's jobs with such a variable. A stopped app stays stopped, so its owners can set the
/// variable anew before anything writes.
pub(crate) async fn check(sql: &mut PgConnection, app: &App, attachment: &ResourceAttachment) -> Result<()> {
    let Some(names) = names(sql, app, attachment).await? else { return Ok(()) };
    let formations = store::formation::of_app(sql, app.uuid()?).await?;
    if formations.iter().flat_map(|formation| formation.processes.values()).all(|count| *count == 0) {
        return Ok(());
    }

    let text = format!(
        "{} would keep using the old database through variables that you have set: {names}. \
         Scale the app to 0, move the resource, set those variables anew, and then start the app",
        app.name
    );
    Err(ApiError::conflict(text).into())
}
