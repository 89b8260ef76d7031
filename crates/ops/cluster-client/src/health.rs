//! Asks the status service.

use std::collections::BTreeMap;

use bytes::Bytes;
use flynn_catalogue::Catalogue;
use flynn_types::status::{Status, StatusBody};
use http::Request;

use crate::Cluster;
use crate::host::QUERY_TIMEOUT;

const STATUS_URL: &str = "http://status-web.discoverd/";
const MAX_STATUS_SIZE: usize = 1 << 20;

impl Cluster {
    /// Fails with the reason unless the status service finds all required components healthy.
    pub async fn check_health(&self) -> Result<(), String> {
        self.check_health_without(&[]).await
    }

    /// Like [`Self::check_health`], but the probes with these names may fail.
    pub async fn check_health_without(&self, ignored: &[&str]) -> Result<(), String> {
        let request = Request::get(STATUS_URL).body(Bytes::new()).expect("a valid request");
        let client = self.discoverd.http(STATUS_URL).with_timeout(QUERY_TIMEOUT);
        let response = client.send_as_is(request, MAX_STATUS_SIZE).await;
        let response = response.map_err(|_| "the status service does not respond".to_owned())?;
        if response.status().is_success() {
            return Ok(());
        }

        let Some(mut failing) = failing_probes(response.body()) else {
            return Err(format!("the status service answers {}", response.status()));
        };
        let catalogue = Catalogue::own();
        failing.retain(|name| !ignored.contains(&name.as_str()) && !catalogue.is_optional_probe(name));
        if failing.is_empty() { Ok(()) } else { Err(format!("the cluster is unhealthy ({})", failing.join(", "))) }
    }
}

fn failing_probes(body: &[u8]) -> Option<Vec<String>> {
    let detail = serde_json::from_slice::<StatusBody>(body).ok()?.data.detail?;
    let mut probes: BTreeMap<String, Status> = serde_json::from_value(detail).ok()?;
    probes.retain(|_, status| !status.is_healthy());
    Some(probes.into_keys().collect())
}
