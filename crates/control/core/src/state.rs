//! The state that all requests share.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use flynn_background::Wakeup;
use flynn_discoverd_client::Client as Discoverd;
use flynn_store::{Change, Result};
use sqlx::pool::PoolConnection;
use sqlx::{PgPool, Postgres};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::audit_limits::{RefusalLimiter, RepeatFilter};
use crate::config::Config;
use crate::events::Feed;
use crate::mode::Mode;

/// Handed to every handler.
#[derive(Clone)]
pub struct ApiState(Arc<Inner>);

pub struct Inner {
    pub config: Config,
    pub pool: PgPool,
    pub feed: Feed,
    pub mode: Mode,
    pub refusals: RefusalLimiter,
    pub repeats: RepeatFilter,
    /// The size of the list of services in discovery, as of this controller's last look.
    pub service_list_bytes: AtomicUsize,
    pub wakeups: Wakeups,
    pub task_results: flynn_background::Results,
    pub shutdown: CancellationToken,
    /// Work that continues after its client disconnects. Shutdown waits for it.
    pub tasks: TaskTracker,
}

/// A rule wakes the background tasks that its change concerns, after the commit.
#[derive(Default)]
pub struct Wakeups {
    /// Publishing the owners of services.
    pub services: Wakeup,
    /// Running scheduled jobs.
    pub schedules: Wakeup,
    /// Handing queued builds to receivers.
    pub builds: Wakeup,
    /// Making backups and archiving logs.
    pub backups: Wakeup,
    /// Stopping and purging deleted apps and resources.
    pub deletions: Wakeup,
    /// Publishing which apps use which database instances, and removing tenants.
    pub instances: Wakeup,
    /// Claiming long operations.
    pub operations: Wakeup,
    /// Scaling apps by their load.
    pub autoscaler: Wakeup,
    /// Creating, building and deleting previews.
    pub previews: Wakeup,
    /// Publishing the members of projects.
    pub projects: Wakeup,
    /// Applying the pushes to the branches that projects follow.
    pub project_pushes: Wakeup,
}

impl std::ops::Deref for ApiState {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl ApiState {
    pub fn new(config: Config, feed: Feed, pool: PgPool, mode: Mode, shutdown: CancellationToken) -> Self {
        Self(Arc::new(Inner {
            config,
            pool,
            feed,
            mode,
            refusals: Default::default(),
            repeats: Default::default(),
            service_list_bytes: AtomicUsize::default(),
            wakeups: Wakeups::default(),
            task_results: Default::default(),
            shutdown,
            tasks: TaskTracker::new(),
        }))
    }

    /// Returns `None` outside of a cluster. There, the requests that need a host fail.
    pub fn discoverd(&self) -> Option<&Discoverd> {
        self.mode.discovery().map(|discovery| &discovery.client)
    }

    /// A connection for reading.
    pub async fn sql(&self) -> Result<PoolConnection<Postgres>> {
        Ok(flynn_database::acquire(&self.pool).await?)
    }

    pub async fn change(&self) -> Result<Change> {
        Change::begin(&self.pool).await
    }

    /// Runs `work` to completion even if the client disconnects.
    pub async fn run_to_completion<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let done = self.tasks.spawn(flynn_store::draft::inherit(work)).await;
        done.unwrap_or_else(|err| {
            Err(flynn_types::error::ApiError::internal(format!("the request's task failed: {err}")).into())
        })
    }
}
