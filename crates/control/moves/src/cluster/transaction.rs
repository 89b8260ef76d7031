//! The transactions of the steps, in the controller's database.

use std::collections::BTreeMap;

use async_trait::async_trait;
use flynn_core::quota::{self, Demand};
use flynn_core::{ApiState, formations, resources};
use flynn_instances::tenant;
use flynn_operations::Attempt;
use flynn_store::{self as store, Change, Error, HasUuid as _, NewEvent, ReleaseUuid, Result, invalid};
use flynn_types::controller::{App, EventType, Formation, Resource, ResourceAttachment, ScaleRequest};
use flynn_types::engine::{Engine, TenantId};
use flynn_types::operation::{RESULT_RELEASE, RESULT_RESOURCE};

use super::attachments;
use crate::effects::Transaction;
use crate::notes::{Notes, Trial};

pub(super) struct SqlTransaction<'a> {
    pub(super) api: &'a ApiState,
    pub(super) attempt: &'a Attempt,
    pub(super) change: Change,
}

#[async_trait]
impl Transaction for SqlTransaction<'_> {
    async fn lock_app(&mut self) -> Result<Option<App>> {
        let app = match store::app::lock(self.change.sql(), &self.attempt.app_id.to_string()).await {
            Err(Error::NotFound) => return Ok(None),
            app => app?,
        };
        Ok((!store::app::is_being_deleted(self.change.sql(), app.uuid()?).await?).then_some(app))
    }

    async fn check_replaceable(&mut self, app: &App, notes: &Notes) -> Result<ResourceAttachment> {
        notes.check_replaceable(self.change.sql(), app).await
    }

    async fn check_quota(&mut self, app: &App, notes: &Notes) -> Result<()> {
        match notes.quota_memory_bytes {
            Some(memory_bytes) => quota::check(self.change.sql(), app, Demand::of_database(memory_bytes)).await,
            None => Ok(()),
        }
    }

    async fn formations(&mut self, app: &App) -> Result<Vec<Formation>> {
        store::formation::of_app(self.change.sql(), app.uuid()?).await
    }

    async fn scale_to_zero(&mut self, app: &App, formation: &Formation) -> Result<ScaleRequest> {
        let release_id = ReleaseUuid::parse(&formation.release_id)?;
        let release = store::release::get_including_deleted(self.change.sql(), release_id).await?;
        let zeros = formation.processes.keys().map(|kind| (kind.clone(), 0)).collect();
        formations::put_back(&mut self.change, app, &release, zeros, None).await
    }

    async fn scale_up(&mut self, app: &App, formation: Formation) -> Result<Option<ScaleRequest>> {
        let Formation { release_id, mut processes, mut tags, .. } = formation;
        let release = match store::release::get(self.change.sql(), ReleaseUuid::parse(&release_id)?).await {
            Err(Error::NotFound) => return Ok(None),
            release => release?,
        };

        processes.retain(|kind, _| release.processes.contains_key(kind));
        tags.retain(|kind, _| release.processes.contains_key(kind));
        formations::put_back(&mut self.change, app, &release, processes, Some(tags)).await.map(Some)
    }

    async fn choose_tenant(&mut self, notes: &Notes, old: &ResourceAttachment) -> Result<TenantId> {
        let engine = Engine::of_provider(&old.provider_name);
        let engine = engine.ok_or_else(|| invalid("", "the provider makes no copies"))?;
        tenant::unused_id(self.change.sql(), engine, &notes.options()).await
    }

    async fn abandon_tenant(&mut self, id: &TenantId) -> Result<()> {
        store::instance::remove_after(self.change.sql(), id, 0.0).await
    }

    async fn record_copy(&mut self, app: &App, old: &ResourceAttachment, copy: Resource) -> Result<String> {
        tenant::check_leased(self.change.sql(), &copy.external_id).await?;
        Ok(resources::record_copy(&mut self.change, app, old, copy).await?.id)
    }

    async fn find_resource(&mut self, id: &str) -> Result<Option<Resource>> {
        match store::resource::get(self.change.sql(), store::parse_uuid(id)?).await {
            Err(Error::NotFound) => Ok(None),
            resource => resource.map(Some),
        }
    }

    async fn delete_resource(&mut self, resource: &Resource) -> Result<()> {
        let provider = store::resource::get_provider(self.change.sql(), &resource.provider_id).await?;
        resources::delete_data(self.change.sql(), &provider, resource).await?;
        store::resource::delete(self.change.sql(), store::parse_uuid(&resource.id)?).await?;
        self.change.emit(NewEvent::new(EventType::ResourceDeletion, &resource.id, resource));
        Ok(())
    }

    async fn switch(&mut self, app: &App, old: ResourceAttachment, copy_id: &str, notes: &Notes) -> Result<Trial> {
        attachments::switch(&mut self.change, app, old, copy_id, notes).await
    }

    async fn switch_back(&mut self, app: &App, copy_id: &str, notes: &Notes, trial: Trial) -> Result<()> {
        let message = attachments::switch_back(&mut self.change, app, copy_id, &notes.resource_id, trial).await?;
        Ok(self.attempt.add_message(self.change.sql(), &message).await?)
    }

    async fn redirect_earlier_releases(&mut self, app: &App, copy_id: &str, notes: &Notes) -> Result<()> {
        attachments::redirect_earlier_releases(&mut self.change, app, copy_id, &notes.resource_id).await
    }

    async fn make_irreversible(&mut self, copy_id: &str, trial: &Trial) -> Result<()> {
        let result = BTreeMap::from([(RESULT_RESOURCE, copy_id), (RESULT_RELEASE, &*trial.new_release_id)]);
        Ok(self.attempt.make_irreversible(self.change.sql(), &result, &trial.messages).await?)
    }

    async fn commit(self: Box<Self>, notes: &Notes) -> Result<()> {
        let Self { api, attempt, mut change } = *self;
        attempt.save(change.sql(), notes).await?;
        change.commit().await?;

        // The hosts' firewalls must let the app reach its new server, and an abandoned tenant must free its room.
        api.wakeups.instances.wake();
        Ok(())
    }
}
