//! Automatic certificates as clients see them.

use std::collections::{BTreeMap, VecDeque};

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Response};
use chrono::{DateTime, Utc};
use flynn_core::auth::Permission;
use flynn_core::{ApiState, managed_certificates, routes};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::event::{Filter, StoredEvent};
use flynn_store::{Change, Error, Result, invalid};
use flynn_types::acme::{ManagedCertificate, ManagedCertificateStatus};
use flynn_types::controller::EventType;
use flynn_types::router::RouteKind;

use super::watch::{self, Watchable};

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
        routes::check_certificate(&input.cert, &input.key)?;
    }
    let mut change = api.change().await?;
    let stored = store::managed_certificate::update(change.sql(), store::parse_uuid(&id)?, &input).await?;
    managed_certificates::emit(&mut change, &stored);
    if issued {
        emit_route_event(&mut change, &stored).await?;
    }
    change.commit().await?;
    Ok(Json(stored))
}

/// Emits an event for the route of a changed certificate, if the route still exists.
async fn emit_route_event(change: &mut Change, certificate: &ManagedCertificate) -> Result<()> {
    match store::route::get(change.sql(), RouteKind::Http, store::parse_uuid(&certificate.route_id)?).await {
        Ok(route) => {
            change.emit(routes::event(EventType::Route, &route));
            Ok(())
        }
        Err(Error::NotFound) => Ok(()),
        Err(err) => Err(err),
    }
}
