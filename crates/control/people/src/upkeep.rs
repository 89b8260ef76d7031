//! Deletes what has expired, and adds the site's route after its settings have changed.

use std::time::Duration;

use flynn_background::{Outcome, Task};
use flynn_core::ApiState;
use flynn_core::routes::dashboard;
use flynn_store as store;
use flynn_store::Result;

/// An expired token or invitation is refused anyway, so its row need not go at once.
const PASS_INTERVAL: Duration = Duration::from_secs(3600);
/// During a bootstrap, the controller runs before its app exists.
const RETRY_DELAY: Duration = Duration::from_secs(60);

pub fn tasks(api: &ApiState) -> Vec<Task> {
    vec![
        Task::new("dashboard-route", PASS_INTERVAL, api.clone(), add_route).retry_after(RETRY_DELAY),
        Task::new("expiry", PASS_INTERVAL, api.clone(), delete_expired).retry_after(RETRY_DELAY),
    ]
}

/// A cluster in which nobody logs in leaves the name to apps. Its first invitation adds the route.
async fn add_route(api: ApiState) -> Result<Outcome> {
    let mut change = api.change().await?;
    let is_configured = api.config.single_sign_on.is_some() || !api.config.dashboard_domain.is_empty();
    if is_configured || !store::user::emails(change.sql()).await?.is_empty() {
        dashboard::ensure(&api, &mut change).await?;
    }
    change.commit().await?;
    Ok(Outcome::Done)
}

/// Expired tokens stay for a while: their owners still find them in the list, and terminals outlast access tokens.
async fn delete_expired(api: ApiState) -> Result<Outcome> {
    let delete = sqlx::query(
        "WITH old_tokens AS (DELETE FROM tokens WHERE expires_at < now() - interval '7 days'),
           old_invitations AS (DELETE FROM invitations WHERE expires_at < now()),
           old_counts AS (DELETE FROM rate_limits WHERE started_at < now() - interval '1 hour'),
           old_failures AS (DELETE FROM login_failures WHERE last_at < now() - interval '1 day')
         DELETE FROM audit_log WHERE created_at < now() - least($1, 100000) * interval '1 day'",
    );
    delete.bind(api.config.audit_retention_days).execute(&mut *api.sql().await?).await?;
    Ok(Outcome::Done)
}
