//! Creates tenants, empty or as copies, and replaces their data.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use flynn_core::ApiState;
use flynn_database::saved_dumps;
use flynn_destination::streams::{self, Chunks};
use flynn_sirenia_client::{Client as PeerClient, TenantClient};
use flynn_store as store;
use flynn_store::{Result, invalid};
use flynn_types::controller::Resource;
use flynn_types::database::DatabaseLimits;
use flynn_types::engine::{Engine, InstanceName, PLATFORM_SERVER, ResourceOptions, TenantId};
use flynn_types::error::ApiError;
use flynn_types::rotation::DatabaseLogin;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt as _};
use sqlx::PgConnection;

use crate::cluster::{random_name, request_error};
use crate::load::{self, Disks as _, LoadError, Target};
use crate::room::InstanceDisks;
use crate::{poolers, readable, server};

/// Stops or starts a dedicated instance. In a shared server, the tenant gets a password that nobody knows, or its own again.
pub async fn set_usable(api: &ApiState, resource: &Resource, is_usable: bool) -> Result<()> {
    let instance = TenantId::parse(&resource.external_id).map(|id| id.instance);
    if let Some(dedicated) = instance.filter(|name| name.dedicated.is_some()) {
        return server::set_running(api, dedicated, is_usable).await;
    }

    // Setting the password would create an empty database.
    if store::instance::is_lost(&mut *api.sql().await?, &resource.id).await? {
        return Ok(());
    }

    let own = resource.env.get(instance.map_or("PGPASSWORD", |name| name.engine.password_variable));
    let password = own.filter(|_| is_usable).cloned().unwrap_or_else(random_name);
    let tenant = client(api, resource).await?;
    tenant.ensure(&password).await.map_err(request_error)?;
    set_further_users(api, &tenant, resource, is_usable).await
}

/// Creates or removes the users that a tenant has beside its owner.
async fn set_further_users(api: &ApiState, tenant: &TenantClient, resource: &Resource, are_usable: bool) -> Result<()> {
    let credentials = store::credentials::get(&mut *api.sql().await?, &resource.id).await?;
    for (login, password) in
        [(DatabaseLogin::Interim, credentials.interim), (DatabaseLogin::ReadOnly, credentials.read_only)]
    {
        let changed = match (password.is_empty(), are_usable) {
            (true, _) => continue,
            (false, true) => tenant.ensure_login(login, &password).await,
            (false, false) => tenant.remove_login(login).await,
        };
        changed.map_err(request_error)?;
    }
    Ok(())
}

/// A tenant is removed this long after the controller that was creating it has died.
const LEASE_SECONDS: f64 = 180.0;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);

/// A dump with the limits of its database. Nothing is read until the future is awaited.
pub type PendingDump<'a> = BoxFuture<'a, Result<(Chunks, DatabaseLimits)>>;

/// Gets the data that the options of a copy ask for. The backups crate provides this, because the data may be in a backup.
pub type DumpSource = for<'a> fn(&'a ApiState, &'a Resource, &'a ResourceOptions) -> PendingDump<'a>;

pub(crate) fn check_options(engine: &Engine, options: &ResourceOptions) -> Result<()> {
    let names_backup = options.backup.is_some();
    let names_time = options.at.is_some();
    let lacks_original = (names_backup || names_time) && options.copy_of.is_none();
    if lacks_original || (names_backup && names_time) {
        return Err(invalid("", "name a resource to copy, and either a backup or a time"));
    }
    if options.cache && engine.can_share {
        return Err(invalid("", "only a Redis can be a cache"));
    }
    match options.memory_bytes {
        Some(_) if engine.can_share && !options.dedicated => {
            Err(invalid("", "only a dedicated database has memory of its own"))
        }
        Some(bytes) if bytes < engine.min_memory => {
            Err(invalid("", format!("{} needs at least {}MB of memory", engine.provider, engine.min_memory >> 20)))
        }
        _ => Ok(()),
    }
}

/// Fails while the dump of a restored cluster waits for this resource, because a copy would lack that data.
pub async fn check_loaded(sql: &mut PgConnection, resource: &Resource) -> Result<()> {
    if saved_dumps::waiting(sql).await?.contains(&resource.external_id) {
        let text = format!("the resource {} is still being loaded from a backup: see `flynn-host status`", resource.id);
        return Err(ApiError::conflict(text).into());
    }
    Ok(())
}

/// Returns a resource that the caller has to record soon. Otherwise its tenant is removed again.
pub async fn create(
    api: &ApiState,
    engine: &'static Engine,
    options: &ResourceOptions,
    dump: Option<PendingDump<'_>>,
) -> Result<Resource> {
    let id = unused_id(&mut *api.sql().await?, engine, options).await?;
    // Boxed, because each caller up to the handler would hold copies of this large future on the stack.
    Box::pin(create_as(api, id, options, dump)).await
}

/// Chooses the names of a new tenant, and of its server if that is a dedicated one.
pub async fn unused_id(sql: &mut PgConnection, engine: &'static Engine, options: &ResourceOptions) -> Result<TenantId> {
    let instance = InstanceName { engine, dedicated: (options.dedicated || !engine.can_share).then(rand::random) };
    if instance.dedicated.is_some() && store::app::is_name_taken(sql, &instance.to_string()).await? {
        return Err(invalid("", "the random name of the new server is taken: try again"));
    }
    Ok(TenantId { instance, user: random_name(), database: random_name() })
}

/// Like [`create`], for a caller that has to know the id beforehand. Use each id only once.
pub async fn create_as(
    api: &ApiState,
    id: TenantId,
    options: &ResourceOptions,
    dump: Option<PendingDump<'_>>,
) -> Result<Resource> {
    let password = random_name();
    store::instance::remove_after(&mut *api.sql().await?, &id, LEASE_SECONDS).await?;

    let creating = async {
        let tenant = start_instance(api, id.instance, options, &password).await?.tenant(&id.user, &id.database);
        tenant.ensure(&password).await.map_err(request_error)?;

        // A controller that was paused may have created the tenant after its removal.
        store::instance::remove_after(&mut *api.sql().await?, &id, LEASE_SECONDS).await?;

        if let Some(dump) = dump {
            let (dump, limits) = dump.await?;
            fill(api, id.instance, &tenant, &password, dump, &limits).await?;
        }
        Result::<()>::Ok(())
    };
    let created = tokio::select! {
        created = creating => created,
        never = renew_lease(api, &id) => match never {},
    };

    if created.is_err() {
        abandon(api, &id).await?;
    }
    created.map(|()| Resource { external_id: id.to_string(), env: id.variables(&password), ..Resource::default() })
}

/// Fails unless the tenant from [`create_as`] still exists. Call this in the transaction that records its resource.
pub async fn check_leased(sql: &mut PgConnection, external_id: &str) -> Result<()> {
    let lease = sqlx::query("SELECT FROM tenant_removals WHERE external_id = $1 AND due_at > now() FOR UPDATE");
    match lease.bind(external_id).fetch_optional(sql).await? {
        Some(_) => Ok(()),
        None => Err(ApiError::unavailable("the copy was removed while its controller was paused").into()),
    }
}

/// A tenant behind the API of its primary.
struct RemoteTenant<'a> {
    client: &'a TenantClient,
    engine: &'a Engine,
    password: &'a str,
}

#[async_trait]
impl Target for RemoteTenant<'_> {
    fn engine(&self) -> &Engine {
        self.engine
    }

    async fn set_limits(&self, limits: &DatabaseLimits) -> Result<()> {
        self.client.set_limits(limits).await.map(drop).map_err(request_error)
    }

    async fn load(&self, dump: Chunks) -> Result<()> {
        self.client.load(self.password, dump).await.map_err(request_error)
    }

    async fn dump_with_counts(&self) -> Result<Chunks> {
        Ok(streams::from_body(self.client.dump_with_counts(true).await.map_err(request_error)?.bytes))
    }
}

/// Runs [`load::fill`] for an empty tenant of an instance.
pub async fn fill(
    api: &ApiState,
    instance: InstanceName,
    client: &TenantClient,
    password: &str,
    dump: Chunks,
    limits: &DatabaseLimits,
) -> Result<u64, LoadError> {
    let tenant = RemoteTenant { client, engine: instance.engine, password };
    Box::pin(load::fill(&tenant, &InstanceDisks { api, instance }, dump, limits)).await
}

/// Like [`fill`], in the platform's server during a bootstrap. No app runs yet, and the bootstrap sets the limits.
pub async fn load(client: &TenantClient, engine: &Engine, password: &str, dump: Chunks) -> Result<()> {
    Box::pin(load::load_and_verify(&RemoteTenant { client, engine, password }, dump)).await.map(drop)
}

pub async fn renew_lease(api: &ApiState, id: &TenantId) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        let _ = async { store::instance::remove_after(&mut *api.sql().await?, id, LEASE_SECONDS).await }.await; // the lease outlasts a failover
    }
}

/// Has a tenant without a resource removed in the background.
pub async fn abandon(api: &ApiState, id: &TenantId) -> Result<()> {
    store::instance::remove_after(&mut *api.sql().await?, id, 0.0).await?;
    api.wakeups.instances.wake();
    Ok(())
}

/// Finds a resource in an instance, or in the platform's own server.
pub async fn client(api: &ApiState, resource: &Resource) -> Result<TenantClient> {
    check_not_lost(api, resource).await?;
    let (server, user, database) = names_of(resource)?;
    Ok(server::primary(api, &server).await?.tenant(&user, &database))
}

/// Like [`client`], for the usage and the dump of a backup. Also finds the resource in a server that takes no writes.
pub async fn reader(api: &ApiState, resource: &Resource) -> Result<TenantClient> {
    check_not_lost(api, resource).await?;
    let (server, user, database) = names_of(resource)?;
    Ok(Box::pin(readable::peer(api, &server)).await?.tenant(&user, &database))
}

/// Returns the names of the server, the user and the database.
fn names_of(resource: &Resource) -> Result<(String, String, String)> {
    if let Some(id) = TenantId::parse(&resource.external_id) {
        return Ok((id.instance.to_string(), id.user, id.database));
    }
    let names = resource.external_id.trim_start_matches("/databases/").split_once(':');
    let (user, database) = names.ok_or_else(|| invalid("", "the resource is not in a server of this cluster"))?;
    Ok((PLATFORM_SERVER.to_owned(), user.to_owned(), database.to_owned()))
}

async fn check_not_lost(api: &ApiState, resource: &Resource) -> Result<()> {
    if store::instance::is_lost(&mut *api.sql().await?, &resource.id).await? {
        let text = format!(
            "the resource {} was lost with its server: `flynn resource restore --replace` brings its last copy back",
            resource.id
        );
        return Err(ApiError::conflict(text).into());
    }
    Ok(())
}

/// Replaces the data of a resource by a dump. Starts its instance if the cluster lacks that.
pub async fn restore(
    api: &ApiState,
    resource: &Resource,
    options: &ResourceOptions,
    dump: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> Result<()> {
    let id = TenantId::parse(&resource.external_id).ok_or_else(|| invalid("", "the resource is not in an instance"))?;
    let engine = id.instance.engine;
    let password =
        resource.env.get(engine.password_variable).ok_or_else(|| invalid("", "the resource has no password"))?;
    let tenant = start_instance(api, id.instance, options, password).await?.tenant(&id.user, &id.database);

    // A refusal must come before the present data is removed.
    InstanceDisks { api, instance: id.instance }.check_room().await?;

    // Until the data is complete, another password keeps the app from using half of it.
    let interim = if engine.can_share { random_name() } else { password.clone() };
    tenant.remove().await.map_err(request_error)?;
    tenant.ensure(&interim).await.map_err(request_error)?;
    fill(api, id.instance, &tenant, &interim, dump.boxed(), &DatabaseLimits::default()).await?;
    tenant.ensure(password).await.map_err(request_error)?;
    set_further_users(api, &tenant, resource, true).await?;
    store::instance::mark_refilled(&mut *api.sql().await?, &resource.id).await?;

    api.wakeups.instances.wake();
    Ok(())
}

/// Starts the instance of a resource in a restored cluster, with the settings that it had.
pub async fn start_server(api: &ApiState, resource: &Resource) -> Result<()> {
    let Some(TenantId { instance, .. }) = TenantId::parse(&resource.external_id) else {
        return Ok(()); // the platform's server runs already
    };
    let release = server::release_of(&mut *api.sql().await?, &instance.to_string()).await?;
    let options = ResourceOptions::of_instance(instance, &release);

    let password = resource.env.get(instance.engine.password_variable).map_or("", String::as_str);
    server::ensure(api, instance, &options, password).await.map(drop)
}

/// Starts the servers and the poolers of an instance unless they run, and returns the primary.
async fn start_instance(
    api: &ApiState,
    name: InstanceName,
    options: &ResourceOptions,
    password: &str,
) -> Result<PeerClient> {
    let primary = server::ensure(api, name, options, password).await?;
    if !options.is_scratch {
        Box::pin(poolers::start_first(api, name)).await;
    }
    Ok(primary)
}
