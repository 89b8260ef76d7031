//! Deletes what has expired, and adds the site's route after its settings have changed.

use std::time::Duration;

use flynn_types::error::with_causes;
use tracing::warn;

use crate::api::dashboard;
use crate::error::Result;
use crate::state::ApiState;
use crate::store;

const PASS_INTERVAL: Duration = Duration::from_secs(3600);

/// Never returns.
pub(crate) async fn run(api: ApiState) {
    loop {
        if let Err(err) = add_route(&api).await {
            warn!(err = with_causes(&err), "cannot add the route at which people log in");
        }
        if let Err(err) = delete_expired(&api).await {
            warn!(err = with_causes(&err), "cannot delete expired tokens and entries of the audit log");
        }
        tokio::time::sleep(PASS_INTERVAL).await;
    }
}

/// A cluster in which nobody logs in leaves the name to apps. Its first invitation adds the route.
async fn add_route(api: &ApiState) -> Result<()> {
    let mut change = api.change().await?;
    let is_configured = api.config.single_sign_on.is_some() || !api.config.dashboard_domain.is_empty();
    if is_configured || !store::user::emails(change.sql()).await?.is_empty() {
        dashboard::ensure(api, &mut change).await?;
    }
    change.commit().await
}

/// Expired tokens stay for a while: their owners still find them in the list, and terminals outlast access tokens.
async fn delete_expired(api: &ApiState) -> Result<()> {
    let delete = sqlx::query(
        "WITH old_tokens AS (DELETE FROM tokens WHERE expires_at < now() - interval '7 days'),
           old_invitations AS (DELETE FROM invitations WHERE expires_at < now()),
           old_failures AS (DELETE FROM login_failures WHERE last_at < now() - interval '1 day')
         DELETE FROM audit_log WHERE created_at < now() - least($1, 100000) * interval '1 day'",
    );
    delete.bind(api.config.audit_retention_days).execute(&mut *api.sql().await?).await?;
    Ok(())
}
