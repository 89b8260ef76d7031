//! Stops the app's jobs, and starts them again.

use flynn_store::Result;
use flynn_types::controller::App;
use flynn_types::error::ApiError;

use crate::counts::has_jobs;
use crate::effects::{Effects, Transaction};
use crate::notes::{Notes, Pause};

pub(super) async fn lock_app(transaction: &mut dyn Transaction) -> Result<App> {
    Ok(transaction.lock_app().await?.ok_or_else(|| ApiError::conflict("the app was deleted"))?)
}

/// Stops the app for a move. A one-off job may be in the middle of a migration or a restore, so the move waits for its end.
pub(super) async fn stop_after_one_off_jobs(effects: &dyn Effects, mut notes: Notes) -> Result<()> {
    // The app keeps running during this wait.
    if notes.pause.is_none() {
        notes.holds_jobs = true;
        effects.begin().await?.commit(&notes).await?;
        effects.wait_for_one_off_jobs().await?;
    }
    stop(effects, notes).await?;

    // A job may have been on its way to a host when the hold began.
    effects.wait_for_one_off_jobs().await
}

/// Stops the jobs of the app's formations.
pub(super) async fn stop(effects: &dyn Effects, mut notes: Notes) -> Result<()> {
    // A second attempt would take the zeros for the app's counts.
    if notes.pause.is_none() {
        let mut transaction = effects.begin().await?;
        let app = lock_app(&mut *transaction).await?;
        transaction.check_replaceable(&app, &notes).await?;
        begin(&mut *transaction, &app, &mut notes).await?;
        transaction.commit(&notes).await?;
    }
    effects.wait_until_scaled(&notes.scale_requests).await
}

/// Scales the app to zero, and notes its counts and the requests.
pub(super) async fn begin(transaction: &mut dyn Transaction, app: &App, notes: &mut Notes) -> Result<()> {
    let mut before = transaction.formations(app).await?;
    // The current release is scaled even if its counts are zero, because its last jobs may still be stopping.
    before.retain(|it| has_jobs(it) || (it.release_id == app.release_id && !it.processes.is_empty()));

    notes.scale_requests.clear();
    for formation in &before {
        notes.scale_requests.push(transaction.scale_to_zero(app, formation).await?);
    }

    let after = transaction.formations(app).await?;
    notes.pause = Some(Pause { release_id: app.release_id.clone(), before, after });
    Ok(())
}

/// Fails if a job may have run since the pause began. The app would lose sight of what that job has written.
pub(super) async fn check_still_stopped(transaction: &mut dyn Transaction, app: &App, notes: &Notes) -> Result<()> {
    let present = transaction.formations(app).await?;
    match &notes.pause {
        Some(pause) if present.iter().all(|formation| pause.after.contains(formation)) => Ok(()),
        _ => Err(ApiError::conflict(format!("{} was scaled during the {}", app.name, notes.verb())).into()),
    }
}

/// Restores the app's former counts, and notes the requests.
pub(super) async fn end(transaction: &mut dyn Transaction, app: &App, notes: &mut Notes) -> Result<()> {
    notes.scale_requests.clear();
    let Some(pause) = notes.pause.take() else { return Ok(()) };

    // Somebody has started the app through a controller of an earlier version. Their counts are the newer ones.
    if transaction.formations(app).await?.iter().any(has_jobs) {
        return Ok(());
    }

    for mut formation in pause.before {
        // The counts of the current release follow the app to its next one.
        if formation.release_id == pause.release_id {
            formation.release_id.clone_from(&app.release_id);
        }
        notes.scale_requests.extend(transaction.scale_up(app, formation).await?);
    }
    Ok(())
}

/// Undoes [`stop`].
pub(super) async fn start_again(effects: &dyn Effects, mut notes: Notes) -> Result<()> {
    let mut transaction = effects.begin().await?;
    let Some(app) = transaction.lock_app().await? else { return Ok(()) };
    if notes.pause.is_some() {
        end(&mut *transaction, &app, &mut notes).await?;
    }
    notes.holds_jobs = false;
    transaction.commit(&notes).await?;

    effects.wait_until_scaled(&notes.scale_requests).await
}
