//! Everything that the steps do to the world. The module `cluster` has the real effects, and the simulator has its own.

use async_trait::async_trait;
use flynn_store::Result;
use flynn_types::controller::{App, Formation, Resource, ResourceAttachment, ScaleRequest};
use flynn_types::engine::TenantId;

use crate::notes::{Notes, Trial};

/// The effects of one attempt. Nothing here is fenced, so a controller that has lost the operation may still call it.
#[async_trait]
pub trait Effects: Sync {
    async fn begin(&self) -> Result<Box<dyn Transaction + '_>>;

    /// Creates the tenant, and fills it through `flynn_instances::load`. Its lease runs until the resource is recorded.
    async fn load(&self, notes: &Notes, old: &Resource, id: TenantId) -> Result<Resource>;

    /// Waits until the scheduler has fulfilled the requests, or until newer ones have replaced them.
    async fn wait_until_scaled(&self, requests: &[ScaleRequest]) -> Result<()>;

    /// Like [`Self::wait_until_scaled`], and then waits until the jobs have stayed up as long as a deployment requires.
    async fn wait_until_started(&self, requests: &[ScaleRequest]) -> Result<()>;

    /// Waits until the app's one-off and scheduled jobs have exited.
    async fn stop_one_off_jobs(&self) -> Result<()>;

    /// Waits until the app's one-off and scheduled jobs have ended by themselves. Fails after a timeout.
    async fn wait_for_one_off_jobs(&self) -> Result<()>;
}

/// A transaction in the controller's database. Dropping it rolls it back.
#[async_trait]
pub trait Transaction: Send {
    /// Returns `None` if a controller of an earlier version has deleted the app, or has begun to.
    async fn lock_app(&mut self) -> Result<Option<App>>;

    /// Returns the resource's attachment, or the reason why a copy cannot replace it now.
    async fn check_replaceable(&mut self, app: &App, notes: &Notes) -> Result<ResourceAttachment>;

    /// Another request may have used the quota during the load.
    async fn check_quota(&mut self, app: &App, notes: &Notes) -> Result<()>;

    async fn formations(&mut self, app: &App) -> Result<Vec<Formation>>;

    async fn scale_to_zero(&mut self, app: &App, formation: &Formation) -> Result<ScaleRequest>;

    /// Returns `None` if the formation's release was deleted.
    async fn scale_up(&mut self, app: &App, formation: Formation) -> Result<Option<ScaleRequest>>;

    /// Returns the id for a tenant that has never existed.
    async fn choose_tenant(&mut self, notes: &Notes, old: &ResourceAttachment) -> Result<TenantId>;

    /// Ends the lease of a tenant without a resource, so that the tenant is removed in the background.
    async fn abandon_tenant(&mut self, id: &TenantId) -> Result<()>;

    /// Records a loaded tenant as a resource of no app, and returns its id. Fails if the tenant's lease has ended.
    async fn record_copy(&mut self, app: &App, old: &ResourceAttachment, copy: Resource) -> Result<String>;

    async fn find_resource(&mut self, id: &str) -> Result<Option<Resource>>;

    /// Also has the data removed.
    async fn delete_resource(&mut self, resource: &Resource) -> Result<()>;

    /// Attaches the copy under the name and role of the old resource, which stays attached, and creates a release.
    async fn switch(&mut self, app: &App, old: ResourceAttachment, copy_id: &str, notes: &Notes) -> Result<Trial>;

    /// Undoes [`Self::switch`]. The copy stays attached.
    async fn switch_back(&mut self, app: &App, copy_id: &str, notes: &Notes, trial: Trial) -> Result<()>;

    /// Keeps a rollback from leading the app to the old database through its own variables.
    async fn redirect_earlier_releases(&mut self, app: &App, copy_id: &str, notes: &Notes) -> Result<()>;

    /// Records the result, and rules out undoing the operation.
    async fn make_irreversible(&mut self, copy_id: &str, trial: &Trial) -> Result<()>;

    /// Saves the notes, and commits. Fails if another controller has taken over, or if a cancellation has overtaken the attempt.
    async fn commit(self: Box<Self>, notes: &Notes) -> Result<()>;
}
