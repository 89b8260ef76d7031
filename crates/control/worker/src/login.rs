//! Gets the worker's user of the database from the controller.

use std::time::Duration;

use flynn_controller_client::{Client, ClientError};
use flynn_tasks::Backoff;
use flynn_types::database::WorkerLogin;
use flynn_types::error::with_causes;
use sqlx::{PgConnection, PgPool};
use tracing::{info, warn};

/// How often to look whether another login is needed.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Waits until the pool has a login, and returns that.
pub(crate) async fn wait(controller: &Client, pool: &PgPool) -> WorkerLogin {
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
    loop {
        match fetch(controller).await {
            Ok(login) => {
                apply(pool, &login);
                return login;
            }
            Err(err) => warn!(err = with_causes(&err), "cannot get a login for the database yet"),
        }
        tokio::time::sleep(backoff.pause()).await;
    }
}

/// Asks again while the login is the controller's own, and when the database refuses it.
pub(crate) async fn keep_current(controller: Client, pool: PgPool, mut login: WorkerLogin) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if !login.is_shared && pool.acquire().await.is_ok() {
            continue;
        }

        match fetch(&controller).await {
            Ok(fetched) if fetched == login => {}
            Ok(fetched) => {
                let former = if login.is_shared { pool.acquire().await.ok() } else { None };
                apply(&pool, &fetched);
                if let Some(connection) = former {
                    end_sessions(connection.detach()).await;
                }
                login = fetched;
            }
            Err(err) => warn!(err = with_causes(&err), "cannot renew the login for the database"),
        }
    }
}

/// Ends this worker's sessions of the controller's user, as a failover would. The one that listens would otherwise last for months.
async fn end_sessions(mut connection: PgConnection) {
    let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE usename = session_user AND client_addr = inet_client_addr() AND pid <> pg_backend_pid()";
    if let Err(err) = sqlx::query(end).execute(&mut connection).await {
        warn!(%err, "cannot end the sessions of the former login");
    }
}

async fn fetch(controller: &Client) -> Result<WorkerLogin, ClientError> {
    if let Some(login) = controller.worker_login().await? {
        return Ok(login);
    }

    // An update is going back to a controller of an earlier version, which shows workers its own release.
    let mut env = controller.current_release("controller").await?.env;
    let user = env.remove("PGUSER").unwrap_or_default();
    let password = env.remove("PGPASSWORD").unwrap_or_default().into();
    Ok(WorkerLogin { user, password, is_shared: true })
}

fn apply(pool: &PgPool, login: &WorkerLogin) {
    info!(user = login.user, is_shared = login.is_shared, "using this login for the database");
    let options = (*pool.connect_options()).clone();
    pool.set_connect_options(options.username(&login.user).password(login.password.expose()));
}
