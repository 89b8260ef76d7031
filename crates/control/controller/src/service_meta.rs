//! Publishes the owners of services, which discovery enforces, and the name of the database, which backups need.

use std::time::Duration;

use flynn_discoverd_client::Client as Discoverd;
use flynn_types::discoverd::{CONTROLLER_SERVICE, ControllerMeta};
use flynn_types::error::with_causes;
use tracing::warn;

use crate::state::ApiState;
use crate::store;

/// Covers deletions, and a discovery that has lost its state.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Below the limit of a document in discovery. Only the check of releases protects the services that do not fit.
const MAX_OWNERS_BYTES: usize = 480 << 10;

/// Runs until it is cancelled.
pub(crate) async fn publish(api: ApiState) {
    let Some(discoverd) = &api.discoverd else { return };
    loop {
        let delay = match write(&api, discoverd).await {
            Ok(()) => REFRESH_INTERVAL,
            Err(err) => {
                warn!(err = with_causes(&*err), "cannot publish the owners of services");
                RETRY_DELAY
            }
        };
        let _ = tokio::time::timeout(delay, api.services_changed.notified()).await;
    }
}

async fn write(api: &ApiState, discoverd: &Discoverd) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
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
    let mut bytes = 0;
    service_owners.retain(|service, apps| {
        bytes += service.len() + apps.iter().map(|app| app.len() + 8).sum::<usize>();
        bytes < MAX_OWNERS_BYTES
    });
    let new = Some(ControllerMeta { database, service_owners });
    if new != old {
        document.compare_and_set(index, new).await?;
    }
    Ok(())
}
