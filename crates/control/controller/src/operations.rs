//! Continues the long operations of all kinds.

use std::time::Duration;

use flynn_background::{Outcome, Pass, Task};
use flynn_core::ApiState;
use flynn_operations::{Runner, Timing};
use flynn_store::{Error, Result};

/// Finds the operations of a controller that has died. Their apps may be stopped until then.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn task(api: &ApiState) -> Task {
    let mut kinds = flynn_moves::kinds(api);
    kinds.push(flynn_instances::rotation(api));
    kinds.push(crate::scale_out::kind(api));
    kinds.push(flynn_projects::kind(api));
    kinds.extend(flynn_previews::kinds(api));
    kinds.push(flynn_promotions::kind(api));
    let runner = Runner::new(api.pool.clone(), kinds, Timing::default(), api.tasks.clone(), api.shutdown.clone());

    let pass = Claiming { api: api.clone(), runner, is_bootstrapped: !api.mode.is_cluster() };
    Task::with_state("operations", POLL_INTERVAL, pass).woken_by(&api.wakeups.operations)
}

struct Claiming {
    api: ApiState,
    runner: Runner,
    is_bootstrapped: bool,
}

impl Pass for Claiming {
    type Error = Error;

    async fn run(&mut self) -> Result<Outcome> {
        // The operations of a restored backup must not start their apps before the apps' data is back.
        if !self.is_bootstrapped {
            self.is_bootstrapped = flynn_instances::is_bootstrapped(&self.api).await?;
        }
        if self.is_bootstrapped {
            self.runner.claim_due().await?;
        }
        Ok(Outcome::Done)
    }
}
