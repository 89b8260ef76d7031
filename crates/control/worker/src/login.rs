//! Gets the worker's user of the database from the controller.

use std::time::Duration;

use flynn_controller_client::{Client, ClientError};
use flynn_tasks::Backoff;
use flynn_types::database::WorkerLogin;
use flynn_types::error::with_causes;
use sqlx::PgPool;
use tokio_util::sync::CancellationToken;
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
///
/// A worker that no longer needs the controller's login shuts down, and the scheduler starts another. That ends its sessions of the
/// controller's user, and leaves no process that knows the password.
pub(crate) async fn keep_current(
    controller: Client,
    pool: PgPool,
    mut login: WorkerLogin,
    shutdown: CancellationToken,
) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if !login.is_shared && pool.acquire().await.is_ok() {
            continue;
        }

        match fetch(&controller).await {
            Ok(fetched) if fetched == login => {}
            Ok(fetched) if login.is_shared && !fetched.is_shared => {
                info!("restarting, because workers have a role of their own now");
                return shutdown.cancel();
            }
            Ok(fetched) => {
                apply(&pool, &fetched);
                login = fetched;
            }
            Err(err) => warn!(err = with_causes(&err), "cannot renew the login for the database"),
        }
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
