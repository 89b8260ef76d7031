//! Keeps one masked copy of a parent's data, and replaces it each night.

use chrono::{DateTime, NaiveDate, TimeDelta, Utc};
use flynn_core::ApiState;
use flynn_store::{self as store, AppUuid, Error, HasUuid as _, Result};
use flynn_types::preview::Seed;
use uuid::Uuid;

use crate::child;
use crate::parent::Parent;
use crate::set_up::{self, Notes};
use crate::table::{self, StoredSeed};

/// The time of day, in UTC, at which seeds are replaced.
const REFRESH_TIME: TimeDelta = TimeDelta::hours(4);
/// Further seeds wait, so that slow masking commands leave room for the operations of other apps.
const CONCURRENT_SEEDS: i64 = 2;

/// The seeds that were made with the parent's present settings, newest first.
pub(crate) struct Seeds(Vec<StoredSeed>);

fn day_of(time: DateTime<Utc>) -> NaiveDate {
    (time - REFRESH_TIME).date_naive()
}

fn fits(seed: &StoredSeed, parent: &Parent) -> bool {
    parent.needs_seed() && seed.team == parent.owned.team && seed.mask == parent.settings.mask
}

impl Seeds {
    pub(crate) async fn of(api: &ApiState, parent: &Parent) -> Result<Self> {
        let mut seeds = table::seeds(&mut *api.sql().await?, parent.owned.id).await?;
        seeds.retain(|seed| fits(seed, parent));
        Ok(Self(seeds))
    }

    pub(crate) fn usable(&self) -> Option<&StoredSeed> {
        self.0.iter().find(|seed| seed.is_ready)
    }

    /// A failed refresh is not repeated before the next night, because each one reads the whole database.
    fn is_due(&self, parent: &Parent) -> bool {
        let is_old = |seed: &StoredSeed| seed.is_stale || day_of(seed.created_at) < day_of(Utc::now());
        parent.needs_seed() && self.0.first().is_none_or(|newest| !newest.is_in_progress() && is_old(newest))
    }

    pub(crate) fn describe(&self, parent: &Parent) -> Seed {
        let error = parent.missing_consent().or(self.0.first().map(|newest| newest.error.as_str()));
        Seed {
            copied_at: self.usable().map(|seed| seed.created_at.into()),
            is_refreshing: self.is_due(parent) || self.0.iter().any(StoredSeed::is_in_progress),
            error: error.unwrap_or_default().to_owned(),
        }
    }
}

/// Takes the next steps, and returns whether more follow soon. With `is_being_copied`, a preview may be reading a replaced seed.
pub(crate) async fn advance(
    api: &ApiState,
    id: AppUuid,
    parent: Option<&Parent>,
    is_being_copied: bool,
) -> Result<bool> {
    let mut is_busy = false;
    let mut has_ready = false;
    let seeds = table::seeds(&mut *api.sql().await?, id).await?;
    for (position, mut seed) in seeds.into_iter().enumerate() {
        observe(api, id, &mut seed).await?;
        let is_wanted = parent.is_some_and(|parent| fits(&seed, parent));
        if is_wanted && seed.error.is_empty() && (!has_ready || is_being_copied) {
            is_busy |= has_ready || !seed.is_ready;
            has_ready |= seed.is_ready;
            continue;
        }

        // Only the error of the last attempt stays, without its half-masked data.
        match seed.app_id {
            Some(app_id) => {
                is_busy = true;
                discard(api, id, &mut seed, app_id).await?;
            }
            None if is_wanted && position == 0 => {}
            None => seed.delete(&mut *api.sql().await?).await?,
        }
    }

    let Some(parent) = parent.filter(|_| !is_busy) else { return Ok(is_busy) };
    let is_due = Seeds::of(api, parent).await?.is_due(parent);
    if is_due && table::count_seeds_in_progress(&mut *api.sql().await?).await? < CONCURRENT_SEEDS {
        begin(api, parent).await?;
    }
    Ok(is_due)
}

/// Records the end of the seed's operation, and notices if somebody has taken the seed's app away.
async fn observe(api: &ApiState, parent: AppUuid, seed: &mut StoredSeed) -> Result<()> {
    let (Some(app_id), Some(operation_id)) = (seed.app_id, seed.operation_id) else { return Ok(()) };
    let sql = &mut *api.sql().await?;

    if store::access::get_all(sql, &[app_id]).await?.iter().all(|owned| owned.team != seed.team) {
        seed.app_id = None;
        seed.is_ready = false;
        if seed.error.is_empty() {
            return seed.delete(sql).await;
        }
    } else if !seed.is_in_progress() {
        return Ok(());
    } else {
        match set_up::outcome(sql, app_id, operation_id).await? {
            None => return Ok(()),
            Some(Ok(())) => seed.is_ready = true,
            Some(Err(error)) => seed.error = error,
        }
    }
    seed.save(sql, parent).await
}

/// The seed stops being ready first, so that no preview copies a database that is half deleted.
async fn discard(api: &ApiState, parent: AppUuid, seed: &mut StoredSeed, app_id: AppUuid) -> Result<()> {
    if seed.error.is_empty() {
        seed.is_ready = false;
        seed.is_stale = true;
        seed.error = "the seed was discarded".to_owned();
        seed.save(&mut *api.sql().await?, parent).await?;
    }
    child::purge(api, &[app_id]).await
}

async fn begin(api: &ApiState, parent: &Parent) -> Result<()> {
    let mut seed = StoredSeed {
        id: Uuid::new_v4(),
        team: parent.owned.team.clone(),
        mask: parent.settings.mask.clone(),
        ..StoredSeed::default()
    };
    let (mut change, app) = match child::begin(api, parent, &format!("seed-{:.4}", seed.id.to_string()), false).await {
        Err(Error::Api(refusal)) if !refusal.retry => {
            seed.error = refusal.message;
            return seed.save(&mut *api.sql().await?, parent.owned.id).await;
        }
        created => created?,
    };

    // The app has the real data until it is masked, and a developer must not change what masks it.
    store::access::update(change.sql(), app.uuid()?, &seed.team, true).await?;

    let parent_id = parent.owned.id.0;
    let notes =
        Notes { parent_id, is_seed: true, data_from: Some(parent_id), mask: seed.mask.clone(), ..Notes::default() };
    seed.app_id = Some(app.uuid()?);
    seed.operation_id = Some(set_up::start(change.sql(), app.uuid()?, &notes).await?);
    seed.save(change.sql(), parent.owned.id).await?;
    change.commit().await?;

    api.wakeups.operations.wake();
    Ok(())
}
