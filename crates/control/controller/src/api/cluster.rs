//! Cluster-wide endpoints: the domain, hosts and statistics.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Authorized, Permission};
use flynn_core::hosts::{self, Host, host_error};
use flynn_core::{ApiState, audit, domain};
use flynn_database::tasks::{Start, Task};
use flynn_endpoints::{Endpoints, Input};
use flynn_http::ClientError;
use flynn_store as store;
use flynn_store::{Change, Error, NewEvent, ReleaseUuid, Result, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{DomainMigration, DomainMigrationEvent, EventType, TlsCert};
use flynn_types::error::ApiError;
use flynn_types::host::{HostStats, metadata};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};
use tracing::debug;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .put("/domain", Permission::Cluster, "Change the cluster's domain (asynchronous)", migrate_domain)
        .request::<DomainMigration>()
        .get("/hosts", Permission::Cluster, "All hosts", list_hosts)
        .get("/hosts/{host}/stats", Permission::Cluster, "Statistics of a host", host_stats)
        .get(
            "/cluster/encryption-key-id",
            Permission::Cluster,
            "The id of the key that all stored secrets have, or null",
            encryption_key_id,
        )
        .get("/cluster/stats", Permission::Cluster, "Statistics of all reachable hosts", cluster_stats)
        .get("/cluster/jobs-stats", Permission::Cluster, "Statistics of all jobs", jobs_stats)
        .get("/apps/{app}/jobs-stats", Permission::App(Action::Read), "Statistics of an app's jobs", jobs_stats_of_app)
}

async fn encryption_key_id(State(api): State<ApiState>) -> Result<Json<Option<String>>> {
    Ok(Json(store::reencrypt::completed_key_id(&mut *api.sql().await?).await?))
}

/// Enqueues the migration for the worker.
async fn migrate_domain(
    State(api): State<ApiState>,
    Input(input): Input<DomainMigration>,
) -> Result<Json<DomainMigration>> {
    let current = &api.config.default_route_domain;
    if input.old_domain != *current {
        let text = format!("Can't migrate from {:?} when currently using {current:?}", input.old_domain);
        return Err(invalid("", text));
    }
    if input.domain.is_empty() || input.domain == *current {
        return Err(invalid("domain", "must be another domain"));
    }
    if !domain::is_domain(&input.domain) {
        return Err(invalid("domain", "must be a name in DNS, in ASCII and lower case"));
    }
    let mut change = api.change().await?;
    // Two migrations would undo each other's deployments. This lock keeps two requests apart.
    store::route::lock_all(change.sql()).await?;
    if let Some(running) = store::cluster::running_migration(change.sql(), current).await? {
        if running.domain == input.domain {
            return Ok(Json(running));
        }
        return Err(ApiError::conflict(format!("the cluster is still moving to {}", running.domain)).into());
    }

    audit::describe(format!("Move the cluster to the domain {}", input.domain));
    let old_tls_cert = router_certificate(&mut change, &api.config.ca_cert).await?;
    let stored = store::cluster::insert_migration(change.sql(), &DomainMigration { old_tls_cert, ..input }).await?;
    let data = DomainMigrationEvent { domain_migration: Some(stored.clone()), error: String::new() };
    change.emit(NewEvent::new(EventType::DomainMigration, &stored.id, &data));
    // The queue is not encrypted. The worker reads the certificates from their table.
    let args = DomainMigration { old_tls_cert: None, tls_cert: None, ..stored.clone() };
    Task::DomainMigration(Box::new(args)).enqueue(change.sql(), Start::Now).await?;
    change.commit().await?;
    Ok(Json(stored))
}

/// Returns the router's default certificate, or `None` before the router is deployed.
async fn router_certificate(change: &mut Change, ca_cert: &str) -> Result<Option<TlsCert>> {
    let release = match store::app::get(change.sql(), "router").await {
        Ok(router) => match ReleaseUuid::parse(&router.release_id) {
            Ok(id) => store::release::get(change.sql(), id).await?,
            Err(_) => return Ok(None),
        },
        Err(Error::NotFound) => return Ok(None),
        Err(err) => return Err(err),
    };
    let var = |name: &str| release.env.get(name).cloned().unwrap_or_default();
    // A migration back may pass this certificate, and clients then need its authority and its pin.
    let cert = var("TLSCERT");
    let pin = flynn_certificate::pin(&cert).unwrap_or_default();
    Ok(Some(TlsCert { ca_cert: ca_cert.to_owned(), cert, pin, key: var("TLSKEY") }))
}

#[derive(Serialize, JsonSchema)]
struct HostInfo {
    id: String,
    tags: BTreeMap<String, String>,
    addr: String,
}

async fn list_hosts(State(api): State<ApiState>) -> Result<Json<Vec<HostInfo>>> {
    let mut hosts = hosts::all(&api).await?;
    hosts.sort_by(|one, other| one.id.cmp(&other.id));
    Ok(Json(hosts.into_iter().map(|host| HostInfo { id: host.id, tags: host.tags, addr: host.addr }).collect()))
}

async fn host_stats(State(api): State<ApiState>, Path(id): Path<String>) -> Result<Json<HostStats>> {
    let host = hosts::all(&api).await?.into_iter().find(|host| host.id == id).ok_or(Error::NotFound)?;
    host.client.stats().await.map(Json).map_err(host_error)
}

/// Queries all hosts concurrently and skips those that fail.
async fn query_hosts<T, F>(hosts: Vec<Host>, query: impl Fn(Host) -> F) -> Vec<T>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let results = futures_util::future::join_all(hosts.into_iter().map(query)).await;
    let skip_failed = |result: Result<T, ClientError>| {
        result.inspect_err(|err| debug!(%err, "cannot get the statistics of a host")).ok()
    };
    results.into_iter().filter_map(skip_failed).collect()
}

async fn cluster_stats(State(api): State<ApiState>) -> Result<Json<Vec<HostStats>>> {
    Ok(Json(query_hosts(hosts::all(&api).await?, |host| async move { host.client.stats().await }).await))
}

async fn jobs_stats(State(api): State<ApiState>) -> Result<Json<Vec<Map<String, Value>>>> {
    Ok(Json(collect_jobs_stats(&api).await?))
}

async fn jobs_stats_of_app(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
) -> Result<Json<Vec<Map<String, Value>>>> {
    let mut job_stats = collect_jobs_stats(&api).await?;
    job_stats.retain(|job| job.get("app_id").is_some_and(|id| *id == app.id));
    Ok(Json(job_stats))
}

/// Response fields that identify a job's owner, with their keys in the job's metadata.
const OWNER_FIELDS: [(&str, &str); 4] = [
    ("app_id", metadata::APP),
    ("app_name", metadata::APP_NAME),
    ("release_id", metadata::RELEASE),
    ("process_type", metadata::TYPE),
];

/// Returns the statistics of all jobs, each with its owner.
async fn collect_jobs_stats(api: &ApiState) -> Result<Vec<Map<String, Value>>> {
    let each = query_hosts(hosts::all(api).await?, host_jobs_stats);
    Ok(each.await.concat())
}

async fn host_jobs_stats(host: Host) -> Result<Vec<Map<String, Value>>, ClientError> {
    let (stats, jobs) = tokio::try_join!(host.client.jobs_stats(), host.client.jobs(true))?;
    let jobs = stats.jobs.into_iter().filter_map(|stats| {
        let Ok(Value::Object(mut job_stats)) = serde_json::to_value(&stats) else { return None };
        job_stats.insert("host_id".into(), host.id.clone().into());
        let job = jobs.get(&stats.job_id).map(|active| &active.job);
        for (name, key) in OWNER_FIELDS {
            if let Some(value) = job.map(|job| job.meta(key)).filter(|value| !value.is_empty()) {
                job_stats.insert(name.into(), value.into());
            }
        }
        Some(job_stats)
    });
    Ok(jobs.collect())
}
