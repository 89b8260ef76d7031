//! The state that all requests share.

use std::sync::Arc;

use flynn_discoverd_client::Client as Discoverd;
use sqlx::pool::PoolConnection;
use sqlx::{PgPool, Postgres};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::HealthCheck;
use crate::audit;
use crate::config::Config;
use crate::database::Change;
use crate::error::Result;
use crate::events::Feed;

/// Handed to every handler.
#[derive(Clone)]
pub(crate) struct ApiState(Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) config: Config,
    pub(crate) pool: PgPool,
    pub(crate) feed: Feed,
    /// Finds hosts. Without it, requests that need a host fail.
    pub(crate) discoverd: Option<Discoverd>,
    pub(crate) health_check: HealthCheck,
    pub(crate) refusals: audit::RefusalLimiter,
    pub(crate) repeats: audit::RepeatFilter,
    /// Wakes the task that publishes the owners of services.
    pub(crate) services_changed: tokio::sync::Notify,
    /// Wakes the task that runs scheduled jobs.
    pub(crate) schedules_changed: tokio::sync::Notify,
    /// Wakes the task that hands queued builds to receivers.
    pub(crate) builds_changed: tokio::sync::Notify,
    /// Wakes the tasks that make backups and archive logs.
    pub(crate) backups_changed: tokio::sync::watch::Sender<()>,
    /// Wakes the task that stops and purges deleted apps and resources.
    pub(crate) deletions_changed: tokio::sync::Notify,
    pub(crate) instances: crate::instances::Shared,
    pub(crate) recent_requests: crate::metrics::RecentRequests,
    pub(crate) shutdown: CancellationToken,
    /// Work that continues after its client disconnects. Shutdown waits for it.
    pub(crate) tasks: TaskTracker,
}

impl std::ops::Deref for ApiState {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl ApiState {
    pub(crate) fn new(
        config: Config,
        feed: Feed,
        pool: PgPool,
        discoverd: Option<Discoverd>,
        shutdown: CancellationToken,
    ) -> Self {
        let health_check = HealthCheck::default();
        let tasks = TaskTracker::new();
        Self(Arc::new(Inner {
            config,
            pool,
            feed,
            discoverd,
            health_check,
            refusals: Default::default(),
            repeats: Default::default(),
            services_changed: Default::default(),
            schedules_changed: Default::default(),
            builds_changed: Default::default(),
            backups_changed: Default::default(),
            deletions_changed: Default::default(),
            instances: Default::default(),
            recent_requests: Default::default(),
            shutdown,
            tasks,
        }))
    }

    /// A connection for reading.
    pub(crate) async fn sql(&self) -> Result<PoolConnection<Postgres>> {
        Ok(flynn_database::acquire(&self.pool).await?)
    }

    pub(crate) async fn change(&self) -> Result<Change> {
        Change::begin(&self.pool).await
    }

    /// Runs `work` to completion even if the client disconnects.
    pub(crate) async fn run_to_completion<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let done = self.tasks.spawn(audit::inherit(work)).await;
        done.unwrap_or_else(|err| {
            Err(flynn_types::error::ApiError::internal(format!("the request's task failed: {err}")).into())
        })
    }
}
