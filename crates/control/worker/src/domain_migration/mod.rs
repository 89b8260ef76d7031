//! Migrates the cluster to a new domain. Every step is safe to repeat, so an interrupted migration resumes: it reuses
//! the stored certificate, and skips updated apps and existing routes.

mod copy_routes;
mod redeploy_system_apps;

use flynn_certificate::CertificateError;
use flynn_controller_client::ClientError;
use flynn_database::encryption::{decrypt_json, encrypt_json};
use flynn_store::{self as store, NewEvent, Op};
use flynn_types::controller::{DomainMigration, DomainMigrationEvent, EventType, TlsCert};
use sqlx::PgPool;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::Context;
use crate::queue::{JobOutcome, Lease, LeaseError};

#[derive(Debug, thiserror::Error)]
enum MigrationError {
    #[error("the controller: {0}")]
    Controller(#[from] ClientError),
    #[error("the database: {0}")]
    Database(#[from] sqlx::Error),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error("the deployment of {app} timed out")]
    Timeout { app: &'static str },
    #[error("the deployment of {app} failed: {reason}")]
    Deployment { app: &'static str, reason: String },
    #[error("the worker is shutting down")]
    Stopped,
    #[error(transparent)]
    Lease(#[from] LeaseError),
}

impl From<store::Error> for MigrationError {
    fn from(err: store::Error) -> Self {
        Self::Database(err.into())
    }
}

/// Runs a migration until it finishes or another worker has to take over.
pub(crate) async fn run(context: &Context, id: &str, lease: &Lease, stop: &CancellationToken) -> JobOutcome {
    let Ok(id) = id.parse::<Uuid>() else { return JobOutcome::Done };
    let migration = match load_unfinished(&context.pool, id).await {
        Ok(Some(migration)) => migration,
        Ok(None) => return JobOutcome::Done,
        Err(err) => return JobOutcome::Failed(format!("the database: {err}")),
    };
    let migrator = Migrator { context, lease, stop };
    match migrator.migrate(id, migration.clone()).await {
        Ok(()) => JobOutcome::Recorded,
        Err(MigrationError::Lease(LeaseError::Lost)) => JobOutcome::Lost,
        Err(MigrationError::Stopped) => JobOutcome::Released,
        Err(failure) => {
            let text = failure.to_string();
            let event = event(&migration, text.clone());
            let insert = async { event.insert(&mut *context.pool.acquire().await?).await };
            if let Err(err) = insert.await {
                tracing::debug!(%err, "cannot write the failure event");
            }
            JobOutcome::Failed(text)
        }
    }
}

fn event(migration: &DomainMigration, error: String) -> NewEvent {
    let data = DomainMigrationEvent { domain_migration: Some(migration.clone()), error };
    NewEvent::new(EventType::DomainMigration, &migration.id, &data)
}

/// Performs the steps of one migration.
struct Migrator<'a> {
    context: &'a Context,
    lease: &'a Lease,
    stop: &'a CancellationToken,
}

impl Migrator<'_> {
    async fn migrate(&self, id: Uuid, mut migration: DomainMigration) -> Result<(), MigrationError> {
        let certificate = self.certificate(id, &mut migration).await?;
        for change in redeploy_system_apps::changes(&migration.domain, &certificate) {
            self.redeploy_app(&change).await?;
        }
        self.replace_former_certificates(&migration.domain, &certificate).await?;
        self.add_routes(&migration, &certificate).await?;
        self.finish(id, migration).await
    }

    /// Fails if the worker is shutting down or has lost the lease.
    async fn ensure_active(&self) -> Result<(), MigrationError> {
        if self.stop.is_cancelled() {
            return Err(MigrationError::Stopped);
        }
        Ok(self.lease.ensure_valid().await?)
    }

    /// Returns the new domain's certificate. Issues and stores one if the migration has none.
    async fn certificate(&self, id: Uuid, migration: &mut DomainMigration) -> Result<TlsCert, MigrationError> {
        if let Some(existing) = &migration.tls_cert {
            return Ok(existing.clone());
        }
        self.ensure_active().await?;
        let domain = &migration.domain;
        let issued = flynn_certificate::issue(&[domain.clone(), format!("*.{domain}")])?;
        let update = sqlx::query(
            "UPDATE domain_migrations SET tls_cert = coalesce(tls_cert, $2) WHERE migration_id = $1 RETURNING tls_cert",
        );
        let row = update.bind(id).bind(encrypt_json("tls_cert", &issued)).fetch_one(&self.context.pool).await?;
        let stored: TlsCert = decrypt_json(&row, "tls_cert")?;
        migration.tls_cert = Some(stored.clone());
        Ok(stored)
    }

    /// Marks the migration as finished, writes its last event and deletes its job, in one transaction.
    async fn finish(&self, id: Uuid, mut migration: DomainMigration) -> Result<(), MigrationError> {
        let mut transaction = self.context.pool.begin().await?;
        self.lease.finish_in(&mut transaction).await?;
        let update = sqlx::query_scalar::<_, chrono::DateTime<chrono::Utc>>(
            "UPDATE domain_migrations SET finished_at = now() WHERE migration_id = $1 RETURNING finished_at",
        );
        migration.finished_at = Some(update.bind(id).fetch_one(&mut *transaction).await?.into());
        event(&migration, String::new()).op(Op::Update).insert(&mut transaction).await?;
        Ok(transaction.commit().await?)
    }
}

/// Loads a migration. Returns `None` if it has finished.
async fn load_unfinished(pool: &PgPool, id: Uuid) -> Result<Option<DomainMigration>, sqlx::Error> {
    Ok(store::cluster::unfinished_migration(&mut *pool.acquire().await?, id).await?)
}
