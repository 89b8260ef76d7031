//! The limits of workers, which carry out deployments of all apps and must not reach the cluster's key.
//!
//! A worker sees no secret, and starts only what somebody else has asked to deploy. [`login`] gives it a database role that can do
//! no more than that.

use std::time::Duration;

use flynn_http::Client;
use flynn_store as store;
use flynn_store::{HasUuid as _, ReleaseUuid, Result, forbidden};
use flynn_types::controller::{App, NewJob, Strategy};
use flynn_types::database::{WORKER_ROLE_PREFIX, WorkerLogin};
use flynn_types::error::{ApiError, with_causes};
use flynn_types::rotation::SHARED_SUFFIX_LEN;
use http::Method;
use percent_encoding::percent_decode_str;
use sha2::{Digest as _, Sha256};
use sqlx::{ConnectOptions as _, Connection as _};

use crate::auth::{Caller, Component};
use crate::jobs::AttachMode;
use crate::state::ApiState;

const PLATFORM_SERVER_HOST: &str = "leader.postgres.discoverd";
const PLATFORM_PROVIDER: &str = "http://postgres-api.discoverd";
/// A worker asks again after this time.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The app of discovery in clusters of the Go implementation. A worker retires it.
const DISCOVERD_APP: &str = "discoverd";

fn is_worker(caller: &Caller) -> bool {
    caller.component() == Some(Component::Worker)
}

/// Refuses a worker that starts a release which is not being deployed.
pub async fn check_release(api: &ApiState, caller: &Caller, app: &App, release_id: &str) -> Result<()> {
    if !is_worker(caller) {
        return Ok(());
    }

    let release = ReleaseUuid::parse(release_id)?;
    if store::deployment::involves(&mut *api.sql().await?, app.uuid()?, release).await? {
        return Ok(());
    }
    Err(ApiError::conflict(format!("no unfinished deployment of {} has the release {release}", app.name)).into())
}

/// Refuses a worker that changes the settings of an app. They could give that app the cluster's keys.
pub fn check_app_update(caller: &Caller, app: &App) -> Result<()> {
    if is_worker(caller) && !(app.name == DISCOVERD_APP && app.is_system()) {
        return Err(forbidden("a worker may not change the settings of an app"));
    }
    Ok(())
}

/// Returns the one-off job to start. A worker may only try whether the new release of a database starts: with a declared command, and
/// without input.
pub async fn confine_job(api: &ApiState, caller: &Caller, app: &App, mode: AttachMode, job: NewJob) -> Result<NewJob> {
    if !is_worker(caller) {
        return Ok(job);
    }
    check_release(api, caller, app, &job.release_id).await?;
    if mode != AttachMode::Detached || app.strategy != Strategy::Sirenia.as_str() {
        return Err(forbidden("a worker may only try the release of a database"));
    }

    let release = store::release::get(&mut *api.sql().await?, ReleaseUuid::parse(&job.release_id)?).await?;
    let Some(process) = release.processes.into_values().find(|process| process.args == job.args) else {
        return Err(forbidden("a worker may only run a process type of the release"));
    };

    Ok(NewJob {
        release_id: release.id,
        release_env: true,
        args: process.args,
        env: process.env,
        resources: process.resources,
        profiles: process.profiles,
        data: job.data,
        ..NewJob::default()
    })
}

/// Returns the user of the database for a worker, and prepares its role.
///
/// Only the platform's own server creates such a role, and not before an update has reached that server. Until then, workers get
/// the controller's user, so that they can carry out the update.
pub async fn login(api: &ApiState, caller: &Caller) -> Result<WorkerLogin> {
    if !is_worker(caller) {
        return Err(forbidden("only a worker gets this login"));
    }

    let shared = controllers_login(api);
    let own = workers_login(&shared);
    let mut is_ready = false;
    if store::worker_role::exists(&mut *api.sql().await?, &own.user).await? {
        // Workers start without the provider, once it has done its part.
        store::worker_role::grant(&mut *api.sql().await?, &own.user).await?;
        is_ready = can_log_in(api, &own).await;
    }

    if !is_ready {
        if !create_role(api, &own).await? {
            return Ok(shared);
        }
        store::worker_role::grant(&mut *api.sql().await?, &own.user).await?;
    }
    Ok(own)
}

fn controllers_login(api: &ApiState) -> WorkerLogin {
    let options = api.pool.connect_options();
    let url = options.to_url_lossy();
    let password = percent_decode_str(url.password().unwrap_or_default()).decode_utf8_lossy();

    WorkerLogin { user: options.get_username().to_owned(), password: password.into_owned().into(), is_shared: true }
}

/// All controllers derive the same login, so it is stored nowhere.
fn workers_login(controller: &WorkerLogin) -> WorkerLogin {
    // The server counts the connections of users together if their names end alike.
    let owner = &controller.user;
    let suffix = owner.get(owner.len().saturating_sub(SHARED_SUFFIX_LEN)..).unwrap_or(owner);
    let digest = Sha256::digest(format!("worker:{}", controller.password.expose()));

    WorkerLogin {
        user: format!("{WORKER_ROLE_PREFIX}{suffix}"),
        password: hex::encode(&digest[..16]).into(),
        is_shared: false,
    }
}

async fn can_log_in(api: &ApiState, login: &WorkerLogin) -> bool {
    let options = (*api.pool.connect_options()).clone().username(&login.user).password(login.password.expose());
    let attempt = async { options.connect().await?.close().await };
    matches!(tokio::time::timeout(LOGIN_TIMEOUT, attempt).await, Ok(Ok(())))
}

/// Creates the role or sets its password. Returns false if the server cannot do that.
async fn create_role(api: &ApiState, login: &WorkerLogin) -> Result<bool> {
    if api.pool.connect_options().get_host() != PLATFORM_SERVER_HOST {
        return Ok(false);
    }

    let provider = Client::new(PLATFORM_PROVIDER).with_timeout(LOGIN_TIMEOUT);
    match provider.put_json(Method::PUT, "/worker-role", login).await {
        Ok(()) => Ok(true),
        Err(err) if err.status() == Some(404) => Ok(false),
        Err(err) => Err(ApiError::unavailable(format!("create the role of workers: {}", with_causes(&err))).into()),
    }
}
