//! Publishes the owners of services, which discovery enforces, and the name of the database, which backups need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use flynn_background::{Outcome, Task};
use flynn_core::releases::MAX_SERVICE_LIST_BYTES;
use flynn_core::{ApiState, Discovery};
use flynn_discoverd_client::{Client as Discoverd, DiscoverdError};
use flynn_store as store;
use flynn_types::discoverd::{CONTROLLER_SERVICE, ControllerMeta};

/// Covers deletions, and a discovery that has lost its state.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(2);

type Owners = BTreeMap<String, BTreeSet<String>>;

#[derive(Debug, thiserror::Error)]
enum PublishError {
    #[error("cannot read the owners of services")]
    Database(#[from] sqlx::Error),
    #[error("cannot publish the owners of services")]
    Discovery(#[from] DiscoverdError),
}

pub(crate) fn task(api: &ApiState, discovery: &Discovery) -> Task {
    Task::new("service-owners", REFRESH_INTERVAL, (api.clone(), discovery.client.clone()), publish)
        .retry_after(RETRY_DELAY)
        .woken_by(&api.wakeups.services)
}

async fn publish((api, discoverd): (ApiState, Discoverd)) -> Result<Outcome, PublishError> {
    // Read first, so that the write fails if another controller has published a later state meanwhile.
    let document = discoverd.document::<Option<ControllerMeta>>(CONTROLLER_SERVICE);
    let (index, old) = document.read().await?.map_or((0, None), |revision| (revision.index, revision.value));
    let mut sql = flynn_database::acquire(&api.pool).await?;
    let database = sqlx::query_scalar("SELECT current_database()::text").fetch_one(&mut *sql).await?;
    let mut service_owners = store::release::service_owners(&mut sql).await?;
    for (name, former) in store::app::former_names_in_use(&mut sql).await? {
        for apps in service_owners.values_mut().filter(|apps| apps.contains(&name)) {
            apps.insert(former.clone());
        }
    }
    drop(sql);
    api.service_list_bytes.store(service_owners.iter().map(bytes_of).sum(), Ordering::Relaxed);
    let service_owners = fitting(service_owners, MAX_SERVICE_LIST_BYTES);
    let new = Some(ControllerMeta { database, service_owners });
    if new != old {
        document.compare_and_set(index, new).await?;
    }
    Ok(Outcome::Done)
}

/// Returns the size of one service in JSON.
fn bytes_of((service, owners): (&String, &BTreeSet<String>)) -> usize {
    service.len() + 5 + owners.iter().map(|owner| owner.len() + 3).sum::<usize>()
}

/// New releases are refused before the list is full, but earlier versions had no such check. The apps with the most services
/// then lose the protection of discovery, so that no app can take it from another.
fn fitting(mut services: Owners, max_bytes: usize) -> Owners {
    let mut bytes_by_owner = BTreeMap::<String, usize>::new();
    for entry in &services {
        for owner in entry.1 {
            *bytes_by_owner.entry(owner.clone()).or_default() += bytes_of(entry);
        }
    }

    let mut ranked = Vec::new();
    for entry @ (service, owners) in &services {
        let smallest_owner = owners.iter().map(|owner| bytes_by_owner[owner]).min();
        ranked.push((smallest_owner, service.clone(), bytes_of(entry)));
    }
    ranked.sort();

    let mut total = 0;
    for (_, service, bytes) in ranked {
        total += bytes;
        if total > max_bytes {
            services.remove(&service);
        }
    }
    services
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_app_with_too_many_services_loses_only_its_own() {
        let mut services: Owners =
            (0..100).map(|number| (format!("a{number}"), ["greedy".to_owned()].into())).collect();
        services.insert("shop-web".to_owned(), ["shop".to_owned()].into());

        let published = fitting(services, 500);

        assert!(published.contains_key("shop-web") && published.len() < 100);
        assert!(serde_json::json!(published).to_string().len() <= 502);
    }
}
