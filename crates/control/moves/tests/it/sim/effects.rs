//! The effects of the steps on the simulated world.

use std::task::Poll;

use async_trait::async_trait;
use flynn_moves::{Effects, Notes, Transaction, Trial};
use flynn_store::{Error, Result};
use flynn_types::controller::{App, Formation, Resource, ResourceAttachment, ScaleRequest};
use flynn_types::engine::{Engine, InstanceName, TenantId};
use flynn_types::error::ApiError;
use flynn_types::operation::OperationState;

use super::world::{ORIGINAL, Records, SharedWorld, Start};
use super::{Mutation, load};

const UPTIME_TICKS: u32 = 5;

/// Lets everybody else act. The controller may crash or pause here.
pub(super) async fn next_tick() {
    let mut has_waited = false;
    std::future::poll_fn(|_| if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending })
        .await;
}

pub(super) fn transient(text: &str) -> Error {
    ApiError::unavailable(text).into()
}

pub(super) fn permanent(text: &str) -> Error {
    ApiError::conflict(text).into()
}

pub(super) struct SimulatedEffects {
    pub(super) world: SharedWorld,
    pub(super) term: i64,
    pub(super) direction: OperationState,
}

impl SimulatedEffects {
    fn is_mutated(&self, mutation: Mutation) -> bool {
        self.world.lock().is_mutated(mutation)
    }

    fn check_pending(&self, request: &ScaleRequest) -> Result<bool> {
        let mut world = self.world.lock();
        if world.records.requests.get(&request.release_id) != Some(&request.id) {
            return Ok(false);
        }

        if world.jobs_crash() && world.records.formations[&request.release_id].processes["web"] > 0 {
            Err(permanent("the jobs crash"))
        } else if world.fault(300, "the scheduler takes too long") {
            Err(permanent("timed out"))
        } else {
            Ok(true)
        }
    }

    fn store(&self, mut records: Records, notes: &Notes) -> Result<()> {
        let mut world = self.world.lock();
        let is_deposed = records.operation.term != self.term;
        let is_overtaken = !is_deposed && records.operation.operation.state != self.direction;
        if (is_deposed && !world.is_mutated(Mutation::NoFence))
            || (is_overtaken && !world.is_mutated(Mutation::NoFenceAtCancellation))
        {
            return Err(transient("fenced"));
        }
        if world.fault(20, "a failover rolls a transaction back") {
            return Err(transient("no database"));
        }

        records.operation.data = serde_json::json!(notes);
        world.records = records;
        world.check();
        if world.fault(20, "a failover hides a commit") { Err(transient("no database")) } else { Ok(()) }
    }
}

#[async_trait]
impl Effects for SimulatedEffects {
    async fn begin(&self) -> Result<Box<dyn Transaction + '_>> {
        next_tick().await;
        let records = self.world.lock().records.clone();
        Ok(Box::new(SimulatedTransaction { effects: self, records }))
    }

    async fn load(&self, _: &Notes, _: &Resource, id: TenantId) -> Result<Resource> {
        load::create_tenant(&self.world, &id.user).await?;
        Ok(Resource { id: id.user, ..Resource::default() })
    }

    async fn wait_until_scaled(&self, requests: &[ScaleRequest]) -> Result<()> {
        for request in requests {
            while self.check_pending(request)? && !self.is_mutated(Mutation::NoWaitForJobs) {
                next_tick().await;
            }
        }
        Ok(())
    }

    async fn wait_until_started(&self, requests: &[ScaleRequest]) -> Result<()> {
        self.wait_until_scaled(requests).await?;
        for _ in 0..UPTIME_TICKS {
            next_tick().await;
        }

        let stays_up = self.world.lock().start_on_copy == Start::Works;
        if stays_up || self.is_mutated(Mutation::NoUptimeCheck) { Ok(()) } else { Err(permanent("the jobs exit")) }
    }

    async fn stop_one_off_jobs(&self) -> Result<()> {
        next_tick().await;
        if !self.is_mutated(Mutation::OneOffJobsKeepRunning) {
            self.world.lock().jobs.retain(|job| job.release.is_some());
        }
        Ok(())
    }

    async fn wait_for_one_off_jobs(&self) -> Result<()> {
        let has_one_off_job = || self.world.lock().jobs.iter().any(|job| job.release.is_none());
        next_tick().await;
        while has_one_off_job() && !self.is_mutated(Mutation::NoWaitForOneOffJobs) {
            next_tick().await;
        }
        Ok(())
    }
}

/// The real ones lock the app and the operation, so nothing happens between the start of this one and its commit.
struct SimulatedTransaction<'a> {
    effects: &'a SimulatedEffects,
    records: Records,
}

impl SimulatedTransaction<'_> {
    fn now(&self) -> u64 {
        self.effects.world.lock().now
    }

    fn scale(&mut self, release: &str, count: i64) -> ScaleRequest {
        self.records.scale(release, count, !self.effects.is_mutated(Mutation::NoTimeInFormations))
    }

    /// Returns the id of the new release.
    fn promote(&mut self, resource: &str) -> Result<String> {
        *self.records.resources.get_mut(resource).ok_or_else(|| permanent("no such resource"))? = true;
        resource.clone_into(&mut self.records.main);
        self.records.release = format!("release{}", self.records.next_number());
        Ok(self.records.release.clone())
    }
}

#[async_trait]
impl Transaction for SimulatedTransaction<'_> {
    async fn lock_app(&mut self) -> Result<Option<App>> {
        Ok(Some(App { release_id: self.records.release.clone(), ..App::default() }))
    }

    async fn check_replaceable(&mut self, _: &App, _: &Notes) -> Result<ResourceAttachment> {
        Ok(ResourceAttachment::default())
    }

    async fn check_quota(&mut self, _: &App, _: &Notes) -> Result<()> {
        let is_used_up = self.effects.world.lock().fault(50, "another request uses the quota");
        if is_used_up { Err(permanent("no quota")) } else { Ok(()) }
    }

    async fn formations(&mut self, _: &App) -> Result<Vec<Formation>> {
        Ok(self.records.formations.values().cloned().collect())
    }

    async fn scale_to_zero(&mut self, _: &App, formation: &Formation) -> Result<ScaleRequest> {
        Ok(self.scale(&formation.release_id, 0))
    }

    async fn scale_up(&mut self, _: &App, formation: Formation) -> Result<Option<ScaleRequest>> {
        Ok(Some(self.scale(&formation.release_id, formation.processes["web"])))
    }

    async fn choose_tenant(&mut self, _: &Notes, _: &ResourceAttachment) -> Result<TenantId> {
        let user = format!("copy{}", self.records.next_number());
        Ok(TenantId {
            instance: InstanceName { engine: &Engine::MARIADB, dedicated: None },
            database: user.clone(),
            user,
        })
    }

    async fn abandon_tenant(&mut self, id: &TenantId) -> Result<()> {
        let now = self.now();
        self.records.remove_at(&id.user, now, now);
        Ok(())
    }

    async fn record_copy(&mut self, _: &App, _: &ResourceAttachment, copy: Resource) -> Result<String> {
        let is_leased = match self.records.removals.remove(&copy.id) {
            Some(due_at) => due_at > self.now(),
            None => self.effects.is_mutated(Mutation::NoLeaseCheck),
        };
        if !is_leased {
            return Err(transient("the copy was removed"));
        }

        self.records.resources.insert(copy.id.clone(), false);
        Ok(copy.id)
    }

    async fn find_resource(&mut self, id: &str) -> Result<Option<Resource>> {
        let Some(is_attached) = self.records.resources.get(id) else { return Ok(None) };
        let shows_app = *is_attached && !self.effects.is_mutated(Mutation::UsedCopyDeleted);
        let apps = Vec::from_iter(shows_app.then(|| "shop".to_owned()));
        Ok(Some(Resource { id: id.to_owned(), apps, ..Resource::default() }))
    }

    async fn delete_resource(&mut self, resource: &Resource) -> Result<()> {
        if !self.effects.is_mutated(Mutation::UnusedCopyKept) {
            let now = self.now();
            self.records.resources.remove(&resource.id);
            self.records.remove_at(&resource.id, now, now);
        }
        Ok(())
    }

    async fn switch(&mut self, _: &App, _: ResourceAttachment, copy_id: &str, _: &Notes) -> Result<Trial> {
        Ok(Trial { new_release_id: self.promote(copy_id)?, ..Trial::default() })
    }

    async fn switch_back(&mut self, _: &App, _: &str, _: &Notes, _: Trial) -> Result<()> {
        self.promote(ORIGINAL).map(drop)
    }

    async fn redirect_earlier_releases(&mut self, _: &App, _: &str, _: &Notes) -> Result<()> {
        Ok(())
    }

    async fn make_irreversible(&mut self, _: &str, _: &Trial) -> Result<()> {
        self.records.operation.is_irreversible = true;
        Ok(())
    }

    async fn commit(self: Box<Self>, notes: &Notes) -> Result<()> {
        let Self { effects, records } = *self;
        let stored = effects.store(records, notes);
        next_tick().await;
        stored
    }
}
