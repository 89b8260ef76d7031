//! Switches the stopped app to a restored copy, and back if the app does not start there.

use flynn_store::{Error, Result};

use super::{load, pause};
use crate::effects::Effects;
use crate::notes::Notes;

/// Stops all jobs of the app. From here until the app is proven, only the jobs of its formations start.
pub(super) async fn stop(effects: &dyn Effects, mut notes: Notes) -> Result<()> {
    notes.holds_jobs = true;
    pause::stop(effects, notes).await?;
    effects.stop_one_off_jobs().await
}

pub(super) async fn to_copy(effects: &dyn Effects, mut notes: Notes) -> Result<()> {
    if notes.trial.is_some() {
        return Ok(());
    }

    let mut transaction = effects.begin().await?;
    let (mut app, old) = load::check_unchanged(&mut *transaction, &notes).await?;
    transaction.check_quota(&app, &notes).await?;

    let trial = transaction.switch(&app, old, copy_id(&notes)?, &notes).await?;
    app.release_id.clone_from(&trial.new_release_id);
    pause::end(&mut *transaction, &app, &mut notes).await?;

    notes.trial = Some(trial);
    transaction.commit(&notes).await
}

/// Waits until the app runs on the copy, and only then rules out switching back.
pub(super) async fn confirm(effects: &dyn Effects, mut notes: Notes) -> Result<()> {
    if notes.has_switched {
        return Ok(());
    }

    // A job may have been on its way to a host during the first stop, or come from a controller of an earlier version.
    effects.stop_one_off_jobs().await?;
    effects.wait_until_started(&notes.scale_requests).await?;

    let trial = notes.trial.take().ok_or(Error::NotFound)?;
    notes.has_switched = true;
    notes.holds_jobs = false;

    let mut transaction = effects.begin().await?;
    if let Some(app) = transaction.lock_app().await? {
        transaction.redirect_earlier_releases(&app, copy_id(&notes)?, &notes).await?;
    }
    transaction.make_irreversible(copy_id(&notes)?, &trial).await?;
    transaction.commit(&notes).await
}

/// Undoes [`to_copy`], and leaves the app stopped. If this fails for good, the app keeps the copy as a whole.
pub(super) async fn back(effects: &dyn Effects, mut notes: Notes) -> Result<()> {
    if notes.trial.is_none() {
        return Ok(());
    }

    if notes.pause.is_none() {
        let mut transaction = effects.begin().await?;
        let app = pause::lock_app(&mut *transaction).await?;
        pause::begin(&mut *transaction, &app, &mut notes).await?;
        transaction.commit(&notes).await?;
    }
    effects.wait_until_scaled(&notes.scale_requests).await?;
    effects.stop_one_off_jobs().await?;

    let mut transaction = effects.begin().await?;
    let app = pause::lock_app(&mut *transaction).await?;
    pause::check_still_stopped(&mut *transaction, &app, &notes).await?;

    let trial = notes.trial.take().ok_or(Error::NotFound)?;
    transaction.switch_back(&app, copy_id(&notes)?, &notes, trial).await?;
    transaction.commit(&notes).await
}

fn copy_id(notes: &Notes) -> Result<&str> {
    notes.copy_id.as_deref().ok_or(Error::NotFound)
}
