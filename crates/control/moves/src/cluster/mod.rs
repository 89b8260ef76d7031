//! Carries the steps out in a real cluster.

mod attachments;
mod one_off_jobs;
mod scaling;
mod transaction;
mod uptime;

use std::sync::Arc;

use async_trait::async_trait;
use flynn_core::ApiState;
use flynn_core::operations::run_step;
use flynn_instances::tenant::{self, PendingDump};
use flynn_operations::{Attempt, Kind, Progress, StepError};
use flynn_store::{self as store, AppUuid, Error, HasUuid as _, Result};
use flynn_types::controller::{Resource, ScaleRequest};
use flynn_types::engine::{InstanceName, TenantId};
use flynn_types::operation::{RESOURCE_MOVE, RESOURCE_RESTORE};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};

use self::transaction::SqlTransaction;
use crate::counts::has_jobs;
use crate::effects::{Effects, Transaction};
use crate::notes::Notes;
use crate::steps;

/// Returns the move and the restore, for the controller's runner.
pub fn kinds(api: &ApiState) -> Vec<Arc<dyn Kind>> {
    let kind = |name| Arc::new(Replacement { api: api.clone(), name }) as Arc<dyn Kind>;
    vec![kind(RESOURCE_MOVE), kind(RESOURCE_RESTORE)]
}

struct Replacement {
    api: ApiState,
    name: &'static str,
}

#[async_trait]
impl Kind for Replacement {
    fn name(&self) -> &'static str {
        self.name
    }

    async fn run(&self, attempt: &Attempt) -> Result<(), StepError> {
        let (cluster, notes) = (Cluster { api: &self.api, attempt }, attempt.data()?);
        run_step(attempt, steps::run(&cluster, &attempt.step, notes).boxed()).await
    }

    async fn undo(&self, attempt: &Attempt) -> Result<(), StepError> {
        let (cluster, notes) = (Cluster { api: &self.api, attempt }, attempt.data()?);
        run_step(attempt, steps::undo(&cluster, &attempt.step, notes).boxed()).await
    }
}

struct Cluster<'a> {
    api: &'a ApiState,
    attempt: &'a Attempt,
}

#[async_trait]
impl Effects for Cluster<'_> {
    async fn begin(&self) -> Result<Box<dyn Transaction + '_>> {
        Ok(Box::new(SqlTransaction { api: self.api, attempt: self.attempt, change: self.api.change().await? }))
    }

    async fn load(&self, notes: &Notes, old: &Resource, id: TenantId) -> Result<Resource> {
        if notes.is_restore() {
            check_takes_writes(self.api, old, id.instance).await?;
        }

        let options = notes.options();
        let dump = counted(flynn_backups::dump_of(self.api, old, &options), self.attempt.progress.clone());
        Box::pin(tenant::create_as(self.api, id, &options, Some(dump))).await
    }

    async fn wait_until_scaled(&self, requests: &[ScaleRequest]) -> Result<()> {
        scaling::wait_until_scaled(self.api, requests).await
    }

    async fn wait_until_started(&self, requests: &[ScaleRequest]) -> Result<()> {
        let api = self.api;
        let app = store::access::get(&mut *api.sql().await?, AppUuid(self.attempt.app_id)).await?.app;
        let starting = async {
            scaling::wait_until_scaled(api, requests).await?;
            let formations = store::formation::of_app(&mut *api.sql().await?, app.uuid()?).await?;
            if formations.iter().any(has_jobs) { uptime::wait_until_proven(api, &app).await } else { Ok(()) }
        };

        match starting.await {
            Err(Error::Api(mut error)) if !error.retry => {
                error.message = format!("{} does not start on the restored copy: {}", app.name, error.message);
                Err(error.into())
            }
            started => started,
        }
    }

    async fn stop_one_off_jobs(&self) -> Result<()> {
        one_off_jobs::stop(self.api, &self.attempt.app_id.to_string()).await
    }

    async fn wait_for_one_off_jobs(&self) -> Result<()> {
        one_off_jobs::wait_until_ended(self.api, &self.attempt.app_id.to_string()).await
    }
}

/// Fails within seconds if the copy is to go into the resource's own instance, and that instance is what was lost.
async fn check_takes_writes(api: &ApiState, old: &Resource, instance: InstanceName) -> Result<()> {
    // Another instance may have yet to start.
    if TenantId::parse(&old.external_id).is_none_or(|id| id.instance != instance) {
        return Ok(());
    }

    match flynn_instances::primary(api, &instance.to_string()).await {
        Err(Error::Api(mut error)) if error.is_no_primary() => {
            error.message.push_str(". To restore into a new server, add --dedicated, and --memory for its size");
            Err(error.into())
        }
        found => found.map(drop),
    }
}

fn counted(dump: PendingDump<'_>, progress: Progress) -> PendingDump<'_> {
    Box::pin(async move {
        let (chunks, limits) = dump.await?;
        Ok((chunks.inspect_ok(move |chunk| progress.add(chunk.len())).boxed(), limits))
    })
}
