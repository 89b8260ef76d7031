//! Publishes the owners of services, which discovery enforces, and the name of the database, which backups need.

use std::sync::atomic::Ordering;
use std::time::Duration;

use flynn_background::{Outcome, Task};
use flynn_core::releases::{MAX_SERVICE_LIST_BYTES, service_list};
use flynn_core::{ApiState, Discovery};
use flynn_discoverd_client::{Client as Discoverd, DiscoverdError};
use flynn_store as store;
use flynn_types::discoverd::{CONTROLLER_SERVICE, ControllerMeta};

/// Covers deletions, and a discovery that has lost its state.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(2);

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
    api.service_list_bytes.store(service_owners.iter().map(service_list::bytes_of).sum(), Ordering::Relaxed);
    let service_owners = service_list::fitting(service_owners, MAX_SERVICE_LIST_BYTES);
    let new = Some(ControllerMeta { database, service_owners });
    if new != old {
        document.compare_and_set(index, new).await?;
    }
    Ok(Outcome::Done)
}
