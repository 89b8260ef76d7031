//! Distinguishes the providers of this cluster from others, and talks to those that have a server of their own.

use std::time::Duration;

use flynn_http::{Client, ClientError};
use flynn_store as store;
use flynn_store::{Error, NewEvent, Result, invalid};
use flynn_types::controller::{EventType, Provider, Resource};
use flynn_types::engine::{Engine, PLATFORM_SERVER, TenantId};
use flynn_types::error::{ApiError, ErrorCode};
use http::Method;
use serde_json::json;
use uuid::Uuid;

use crate::state::ApiState;

pub async fn create_provider(api: &ApiState, input: Provider) -> Result<Provider> {
    let id = if input.id.is_empty() {
        Uuid::new_v4()
    } else {
        input.id.parse().map_err(|_| invalid("id", "must be a UUID"))?
    };
    if !url::Url::parse(&input.url).is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host()) {
        return Err(invalid(
            "url",
            format!("must be an http or https URL, which the controller asks, not {:?}", input.url),
        ));
    }
    let mut change = api.change().await?;
    let created = store::resource::insert_provider(change.sql(), id, &input).await.map_err(|err| {
        let already_exists = |message: String| ApiError::new(ErrorCode::ObjectExists, message).into();
        if err.is_constraint("providers_name_key") {
            already_exists(format!("provider {:?} already exists", input.name))
        } else if err.is_constraint("providers_url_key") {
            already_exists(format!("a provider at {} already exists", input.url))
        } else {
            err
        }
    })?;
    change.emit(NewEvent::new(EventType::Provider, &created.id, &created));
    change.commit().await?;
    Ok(created)
}

/// Long enough for a provider to start a database.
const PROVISION_TIMEOUT: Duration = Duration::from_secs(300);

pub fn provider_client(provider: &Provider) -> Client {
    Client::new(&provider.url).with_timeout(PROVISION_TIMEOUT)
}

/// Returns the query string by which a provider finds a resource.
pub fn id_query(external_id: &str) -> String {
    format!("?id={}", url::form_urlencoded::byte_serialize(external_id.as_bytes()).collect::<String>())
}

/// Passes the provider's own message on to the client.
pub fn provider_error(provider: &Provider, error: &ClientError) -> Error {
    let detail = match error {
        ClientError::Status { status, error } => json!({ "status": status, "message": error.message }),
        other => json!({ "message": other.to_string() }),
    };
    ApiError::internal(format!("provider {} failed: {error}", provider.name)).with_detail(detail).into()
}

/// Succeeds if the resource no longer exists.
pub(super) async fn delete_at_provider(provider: &Provider, external_id: &str) -> Result<(), ClientError> {
    // A resource from a backup of Go Flynn has no server here.
    if provider.url.starts_with("flynn:") {
        return Ok(());
    }
    match provider_client(provider).send(Method::DELETE, &id_query(external_id)).await {
        Err(err) if err.is_not_found() => Ok(()),
        result => result,
    }
}

/// Bootstrap gives the provider `postgres` this address. It still serves the platform's own databases, and older ones of apps.
const PLATFORM_PROVIDER_URL: &str = "http://postgres-api.discoverd/databases";

/// Returns the engine behind a provider, unless an operator has added a provider of their own under that name.
pub fn engine_of(provider: &Provider) -> Option<&'static Engine> {
    Engine::of_provider(&provider.name).filter(|engine| provider.url == provider_url(engine))
}

/// Whether a server of this cluster has the resource's data. Go Flynn's Redis, MySQL and MongoDB left only their records.
pub fn is_in_our_server(provider: &Provider, resource: &Resource) -> bool {
    engine_of(provider)
        .is_some_and(|engine| engine.provider == PLATFORM_SERVER || TenantId::parse(&resource.external_id).is_some())
}

pub fn provider_url(engine: &Engine) -> String {
    if engine.provider == PLATFORM_SERVER {
        PLATFORM_PROVIDER_URL.to_owned()
    } else {
        format!("flynn:{}", engine.provider)
    }
}
