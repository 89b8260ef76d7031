//! A service's name belongs to the first app that declares it: its instances receive that app's requests.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use flynn_store as store;
use flynn_store::{HasUuid, Result, invalid};
use flynn_types::controller::{App, Release};
use flynn_types::team::TeamLimit;
use sqlx::PgConnection;

use crate::domain::MAX_LABEL_LEN;
use crate::state::ApiState;

/// Below the limit of a document in discovery, which has the owners of all services.
pub const MAX_SERVICE_LIST_BYTES: usize = 480 << 10;
/// The bytes that a service with one owner takes there beside the two names.
const ENTRY_BYTES: usize = 52;
const MAX_SERVICES_PER_APP: usize = 200;
/// The last quarter of the list is for teams with few services, so that no single team can fill it.
const RESERVED_BYTES: usize = MAX_SERVICE_LIST_BYTES / 4;
const FEW_SERVICES: i64 = 200;

/// Returns the services that `current` lacks, each with a process type that declares it.
pub(super) fn added<'a>(release: &'a Release, current: Option<&Release>) -> BTreeMap<&'a str, &'a str> {
    let mut services = declared(release);
    let existing = current.map(declared).unwrap_or_default();
    services.retain(|service, _| !existing.contains_key(service));
    services
}

fn declared(release: &Release) -> BTreeMap<&str, &str> {
    let ports = release.processes.iter().flat_map(|(kind, process)| process.ports.iter().map(move |port| (kind, port)));
    ports.filter_map(|(kind, port)| Some((port.service.as_ref()?.name.as_str(), kind.as_str()))).collect()
}

/// Fails if the new services would take too much of the list that protects those of all apps.
pub(super) async fn check_size(
    api: &ApiState,
    sql: &mut PgConnection,
    app: &App,
    services: &BTreeMap<&str, &str>,
) -> Result<()> {
    if services.is_empty() || app.is_system() {
        return Ok(());
    }

    let existing = store::release::services_of(sql, app.uuid()?).await?;
    let own_prefix = format!("{}-", app.service_prefix());
    let mut count = existing.len();
    let mut bytes = api.service_list_bytes.load(Ordering::Relaxed);
    for (service, kind) in services.iter().filter(|(service, _)| !existing.contains(**service)) {
        count += 1;
        bytes += service.len() + app.name.len() + ENTRY_BYTES;

        // The name of an app may itself have 63 characters, and it begins the names that a push chooses.
        let reason = if service.strip_prefix(&own_prefix).unwrap_or(service).len() > MAX_LABEL_LEN {
            format!("must name a service with at most {MAX_LABEL_LEN} characters")
        } else if count > MAX_SERVICES_PER_APP {
            format!(
                "would give the app more than {MAX_SERVICES_PER_APP} services: `flynn release delete` frees those of old releases"
            )
        } else if !has_room(sql, app, bytes).await? {
            "would add a service, but the cluster has as many as it can protect: delete unused apps or releases"
                .to_owned()
        } else {
            continue;
        };
        return Err(invalid(&format!("processes.{kind}.ports"), reason));
    }
    Ok(())
}

/// Whether the app may take the list to this size. Counting a team's services reads all of its releases, so that comes last.
async fn has_room(sql: &mut PgConnection, app: &App, bytes: usize) -> Result<bool> {
    if bytes <= MAX_SERVICE_LIST_BYTES - RESERVED_BYTES {
        return Ok(true);
    }

    let team = store::access::get(sql, app.uuid()?).await?.team;
    let count = store::limit::usage(sql, &team, TeamLimit::Services).await?.unwrap_or_default();
    Ok(bytes <= MAX_SERVICE_LIST_BYTES && count < FEW_SERVICES)
}

/// Fails if one of the services belongs to other apps only. Others wait with their check until the transaction ends.
pub(super) async fn check(sql: &mut PgConnection, app: &App, services: &BTreeMap<&str, &str>) -> Result<()> {
    if services.is_empty() || app.is_system() {
        return Ok(());
    }
    sqlx::query("SELECT pg_advisory_xact_lock(hashtext('flynn'), hashtext('services'))").execute(&mut *sql).await?;
    for (service, kind) in services {
        let owners = store::release::owners_of_service(sql, service).await?;
        if let Some(owner) = owners.first().filter(|_| !owners.contains(&app.name)) {
            let reason = format!("names the service {service}, which belongs to the app {owner}: choose another name");
            return Err(invalid(&format!("processes.{kind}.ports"), reason));
        }
    }
    Ok(())
}

/// Fails if the services would receive the requests for another team's app, or for a protected one.
pub(super) async fn check_routes(sql: &mut PgConnection, app: &App, services: &BTreeMap<&str, &str>) -> Result<()> {
    for (service, kind) in services.iter().filter(|_| !app.is_system()) {
        let own = store::access::get(sql, app.uuid()?).await?;
        let owners = store::access::of_service(sql, service).await?;
        let is_foreign = owners.iter().any(|owner| owner.team != own.team || owner.is_protected);
        if is_foreign && owners.iter().all(|owner| owner.id != own.id) {
            let reason = format!("names the service {service}, to which another app has a route: choose another name");
            return Err(invalid(&format!("processes.{kind}.ports"), reason));
        }
    }
    Ok(())
}
