//! Drives a migration to a new domain. The controller makes each step, and the worker waits for the deployments between them.

use std::time::Duration;

use flynn_controller_client::ClientError;
use flynn_store::NewEvent;
use flynn_tasks::Backoff;
use flynn_types::controller::{Deployment, DeploymentEvent, DomainMigration, DomainMigrationEvent, EventType};
use sqlx::types::Json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::Context;
use crate::queue::{JobOutcome, Lease, LeaseError};

/// How long to wait for each deployment.
const DEPLOYMENT_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the controller may be unreachable. It is one of the redeployed apps.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
enum MigrationError {
    #[error("the controller: {0}")]
    Controller(#[from] ClientError),
    #[error("the database: {0}")]
    Database(#[from] sqlx::Error),
    #[error("the deployment of {app} timed out")]
    Timeout { app: String },
    #[error("the deployment of {app} failed: {reason}")]
    Deployment { app: String, reason: String },
    #[error("the worker is shutting down")]
    Stopped,
    #[error(transparent)]
    Lease(#[from] LeaseError),
}

/// Runs a migration until it finishes or another worker has to take over.
pub(crate) async fn run(
    context: &Context,
    migration: DomainMigration,
    lease: &Lease,
    stop: &CancellationToken,
) -> JobOutcome {
    if migration.id.parse::<Uuid>().is_err() {
        return JobOutcome::Done;
    }

    match migrate(context, &migration.id, lease, stop).await {
        Ok(()) => JobOutcome::Done,
        Err(MigrationError::Lease(LeaseError::Lost)) => JobOutcome::Lost,
        Err(MigrationError::Stopped) => JobOutcome::Released,
        Err(failure) => {
            report(context, migration, failure.to_string()).await;
            JobOutcome::Failed(failure.to_string())
        }
    }
}

async fn migrate(context: &Context, id: &str, lease: &Lease, stop: &CancellationToken) -> Result<(), MigrationError> {
    loop {
        if stop.is_cancelled() {
            return Err(MigrationError::Stopped);
        }
        lease.ensure_valid().await?;

        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        let step = async || context.controller.advance_domain_migration(id).await;
        let next = flynn_tasks::retry(backoff, CONTROLLER_TIMEOUT, stop, ClientError::is_retryable, step).await?;

        let Some(deployment) = next else { return Ok(()) };
        wait_until_complete(context, &deployment, stop).await?;
    }
}

async fn wait_until_complete(
    context: &Context,
    deployment: &Deployment,
    stop: &CancellationToken,
) -> Result<(), MigrationError> {
    let app = sqlx::query_scalar("SELECT name FROM apps WHERE app_id = $1::uuid").bind(&deployment.app_id);
    let app = app.fetch_one(&context.pool).await?;

    let deadline = Instant::now() + DEPLOYMENT_TIMEOUT;
    loop {
        let has_finished =
            sqlx::query_scalar("SELECT finished_at IS NOT NULL FROM deployments WHERE deployment_id = $1::uuid");
        match has_finished.bind(&deployment.id).fetch_optional(&context.pool).await {
            Ok(Some(false)) => {}
            Ok(_) => break,
            Err(err) => tracing::debug!(%err, "cannot read the deployment"),
        }

        if Instant::now() >= deadline {
            return Err(MigrationError::Timeout { app });
        }
        stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.ok_or(MigrationError::Stopped)?;
    }

    let last = sqlx::query_scalar::<_, Json<DeploymentEvent>>(
        "SELECT data FROM events WHERE object_type = 'deployment' AND object_id = $1 ORDER BY event_id DESC LIMIT 1",
    );
    let last = last.bind(&deployment.id).fetch_optional(&context.pool).await?;
    match last.map(|event| event.0.error).filter(|reason| !reason.is_empty()) {
        Some(reason) => Err(MigrationError::Deployment { app, reason }),
        None => Ok(()),
    }
}

/// Writes an event about a failed attempt.
async fn report(context: &Context, migration: DomainMigration, error: String) {
    let id = migration.id.clone();
    let data = DomainMigrationEvent { domain_migration: Some(migration), error };
    let event = NewEvent::new(EventType::DomainMigration, id, &data);

    let insert = async { event.insert(&mut *context.pool.acquire().await?).await };
    if let Err(err) = insert.await {
        tracing::debug!(%err, "cannot write the failure event");
    }
}
