//! The provider of the databases of apps: it starts instances when they are first needed, and makes tenants in them.
//!
//! **Invariant:** a tenant has either a resource or a row in `tenant_removals`, so a failed or interrupted request leaves nothing.
//! **Invariant:** only such a row leads to the deletion of data. The mere absence of a resource never does.

mod server;
pub(crate) mod tenant;
mod upkeep;

pub(crate) use server::{image_of, primary, release_of, set_running};

use std::net::SocketAddr;
use std::sync::OnceLock;

use flynn_controller_client::Client;
use flynn_discoverd_client::Client as Discoverd;
use flynn_http::ClientError;
use flynn_types::controller::{Provider, Resource};
use flynn_types::engine::{ENGINES, Engine, PLATFORM_SERVER, TenantId};
use flynn_types::error::ApiError;
use sqlx::PgConnection;
use tokio::sync::watch;

use crate::error::{Error, Result};
use crate::state::ApiState;
use crate::store;

/// Bootstrap gives the provider `postgres` this address. It still serves the platform's own databases, and older ones of apps.
const PLATFORM_PROVIDER_URL: &str = "http://postgres-api.discoverd/databases";

#[derive(Default)]
pub(crate) struct Shared {
    /// Instances are apps, so they are made by the same requests, with the same checks and events, as any other app.
    own_api: OnceLock<Client>,
    changes: watch::Sender<()>,
}

impl Shared {
    /// Call this after resources or their attachments have changed.
    pub(crate) fn wake(&self) {
        self.changes.send_replace(());
    }

    fn own_api(&self) -> &Client {
        self.own_api.get().expect("it is set before the first request")
    }
}

/// Returns the background work, which never ends.
pub(crate) fn start(api: ApiState, address: SocketAddr) -> impl Future<Output = ()> {
    let key = api.config.keys.first().unwrap_or_default().to_owned();
    api.instances.own_api.get_or_init(|| Client::new(&format!("http://{address}"), &key));
    upkeep::run(api)
}

/// Returns the engine behind a provider, unless an operator has added a provider of their own under that name.
pub(crate) fn engine_of(provider: &Provider) -> Option<&'static Engine> {
    Engine::of_provider(&provider.name).filter(|engine| provider.url == provider_url(engine))
}

/// Whether a server of this cluster has the resource's data. Go Flynn's Redis, MySQL and MongoDB left only their records.
pub(crate) fn is_in_our_server(provider: &Provider, resource: &Resource) -> bool {
    engine_of(provider)
        .is_some_and(|engine| engine.provider == PLATFORM_SERVER || TenantId::parse(&resource.external_id).is_some())
}

fn provider_url(engine: &Engine) -> String {
    if engine.provider == PLATFORM_SERVER {
        PLATFORM_PROVIDER_URL.to_owned()
    } else {
        format!("flynn:{}", engine.provider)
    }
}

/// Records a provider for each engine whose image the cluster has got since the last call.
pub(crate) async fn add_providers(sql: &mut PgConnection) -> Result<()> {
    let known = store::resource::providers(sql).await?;
    for engine in ENGINES.iter().filter(|engine| known.iter().all(|provider| provider.name != engine.provider)) {
        if image_of(sql, engine).await?.is_some() {
            let insert = sqlx::query("INSERT INTO providers (name, url) VALUES ($1, $2) ON CONFLICT DO NOTHING");
            insert.bind(engine.provider).bind(provider_url(engine)).execute(&mut *sql).await?;
        }
    }
    Ok(())
}

fn discoverd(api: &ApiState) -> Result<&Discoverd> {
    Ok(api
        .discoverd
        .as_ref()
        .ok_or_else(|| ApiError::unavailable("databases cannot be found: there is no discoverd"))?)
}

/// Until a bootstrap has ended, a restored cluster has the images of the old one, and lacks its data.
pub(crate) async fn is_bootstrapped(api: &ApiState) -> Result<bool> {
    Ok(matches!(discoverd(api)?.meta("cluster-monitor").await, Ok(Some(_))))
}

/// Passes on the message of a peer, or of our own API.
pub(crate) fn request_error(err: ClientError) -> Error {
    match err {
        ClientError::Status { error, .. } => error.into(),
        other => ApiError::unavailable(format!("the database does not answer: {other}")).into(),
    }
}

pub(crate) fn random_name() -> String {
    hex::encode(rand::random::<[u8; 16]>())
}
