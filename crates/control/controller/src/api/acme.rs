//! How certificates are ordered, and what the routers share for it. One of them holds the lease and orders; each of its writes says the lease's term.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use flynn_types::acme::{AcmeAccount, AcmeConfig, AcmeLease, AcmeRecord, AcmeRecords, Bound};
use flynn_types::controller::EventType;
use flynn_types::error::{ApiError, ErrorCode};

use super::{managed_certificate, route};
use crate::api::endpoints::Endpoints;
use crate::database::{Change, NewEvent};
use crate::error::{Error, Result, invalid};
use crate::input::{Document, Input};
use crate::shared::Shared;
use crate::store;

/// How long a lease is kept for a router that says nothing.
const LEASE_TTL: Duration = Duration::from_secs(15);
/// Records in one answer.
const PAGE: usize = 500;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/acme/config", "How certificates are ordered", read_config)
        .put("/acme/config", "Set how certificates are ordered", set_config)
        .request::<Bound<AcmeConfig>>()
        .put("/acme/lease", "Take the right to order certificates, or keep it", take_lease)
        .request::<AcmeLease>()
        .delete("/acme/lease/{holder}", "Give the right to order certificates back", release_lease)
        .get("/acme/account", "The account with the authority, for who orders (?term=)", read_account)
        .put("/acme/account", "Record the account with the authority (?term=)", set_account)
        .request::<AcmeAccount>()
        .get("/acme/records", "What routers share of each domain, after a revision (?after=)", records)
        .put("/acme/records/{domain}", "Record what became of a domain, or what to answer for it (?term=)", write)
        .request::<AcmeRecord>()
        .delete("/acme/records/{domain}", "Forget a domain that no route names (?term=)", delete)
}

type Parameters = Query<BTreeMap<String, String>>;

fn number(Query(parameters): &Parameters, name: &str) -> Result<i64> {
    match parameters.get(name).map(|text| text.parse()) {
        None => Ok(0),
        Some(Ok(number)) if number >= 0 => Ok(number),
        Some(_) => Err(invalid(name, "must be a whole number")),
    }
}

/// Leaves out the account's key, which only the router that orders certificates gets.
async fn read_config(State(shared): State<Shared>) -> Result<Json<Bound<AcmeConfig>>> {
    Ok(Json(without_keys(store::acme::config(&mut *shared.sql().await?).await?)))
}

fn without_keys(mut config: Bound<AcmeConfig>) -> Bound<AcmeConfig> {
    config.external_account.eab_hmac_key.clear();
    Bound { object: config.object.without_key(), ..config }
}

async fn set_config(
    State(shared): State<Shared>,
    Input(sent): Input<Bound<AcmeConfig>>,
) -> Result<Json<Bound<AcmeConfig>>> {
    if sent.object.enabled && !sent.object.terms_of_service_agreed {
        return Err(invalid("terms_of_service_agreed", "terms of service must be agreed to when enabling ACME"));
    }
    let (kid, key) = (sent.external_account.eab_kid.as_deref(), &sent.external_account.eab_hmac_key);
    if BASE64_URL_SAFE_NO_PAD.decode(key.trim_end_matches('=')).is_err() {
        return Err(invalid("eab_hmac_key", "must be base64url"));
    }
    let mut change = shared.change().await?;
    let known = store::acme::config(change.sql()).await?.external_account.eab_kid;
    if key.is_empty() && kid.is_some_and(|kid| !kid.is_empty() && known.as_deref() != Some(kid)) {
        return Err(invalid("eab_hmac_key", "is required with eab_kid"));
    }
    store::acme::set_config(change.sql(), &sent).await?;
    let config = without_keys(store::acme::config(change.sql()).await?);
    change.emit(NewEvent::new(EventType::AcmeConfig, 1, &config));
    change.commit().await?;
    Ok(Json(config))
}

fn superseded() -> Error {
    ApiError::new(ErrorCode::Conflict, "another router orders certificates now").into()
}

async fn take_lease(State(shared): State<Shared>, Input(sent): Input<AcmeLease>) -> Result<Json<AcmeLease>> {
    let holder = sent.holder.parse().map_err(|_| invalid("holder", "must be a UUID"))?;
    let mut sql = shared.sql().await?;
    let term = store::acme::take_lease(&mut sql, holder, LEASE_TTL.as_secs_f64()).await?.ok_or_else(superseded)?;
    Ok(Json(AcmeLease { holder: sent.holder, term }))
}

async fn release_lease(State(shared): State<Shared>, Path(holder): Path<String>) -> Result<()> {
    store::acme::release_lease(&mut *shared.sql().await?, store::parse_uuid(&holder)?).await
}

/// A change by who holds the lease, and keeps it until the change is done.
async fn fenced(shared: &Shared, parameters: &Parameters) -> Result<Change> {
    let mut change = shared.change().await?;
    let term = number(parameters, "term")?;
    if store::acme::is_term(change.sql(), term).await? { Ok(change) } else { Err(superseded()) }
}

async fn read_account(State(shared): State<Shared>, parameters: Parameters) -> Result<Json<Bound<AcmeAccount>>> {
    let mut change = fenced(&shared, &parameters).await?;
    Ok(Json(store::acme::account(change.sql()).await?))
}

async fn set_account(
    State(shared): State<Shared>,
    parameters: Parameters,
    Input(sent): Input<AcmeAccount>,
) -> Result<()> {
    let mut change = fenced(&shared, &parameters).await?;
    store::acme::set_account(change.sql(), &sent).await?;
    change.commit().await
}

/// What changed. That something did is told by events.
async fn records(State(shared): State<Shared>, parameters: Parameters) -> Result<Json<AcmeRecords>> {
    let after = number(&parameters, "after")?;
    let mut sql = shared.sql().await?;
    let config = store::acme::config(&mut sql).await?.object.without_key();
    // A revision that was never given is of a later state of the database, which is no more.
    let restart = after == 0 || store::managed_certificate::newest_revision(&mut sql).await? < after;
    let after = if restart { 0 } else { after };
    let limit = i64::try_from(PAGE).expect("a small number");
    let records = store::managed_certificate::records(&mut sql, after, limit).await?;
    let revision = records.last().map_or(after, |record| record.revision);
    Ok(Json(AcmeRecords { revision, restart, more: records.len() == PAGE, config, records }))
}

/// What was sent is written: the certificate with the notes about it, or the challenge, where `null` ends it.
async fn write(
    State(shared): State<Shared>,
    Path(domain): Path<String>,
    parameters: Parameters,
    body: Document,
) -> Result<Json<AcmeRecord>> {
    let sent: AcmeRecord = body.decode()?;
    let mut change = fenced(&shared, &parameters).await?;
    let record = if body.fields.contains_key("challenge") {
        store::managed_certificate::challenge(change.sql(), &domain, sent.challenge.as_ref()).await?
    } else {
        let certificate = &sent.certificate;
        if !certificate.cert.is_empty() {
            route::check_certificate(&certificate.cert, &certificate.key)?;
        }
        store::managed_certificate::note(change.sql(), &domain, certificate, &sent.notes.unwrap_or_default()).await?
    };
    managed_certificate::emit(&mut change, &record.certificate);
    change.commit().await?;
    Ok(Json(record))
}

async fn delete(State(shared): State<Shared>, Path(domain): Path<String>, parameters: Parameters) -> Result<()> {
    let term = number(&parameters, "term")?;
    let mut change = shared.change().await?;
    // Before all other locks, as for changes of routes: none begins to name the domain meanwhile.
    store::route::lock_all(change.sql()).await?;
    if !store::acme::is_term(change.sql(), term).await? {
        return Err(superseded());
    }
    if let Some(record) = store::managed_certificate::delete(change.sql(), &domain).await? {
        managed_certificate::emit(&mut change, &record.certificate);
    }
    change.commit().await
}
