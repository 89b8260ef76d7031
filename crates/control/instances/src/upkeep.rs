//! Publishes which apps may reach an instance, removes abandoned tenants, and loads the dumps of a restored backup.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_background::{Lock, Outcome, Task};
use flynn_core::ApiState;
use flynn_database::saved_dumps;
use flynn_store as store;
use flynn_store::Result;
use flynn_types::engine::{DATABASES, ResourceOptions, TenantId};
use flynn_types::error::ApiError;
use flynn_types::rotation::{DirectoryWithPasswords, password_hash};
use sqlx::{Connection as _, PgConnection};
use tracing::info;

use crate::cluster::{self, discoverd, request_error};
use crate::logins::Database;
use crate::{poolers, server, tenant};

/// Finds the work that another controller has left.
const PASS_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// A pass that has outlasted the wait for a server is loading a dump, so the failure of the pass before it is over.
const RECOVERY_PERIOD: Duration = Duration::from_secs(300);

pub fn tasks(api: &ApiState) -> Vec<Task> {
    // These are two tasks, so that loading a large dump does not keep a new resource out of the firewalls.
    let tasks = [
        Task::new("database-directory", PASS_INTERVAL, api.clone(), publish),
        Task::new("database-upkeep", PASS_INTERVAL, api.clone(), finish_work).recovered_after(RECOVERY_PERIOD),
    ];
    let tasks = tasks.map(|task| task.retry_after(RETRY_DELAY).woken_by(&api.wakeups.instances));
    tasks.into_iter().chain([poolers::task(api)]).collect()
}

async fn publish(api: ApiState) -> Result<Outcome> {
    // Read first, so that the write fails if another controller has published a later state meanwhile.
    let document = discoverd(&api)?.document::<DirectoryWithPasswords>(DATABASES);
    let stored = document.read().await.map_err(|err| ApiError::unavailable(err.to_string()))?;
    let (index, old) = stored.map(|revision| (revision.index, revision.value)).unwrap_or_default();

    let mut sql = api.sql().await?;
    let directory = store::instance::directory(&mut sql).await?;
    let new = DirectoryWithPasswords { directory, password_hashes: password_hashes(&mut sql).await? };
    drop(sql);

    if new != old {
        document.compare_and_set(index, new).await.map_err(|err| ApiError::unavailable(err.to_string()))?;
    }
    Ok(Outcome::Done)
}

/// Returns the hashes of the passwords that each rotated Redis accepts, oldest first.
async fn password_hashes(sql: &mut PgConnection) -> Result<BTreeMap<String, Vec<String>>> {
    let mut hashes = BTreeMap::new();
    for id in store::credentials::of_redis(sql).await? {
        // The two queries for one database could otherwise miss the password that a rotation moves between them.
        let mut transaction = sql.begin_with("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
        let database = Database::find(&mut transaction, &id.to_string()).await?;
        let Some(tenant) = TenantId::parse(&database.resource.external_id) else { continue };

        let credentials = &database.credentials;
        let accepted =
            credentials.overlapping.iter().map(String::as_str).chain([database.password(), &credentials.next]);
        hashes.insert(tenant.instance.to_string(), accepted.filter(|it| !it.is_empty()).map(password_hash).collect());
    }
    Ok(hashes)
}

async fn finish_work(api: ApiState) -> Result<Outcome> {
    // Taking the lock costs a new connection, and there is hardly ever any work.
    let mut sql = api.sql().await?;
    if store::instance::due_removals(&mut sql).await?.is_empty() && saved_dumps::waiting(&mut sql).await?.is_empty() {
        return Ok(Outcome::Done);
    }
    drop(sql);

    Lock::new(cluster::LOCK_CLASS, "upkeep").run(&api.pool, remove_and_load(&api)).await
}

async fn remove_and_load(api: &ApiState) -> Result<()> {
    // One broken instance must not hold up the others.
    let mut result = Ok(());

    let due = store::instance::due_removals(&mut *api.sql().await?).await?;
    for id in due {
        match remove(api, &id).await {
            Ok(()) => drop(store::instance::cancel_removal(&mut *api.sql().await?, &id.to_string()).await?),
            Err(err) => result = Err(err),
        }
    }

    let waiting = saved_dumps::waiting(&mut *api.sql().await?).await?;
    for id in waiting {
        match load_saved_dump(api, &id).await {
            Ok(()) => store::instance::delete_dump(&mut *api.sql().await?, &id).await?,
            Err(err) => result = Err(err),
        }
    }
    result
}

async fn remove(api: &ApiState, id: &TenantId) -> Result<()> {
    if id.instance.dedicated.is_some() {
        server::delete(api, id.instance).await?;
        api.wakeups.instances.wake();
    } else if server::exists(api, id.instance).await? {
        let primary = server::primary(api, &id.instance.to_string()).await?;
        primary.tenant(&id.user, &id.database).remove().await.map_err(request_error)?;
    }
    store::instance::delete_dump(&mut *api.sql().await?, &id.to_string()).await
}

async fn load_saved_dump(api: &ApiState, external_id: &str) -> Result<()> {
    if !cluster::is_bootstrapped(api).await? {
        return Err(ApiError::unavailable("the databases of the backup wait for the end of the bootstrap").into());
    }
    let mut sql = api.sql().await?.detach();
    let resource =
        store::resource::list(&mut sql).await?.into_iter().find(|resource| resource.external_id == external_id);
    let Some((resource, id)) = resource.zip(TenantId::parse(external_id)) else { return Ok(()) };

    let options =
        ResourceOptions::of_instance(id.instance, &server::release_of(&mut sql, &id.instance.to_string()).await?);
    let limits = saved_dumps::limits(&mut sql, external_id).await?;
    tenant::restore(api, &resource, &options, saved_dumps::read(sql, external_id.to_owned())).await?;
    tenant::client(api, &resource).await?.set_limits(&limits).await.map_err(request_error)?;
    info!(resource = resource.id, "restored a database of the backup");
    Ok(())
}
