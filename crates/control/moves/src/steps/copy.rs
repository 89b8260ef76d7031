//! Copies the database of a stopped app, and switches the app to the copy for good. This is the main step of a move.

use flynn_store::Result;

use super::{load, pause};
use crate::effects::Effects;
use crate::notes::Notes;

pub(super) async fn copy_and_switch(effects: &dyn Effects, mut notes: Notes) -> Result<()> {
    if notes.has_switched {
        return Ok(());
    }
    let copy = load::into_new_tenant(effects, &mut notes).await?;

    let mut transaction = effects.begin().await?;
    let (mut app, old) = load::check_unchanged(&mut *transaction, &notes).await?;
    let copy_id = load::record(&mut *transaction, &app, &old, copy, &mut notes).await?;

    let trial = transaction.switch(&app, old, &copy_id, &notes).await?;
    app.release_id.clone_from(&trial.new_release_id);
    pause::end(&mut *transaction, &app, &mut notes).await?;

    notes.has_switched = true;
    notes.holds_jobs = false;
    transaction.make_irreversible(&copy_id, &trial).await?;
    transaction.commit(&notes).await
}
