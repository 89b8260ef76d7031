//! ACME configuration, and the state that routers share. The router that holds the lease orders certificates; each of
//! its writes carries the lease's term.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use flynn_core::auth::Permission;
use flynn_core::{ApiState, managed_certificates, routes};
use flynn_endpoints::{Endpoints, Input, RawBody};
use flynn_store as store;
use flynn_store::{Change, Error, NewEvent, Result, invalid};
use flynn_types::acme::{AcmeAccount, AcmeConfig, AcmeLease, AcmeRecord, AcmeRecords, WithExternalAccount};
use flynn_types::controller::EventType;
use flynn_types::error::{ApiError, ErrorCode};

/// How long a lease lasts without renewal.
const LEASE_TTL: Duration = Duration::from_secs(15);
/// Maximum number of records in one response.
const PAGE_SIZE: usize = 500;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/acme/config", Permission::Cluster, "The ACME configuration", read_config)
        .put("/acme/config", Permission::Cluster, "Set the ACME configuration", set_config)
        .request::<WithExternalAccount<AcmeConfig>>()
        .put("/acme/lease", Permission::Platform, "Acquire or renew the lease for ordering certificates", acquire_lease)
        .request::<AcmeLease>()
        .delete(
            "/acme/lease/{holder}",
            Permission::Platform,
            "Release the lease for ordering certificates",
            release_lease,
        )
        .get("/acme/account", Permission::Platform, "The ACME account, for the lease holder", read_account)
        .parameter::<u64>("term", "The term of the lease")
        .put("/acme/account", Permission::Platform, "Record the ACME account", set_account)
        .parameter::<u64>("term", "The term of the lease")
        .request::<AcmeAccount>()
        .get("/acme/records", Permission::Platform, "Domain records that changed after a revision", records)
        .parameter::<u64>("after", "The last revision that the caller has")
        .put("/acme/records/{domain}", Permission::Platform, "Record a domain's certificate or challenge", write)
        .parameter::<u64>("term", "The term of the lease")
        .request::<AcmeRecord>()
        .delete("/acme/records/{domain}", Permission::Platform, "Delete a domain that no route uses", delete)
        .parameter::<u64>("term", "The term of the lease")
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
async fn read_config(State(api): State<ApiState>) -> Result<Json<WithExternalAccount<AcmeConfig>>> {
    Ok(Json(without_keys(store::acme::config(&mut *api.sql().await?).await?)))
}

fn without_keys(mut config: WithExternalAccount<AcmeConfig>) -> WithExternalAccount<AcmeConfig> {
    config.external_account.eab_hmac_key.clear();
    WithExternalAccount { object: config.object.without_key(), ..config }
}

async fn set_config(
    State(api): State<ApiState>,
    Input(input): Input<WithExternalAccount<AcmeConfig>>,
) -> Result<Json<WithExternalAccount<AcmeConfig>>> {
    if input.object.enabled && !input.object.terms_of_service_agreed {
        return Err(invalid("terms_of_service_agreed", "terms of service must be agreed to when enabling ACME"));
    }
    let kid = input.external_account.eab_kid.as_deref();
    let key = &input.external_account.eab_hmac_key;
    if BASE64_URL_SAFE_NO_PAD.decode(key.trim_end_matches('=')).is_err() {
        return Err(invalid("eab_hmac_key", "must be base64url"));
    }
    let mut change = api.change().await?;
    let current_kid = store::acme::config(change.sql()).await?.external_account.eab_kid;
    if key.is_empty() && kid.is_some_and(|kid| !kid.is_empty() && current_kid.as_deref() != Some(kid)) {
        return Err(invalid("eab_hmac_key", "is required with eab_kid"));
    }
    managed_certificates::set_config(&mut change, &input).await?;
    let config = without_keys(store::acme::config(change.sql()).await?);
    change.emit(NewEvent::new(EventType::AcmeConfig, 1, &config));
    change.commit().await?;
    Ok(Json(config))
}

fn superseded() -> Error {
    ApiError::new(ErrorCode::Conflict, "another router orders certificates now").into()
}

async fn acquire_lease(State(api): State<ApiState>, Input(input): Input<AcmeLease>) -> Result<Json<AcmeLease>> {
    let holder = input.holder.parse().map_err(|_| invalid("holder", "must be a UUID"))?;
    let mut sql = api.sql().await?;
    let term = store::acme::acquire_lease(&mut sql, holder, LEASE_TTL.as_secs_f64()).await?.ok_or_else(superseded)?;
    Ok(Json(AcmeLease { holder: input.holder, term }))
}

async fn release_lease(State(api): State<ApiState>, Path(holder): Path<String>) -> Result<()> {
    store::acme::release_lease(&mut *api.sql().await?, store::parse_uuid(&holder)?).await
}

/// Starts a transaction for the lease holder, which keeps the lease until it commits. Fails if `term` is stale.
async fn begin_fenced(api: &ApiState, parameters: &Parameters) -> Result<Change> {
    let mut change = api.change().await?;
    let term = number(parameters, "term")?;
    if store::acme::is_current_term(change.sql(), term).await? { Ok(change) } else { Err(superseded()) }
}

async fn read_account(
    State(api): State<ApiState>,
    parameters: Parameters,
) -> Result<Json<WithExternalAccount<AcmeAccount>>> {
    let mut change = begin_fenced(&api, &parameters).await?;
    Ok(Json(store::acme::account(change.sql()).await?))
}

async fn set_account(
    State(api): State<ApiState>,
    parameters: Parameters,
    Input(input): Input<AcmeAccount>,
) -> Result<()> {
    let mut change = begin_fenced(&api, &parameters).await?;
    store::acme::set_account(change.sql(), &input).await?;
    change.commit().await
}

/// Returns the records that changed after a revision. Events notify routers when to ask.
async fn records(State(api): State<ApiState>, parameters: Parameters) -> Result<Json<AcmeRecords>> {
    let after = number(&parameters, "after")?;
    let mut sql = api.sql().await?;
    let config = store::acme::config(&mut sql).await?.object.without_key();
    // A revision newer than ours means that the database was restored to an older state.
    let restart = after == 0 || store::managed_certificate::newest_revision(&mut sql).await? < after;
    let after = if restart { 0 } else { after };
    let limit = i64::try_from(PAGE_SIZE).expect("a small number");
    let records = store::managed_certificate::records(&mut sql, after, limit).await?;
    let revision = records.last().map_or(after, |record| record.revision);
    Ok(Json(AcmeRecords { revision, restart, more: records.len() == PAGE_SIZE, config, records }))
}

/// Writes the challenge if the body has one (`null` removes it), otherwise the certificate and its notes.
async fn write(
    State(api): State<ApiState>,
    Path(domain): Path<String>,
    parameters: Parameters,
    body: RawBody,
) -> Result<Json<AcmeRecord>> {
    let input: AcmeRecord = body.decode()?;
    let mut change = begin_fenced(&api, &parameters).await?;
    let record = if body.fields.contains_key("challenge") {
        store::managed_certificate::set_challenge(change.sql(), &domain, input.challenge.as_ref()).await?
    } else {
        let certificate = &input.certificate;
        if !certificate.cert.is_empty() {
            routes::check_certificate(&certificate.cert, &certificate.key)?;
        }
        store::managed_certificate::record_order(change.sql(), &domain, certificate, &input.notes.unwrap_or_default())
            .await?
    };
    managed_certificates::emit(&mut change, &record.certificate);
    change.commit().await?;
    Ok(Json(record))
}

async fn delete(State(api): State<ApiState>, Path(domain): Path<String>, parameters: Parameters) -> Result<()> {
    let term = number(&parameters, "term")?;
    let mut change = api.change().await?;
    // Keeps routes from starting to use the domain. Route changes also take this lock first.
    store::route::lock_all(change.sql()).await?;
    if !store::acme::is_current_term(change.sql(), term).await? {
        return Err(superseded());
    }
    if let Some(record) = store::managed_certificate::delete(change.sql(), &domain).await? {
        managed_certificates::emit(&mut change, &record.certificate);
    }
    change.commit().await
}
