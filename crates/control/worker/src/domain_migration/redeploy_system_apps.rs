//! Redeploys the system apps whose environment holds the domain or its certificate.

use std::time::Duration;

use flynn_controller_client::ClientError;
use flynn_store::{self as store, AppUuid};
use flynn_tasks::Backoff;
use flynn_types::controller::{DeploymentEvent, Release, TlsCert};
use flynn_types::id::{AppId, DeploymentId, ReleaseId};
use flynn_types::secret::Secret;
use sqlx::types::Json;
use tokio::time::Instant;
use uuid::Uuid;

use super::{MigrationError, Migrator};

/// How long to wait for a deployment that was already running.
const OTHER_DEPLOYMENT_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for the migration's own deployment.
const DEPLOYMENT_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the controller may be unreachable. It is one of the redeployed apps.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The desired environment variables of an app.
pub(super) struct EnvChange {
    app: &'static str,
    env: [(&'static str, Secret); 2],
}

/// Returns the changes in order: routes of new apps get the new domain before the router gets its certificate.
pub(super) fn changes(domain: &str, certificate: &TlsCert) -> [EnvChange; 2] {
    [
        EnvChange {
            app: "controller",
            env: [("DEFAULT_ROUTE_DOMAIN", domain.into()), ("CA_CERT", certificate.ca_cert.clone().into())],
        },
        EnvChange {
            app: "router",
            env: [("TLSCERT", certificate.cert.clone().into()), ("TLSKEY", certificate.key.clone().into())],
        },
    ]
}

impl EnvChange {
    /// Whether a release has all of the values.
    fn is_in(&self, release: &Release) -> bool {
        self.env.iter().all(|(name, value)| release.env.get(*name) == Some(value.expose()))
    }

    /// Returns a copy of `release` with the new values.
    fn applied(&self, release: &Release) -> Release {
        let mut next = Release { id: String::new(), created_at: None, ..release.clone() };
        next.env.extend(self.env.iter().map(|(name, value)| ((*name).to_owned(), value.expose().clone())));
        next
    }
}

impl Migrator<'_> {
    /// Deploys the app with the new values, unless it has them.
    pub(super) async fn redeploy_app(&self, change: &EnvChange) -> Result<(), MigrationError> {
        let controller = &self.context.controller;
        let Some(app) = self.retry(async || controller.app(change.app).await).await? else {
            tracing::info!(app = change.app, "domain migration skips an app that does not exist");
            return Ok(());
        };
        let app_id = AppId::new(&app.id);
        // An earlier attempt at this migration may have started it.
        if let Some(last) = self.unfinished_deployment(&app_id).await? {
            self.wait_for_deployment(change.app, &last, OTHER_DEPLOYMENT_TIMEOUT).await?;
        }
        let current = match self.retry(async || controller.current_release(&app.id).await).await {
            Ok(release) => release,
            Err(MigrationError::Controller(err)) if err.is_not_found() => return Ok(()), // it does not run
            Err(err) => return Err(err),
        };
        if change.is_in(&current) {
            return Ok(());
        }
        self.ensure_active().await?;
        let next = self.next_release(&app_id, change, &current).await?;
        self.ensure_active().await?;
        let response = self.retry(async || controller.deploy(&app.id, next.as_str()).await).await;
        let deployment = match response {
            Ok(deployment) if deployment.finished_at.is_some() => return Ok(()),
            Ok(deployment) => deployment.id.parse::<Uuid>().ok().map(DeploymentId::from),
            // The response may have been lost.
            Err(err) => match self.unfinished_deployment(&app_id).await? {
                Some(ours) => Some(ours),
                None => return Err(err),
            },
        };
        let Some(deployment) = deployment else { return Ok(()) };
        match self.wait_for_deployment(change.app, &deployment, DEPLOYMENT_TIMEOUT).await? {
            Some(reason) => Err(MigrationError::Deployment { app: change.app, reason }),
            None => Ok(()),
        }
    }

    /// Returns the release to deploy. Reuses one that an interrupted attempt created.
    async fn next_release(
        &self,
        app: &AppId,
        change: &EnvChange,
        current: &Release,
    ) -> Result<ReleaseId, MigrationError> {
        let controller = &self.context.controller;
        let existing = self.retry(async || controller.releases(app.as_str()).await).await?;
        let expected = change.applied(current);
        let same = |existing: &&Release| {
            existing.env == expected.env
                && existing.processes == expected.processes
                && existing.artifact_ids == expected.artifact_ids
        };
        if let Some(existing) = existing.iter().find(same) {
            return Ok(ReleaseId::new(&existing.id));
        }
        Ok(ReleaseId::new(self.retry(async || controller.create_release(&expected).await).await?.id))
    }

    async fn unfinished_deployment(&self, app: &AppId) -> Result<Option<DeploymentId>, MigrationError> {
        let sql = &mut *self.context.pool.acquire().await?;
        let found = store::deployment::unfinished(sql, AppUuid::parse(app.as_str())?).await?;
        Ok(found.map(|id| DeploymentId::from(id.0)))
    }

    /// Waits until a deployment finishes. Returns the reason if it failed.
    async fn wait_for_deployment(
        &self,
        app: &'static str,
        id: &DeploymentId,
        limit: Duration,
    ) -> Result<Option<String>, MigrationError> {
        let deadline = Instant::now() + limit;
        loop {
            if self.stop.is_cancelled() {
                return Err(MigrationError::Stopped);
            }
            let finished = sqlx::query_scalar::<_, bool>(
                "SELECT finished_at IS NOT NULL FROM deployments WHERE deployment_id = $1",
            );
            match finished.bind(id.uuid()).fetch_optional(&self.context.pool).await {
                Ok(Some(false)) => {}
                Ok(_) => return self.failure_of(id).await,
                Err(err) if Instant::now() >= deadline => return Err(err.into()),
                Err(err) => tracing::debug!(%err, "cannot read the deployment"),
            }
            if Instant::now() >= deadline {
                return Err(MigrationError::Timeout { app });
            }
            let _ = self.stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await;
        }
    }

    async fn failure_of(&self, id: &DeploymentId) -> Result<Option<String>, MigrationError> {
        let last = sqlx::query_scalar::<_, Json<DeploymentEvent>>(
            "SELECT data FROM events WHERE object_type = 'deployment' AND object_id = $1 ORDER BY event_id DESC LIMIT 1",
        );
        let last = last.bind(id.to_string()).fetch_optional(&self.context.pool).await?;
        Ok(last.map(|event| event.0.error).filter(|reason| !reason.is_empty()))
    }

    /// Retries a request while the controller is unreachable.
    pub(super) async fn retry<T, F>(&self, request: impl FnMut() -> F) -> Result<T, MigrationError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        Ok(flynn_tasks::retry(backoff, CONTROLLER_TIMEOUT, self.stop, ClientError::is_retryable, request).await?)
    }
}
