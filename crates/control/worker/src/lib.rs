//! The worker runs the controller's background jobs: deployments, deletions and domain migrations.
//!
//! [`serve`] runs jobs from the queue in the controller's database, several at a time, and serves a health endpoint. It
//! changes apps, formations and releases through the controller's API, like any client. It uses the database directly
//! to read them, and to write events, deployment results and the queue. It shares `flynn-store` with the controller, and has
//! queries of its own only for the queue, for following a deployment, and for cleaning up.
//!
//! **Invariant:** a worker has neither the cluster's key nor that of the database, and its database role (`login`) leads to neither.
//! **Invariant:** one worker at a time runs a job, and it acts only under a valid lease.
//! **Invariant:** the planners and the state machine in [`deploy`] use no clock, socket or database.
//!
//! # The life of a deployment
//!
//! ```text
//! que_jobs ─► lease ─► observe ─► rollout_planner ─► state_machine ─► scale requests, release (controller API)
//!                       ▲            pure, no clock       │               │
//!                       └── events, by id ◄───────────────┼───────────────┘
//!                                                         └─► one transaction: result, last event, task removed
//! ```
//!
//! The worker derives each step from the jobs that are running, and stores only `deployments.failure`. A worker
//! recognises its own lease by the `locked_until` value that it wrote last.
//!
//! For apps, only the jobs of the new release decide the outcome, so old jobs may crash or hang. The new jobs must stay
//! up for the app's minimum uptime (`uptime_check`). An old job with a volume stops before its replacement starts.
//!
//! Database peers are replaced one at a time, on their volumes. Discovery and the formations guide that procedure,
//! because the task queue may live in the database that is being deployed. A rollback of a database is the same
//! procedure with the releases swapped.

#![forbid(unsafe_code)]

mod deletion;
pub mod deploy;
mod domain_migration;
mod history_retention;
mod login;
mod queue;
mod server;

use std::sync::Arc;

use flynn_controller_client::Client;
use flynn_database::tasks::Task;
use flynn_types::id::AppId;
use sqlx::PgPool;
use tokio_util::sync::CancellationToken;

pub use history_retention::{RetentionPolicy, prune};
use queue::{Job, JobOutcome, Lease, NotifyListener};
pub use server::{Config, Discovery, SLOTS, ServeError, serve};

/// The clients that all jobs share.
pub(crate) struct Context {
    pool: PgPool,
    controller: Client,
    blobstore: flynn_http::Client,
    notifications: NotifyListener,
    /// Finds database peers and log aggregators.
    discovery: Option<flynn_discoverd_client::Client>,
}

impl Context {
    /// Runs the handler for the job's class.
    async fn work(&self, job: Job, lease: Arc<Lease>, stop: CancellationToken) -> JobOutcome {
        match Task::parse(&job.class, &job.args) {
            Ok(Task::Deployment(task)) => deploy::run(self, &job, task.id, lease, stop).await,
            Ok(Task::AppDeletion(app)) => deletion::app(self, app.id, &lease).await,
            Ok(Task::AppGarbageCollection(task)) => deletion::old_releases(self, AppId::new(task.app_id), &lease).await,
            Ok(Task::DomainMigration(migration)) => domain_migration::run(self, *migration, &lease, &stop).await,
            Ok(Task::ReleaseCleanup(task)) => deletion::release_files(self, task, &lease).await,
            Err(err) => JobOutcome::Failed(err.to_string()),
        }
    }
}
