//! Chooses the controller that does the work.

use flynn_background::{Lock, Outcome};
use flynn_core::ApiState;
use flynn_store::Result;

/// Does the work unless another controller does, or the bootstrap has not ended.
pub(crate) async fn exclusively(api: &ApiState, lock: &str, work: impl Future<Output = Result<()>>) -> Result<Outcome> {
    if !flynn_instances::is_bootstrapped(api).await? {
        return Ok(Outcome::Done);
    }
    Lock::new(flynn_instances::LOCK_CLASS, lock).run(&api.pool, Box::pin(work)).await
}
