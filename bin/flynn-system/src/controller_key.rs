//! The key with which a component calls the controller.
//!
//! Discovery gives each component a key of its own. Asking before each request follows a rotation of the cluster's key, and
//! an update that rolls back to controllers which know no such keys.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use flynn_discoverd_client::Client as Discoverd;
use flynn_http::Client;
use flynn_types::discoverd::{COMPONENT_KEYS_META, CONTROLLER_SERVICE};
use parking_lot::Mutex;

use crate::component::{first_key, var};

/// After this time, the last known key is used.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes a client send the component's key. Outside of a cluster, the key is the first one in `variable`.
pub(crate) fn authenticate(client: Client, component: &'static str, variable: &str) -> anyhow::Result<Client> {
    let configured = var(variable).as_deref().and_then(first_key);
    let Some(servers) = var("DISCOVERD").filter(|_| configured.is_none() || var("CONTROLLER_URL").is_none()) else {
        let key = configured.with_context(|| format!("{variable} is not set: it must be a controller key"))?;
        return Ok(client.with_basic_auth(&key));
    };

    let discoverd = Discoverd::from_list(&servers).context("read DISCOVERD")?;
    let discoverd = discoverd.with_retry_timeout(Duration::ZERO).with_request_timeout(LOOKUP_TIMEOUT);
    let last_known = Arc::new(Mutex::new(configured));
    Ok(client.with_key_source(move || {
        let (discoverd, last_known) = (discoverd.clone(), last_known.clone());
        async move {
            if let Some(key) = look_up(&discoverd, component).await {
                *last_known.lock() = Some(key);
            }
            last_known.lock().clone()
        }
    }))
}

/// A request may reach any controller. All of them accept the key of an earlier version's controller, and of the oldest one.
async fn look_up(discoverd: &Discoverd, component: &str) -> Option<String> {
    let controllers = discoverd.instances(CONTROLLER_SERVICE).await.ok()?;
    let oldest = controllers
        .iter()
        .min_by_key(|controller| (controller.meta.contains_key(COMPONENT_KEYS_META), controller.index));
    oldest?.key_for(component)
}
