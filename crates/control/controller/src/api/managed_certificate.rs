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

use super::follow::{self, Followed};
use super::route;
use crate::api::endpoints::Endpoints;
use crate::database::{Change, NewEvent};
use crate::error::{Error, Result, invalid};
use crate::events::{Filter, Stored};
use crate::input::Input;
use crate::shared::Shared;
use crate::store;

const DISABLED: &str =
    "ACME/Let's Encrypt is not enabled. Run 'flynn-host acme configure' and 'flynn-host acme enable' first.";

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/managed-certificates", "Automatic certificates as a list or a stream (?since=)", list_or_stream)
        .response::<Vec<ManagedCertificate>>()
        .get("/managed-certificates/{id}", "An automatic certificate", read)
        .put("/managed-certificates/{id}", "Record what became of an automatic certificate", update)
        .request::<ManagedCertificate>()
}

async fn list_or_stream(
    State(shared): State<Shared>,
    Query(parameters): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
) -> Result<Response> {
    let since = parameters.get("since").cloned();
    if flynn_http::wants_events(&headers) {
        return Ok(follow::answer::<Certificates>(shared, since));
    }
    let mut sql = shared.sql().await?;
    let certificates = match since {
        None => store::managed_certificate::list(&mut sql).await?,
        Some(text) => {
            let since = follow::timestamp(Some(&text));
            let since = since.map_err(|_| invalid("", "since must be a valid RFC3339 timestamp"))?;
            store::managed_certificate::since(&mut sql, since).await?
        }
    };
    Ok(Json(certificates).into_response())
}

struct Certificates;

impl Followed for Certificates {
    type Object = ManagedCertificate;

    fn filter() -> Filter {
        Filter::of_kinds(&[EventType::ManagedCertificate])
    }

    async fn initial(shared: &Shared, since: DateTime<Utc>) -> Result<VecDeque<Self::Object>> {
        Ok(store::managed_certificate::since(&mut *shared.sql().await?, since).await?.into())
    }

    /// Read anew: the event is without the key.
    async fn changed(shared: &Shared, event: &Stored) -> Result<Option<Self::Object>> {
        match store::managed_certificate::get(&mut *shared.sql().await?, store::parse_uuid(&event.object_id)?).await {
            Ok(certificate) => Ok(Some(certificate)),
            Err(Error::NotFound) => Ok(None),
            Err(err) => Err(err),
        }
    }
}

async fn read(State(shared): State<Shared>, Path(id): Path<String>) -> Result<Json<ManagedCertificate>> {
    Ok(Json(store::managed_certificate::get(&mut *shared.sql().await?, store::parse_uuid(&id)?).await?))
}

/// Updates a certificate for a client other than our routers. An issued one is presented by its route from now on.
async fn update(
    State(shared): State<Shared>,
    Path(id): Path<String>,
    Input(mut sent): Input<ManagedCertificate>,
) -> Result<Json<ManagedCertificate>> {
    (sent.cert, sent.key) = (sent.cert.trim().to_owned(), sent.key.trim().to_owned());
    let issued = sent.status == ManagedCertificateStatus::Issued && !sent.cert.is_empty() && !sent.key.is_empty();
    if issued {
        route::check_certificate(&sent.cert, &sent.key)?;
    }
    let mut change = shared.change().await?;
    let stored = store::managed_certificate::update(change.sql(), store::parse_uuid(&id)?, &sent).await?;
    emit(&mut change, &stored);
    if issued {
        tell_route(&mut change, &stored).await?;
    }
    change.commit().await?;
    Ok(Json(stored))
}

/// Tells of a change. Whoever needs the key asks for it.
pub(super) fn emit(change: &mut Change, certificate: &ManagedCertificate) {
    let told = certificate.clone().without_key();
    change.emit(NewEvent::new(EventType::ManagedCertificate, &certificate.id, &told));
}

/// Tells that the route of a certificate, which may be gone by now, presents another one.
async fn tell_route(change: &mut Change, certificate: &ManagedCertificate) -> Result<()> {
    match store::route::get(change.sql(), RouteKind::Http, store::parse_uuid(&certificate.route_id)?).await {
        Ok(route) => {
            change.emit(route::event(EventType::Route, &route));
            Ok(())
        }
        Err(Error::NotFound) => Ok(()),
        Err(err) => Err(err),
    }
}

/// The name of a domain in the table.
fn domain_of(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// From now on the route has the automatic certificate of a domain. Its own one waits beneath.
pub(super) async fn attach(change: &mut Change, route_id: Uuid, domain: &str) -> Result<()> {
    if !store::acme::config(change.sql()).await?.object.enabled {
        return Err(invalid("", DISABLED));
    }
    store::route::set_managed_domain(change.sql(), route_id, Some(domain)).await?;
    let certificate = store::managed_certificate::attach(change.sql(), route_id, &domain_of(domain)).await?;
    emit(change, &certificate);
    Ok(())
}

/// The automatic certificate that a route presents, if it does.
pub(super) async fn presented(sql: &mut PgConnection, route: &Route) -> Result<Option<Certificate>> {
    let mut one = [Route { certificate: None, ..route.clone() }];
    present(sql, &mut one).await?;
    let [route] = one;
    Ok(route.certificate)
}

/// Shows clients the certificates that are presented, also where those are automatic. Routers know them anyway.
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
