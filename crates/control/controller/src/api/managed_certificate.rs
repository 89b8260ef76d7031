//! Automatic certificates as clients see them.

use std::collections::{BTreeMap, VecDeque};

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Response};
use chrono::{DateTime, Utc};
use flynn_types::acme::{ManagedCertificate, ManagedCertificateStatus};
use flynn_types::controller::EventType;
use flynn_types::router::{Certificate, Route, RouteKind};
use sqlx::PgConnection;
use uuid::Uuid;

use super::route;
use super::watch::{self, Watchable};
use crate::api::endpoints::Endpoints;
use crate::auth::Permission;
use crate::database::{Change, NewEvent};
use crate::error::{Error, Result, invalid};
use crate::events::{Filter, StoredEvent};
use crate::input::Input;
use crate::state::ApiState;
use crate::store;

const DISABLED: &str =
    "ACME/Let's Encrypt is not enabled. Run 'flynn-host acme configure' and 'flynn-host acme enable' first.";

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get(
            "/managed-certificates",
            Permission::Cluster,
            "Automatic certificates as a list or a stream",
            list_or_stream,
        )
        .parameter::<String>("since", "A stream starts with the changes after this time")
        .response::<Vec<ManagedCertificate>>()
        .get("/managed-certificates/{id}", Permission::Cluster, "An automatic certificate", read)
        .put("/managed-certificates/{id}", Permission::Cluster, "Record the state of an automatic certificate", update)
        .request::<ManagedCertificate>()
}

async fn list_or_stream(
    State(api): State<ApiState>,
    Query(parameters): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
) -> Result<Response> {
    let since = parameters.get("since").cloned();
    if flynn_http::wants_events(&headers) {
        return Ok(watch::stream::<Certificates>(api, since));
    }
    let mut sql = api.sql().await?;
    let certificates = match since {
        None => store::managed_certificate::list(&mut sql).await?,
        Some(text) => {
            let since = watch::timestamp(Some(&text));
            let since = since.map_err(|_| invalid("", "since must be a valid RFC3339 timestamp"))?;
            store::managed_certificate::since(&mut sql, since).await?
        }
    };
    Ok(Json(certificates).into_response())
}

struct Certificates;

impl Watchable for Certificates {
    type Object = ManagedCertificate;

    fn filter() -> Filter {
        Filter::of_kinds(&[EventType::ManagedCertificate])
    }

    async fn initial(api: &ApiState, since: DateTime<Utc>) -> Result<VecDeque<Self::Object>> {
        Ok(store::managed_certificate::since(&mut *api.sql().await?, since).await?.into())
    }

    /// Reads the certificate again, because the event lacks the key.
    async fn changed(api: &ApiState, event: &StoredEvent) -> Result<Option<Self::Object>> {
        match store::managed_certificate::get(&mut *api.sql().await?, store::parse_uuid(&event.object_id)?).await {
            Ok(certificate) => Ok(Some(certificate)),
            Err(Error::NotFound) => Ok(None),
            Err(err) => Err(err),
        }
    }
}

async fn read(State(api): State<ApiState>, Path(id): Path<String>) -> Result<Json<ManagedCertificate>> {
    Ok(Json(store::managed_certificate::get(&mut *api.sql().await?, store::parse_uuid(&id)?).await?))
}

/// Updates a certificate for a client other than our routers. An issued one is presented by its route from now on.
async fn update(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    Input(mut input): Input<ManagedCertificate>,
) -> Result<Json<ManagedCertificate>> {
    (input.cert, input.key) = (input.cert.trim().to_owned(), input.key.trim().to_owned());
    let issued = input.status == ManagedCertificateStatus::Issued && !input.cert.is_empty() && !input.key.is_empty();
    if issued {
        route::check_certificate(&input.cert, &input.key)?;
    }
    let mut change = api.change().await?;
    let stored = store::managed_certificate::update(change.sql(), store::parse_uuid(&id)?, &input).await?;
    emit(&mut change, &stored);
    if issued {
        emit_route_event(&mut change, &stored).await?;
    }
    change.commit().await?;
    Ok(Json(stored))
}

/// Emits a change event without the private key. Clients that need the key fetch it.
pub(super) fn emit(change: &mut Change, certificate: &ManagedCertificate) {
    let redacted = certificate.clone().without_key();
    change.emit(NewEvent::new(EventType::ManagedCertificate, &certificate.id, &redacted));
}

/// Emits an event for the route of a changed certificate, if the route still exists.
async fn emit_route_event(change: &mut Change, certificate: &ManagedCertificate) -> Result<()> {
    match store::route::get(change.sql(), RouteKind::Http, store::parse_uuid(&certificate.route_id)?).await {
        Ok(route) => {
            change.emit(route::event(EventType::Route, &route));
            Ok(())
        }
        Err(Error::NotFound) => Ok(()),
        Err(err) => Err(err),
    }
}

/// Returns a domain in the form that the table stores.
fn domain_of(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Gives a route the managed certificate of a domain. The route's own certificate stays as a fallback.
pub(super) async fn attach(change: &mut Change, route_id: Uuid, domain: &str) -> Result<()> {
    if !store::acme::config(change.sql()).await?.object.enabled {
        return Err(invalid("", DISABLED));
    }
    store::route::set_managed_domain(change.sql(), route_id, Some(domain)).await?;
    let certificate = store::managed_certificate::attach(change.sql(), route_id, &domain_of(domain)).await?;
    emit(change, &certificate);
    Ok(())
}

/// Returns the managed certificate that a route presents, if any.
pub(super) async fn presented(sql: &mut PgConnection, route: &Route) -> Result<Option<Certificate>> {
    let mut one = [Route { certificate: None, ..route.clone() }];
    present(sql, &mut one).await?;
    let [route] = one;
    Ok(route.certificate)
}

/// Fills in the managed certificates that routes present, for clients. Routers already know them.
pub(super) async fn present(sql: &mut PgConnection, routes: &mut [Route]) -> Result<()> {
    let domains = routes.iter().map(|route| domain_of(&route.managed_certificate_domain));
    let domains: Vec<String> = domains.filter(|domain| !domain.is_empty()).collect();
    if domains.is_empty() {
        return Ok(());
    }
    let presented = store::managed_certificate::presented(sql, &domains).await?;
    for route in routes {
        if let Some(certificate) = presented.get(&domain_of(&route.managed_certificate_domain)) {
            route.certificate = Some(certificate.clone());
        }
    }
    Ok(())
}
