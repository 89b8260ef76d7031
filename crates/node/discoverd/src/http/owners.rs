//! Keeps an app's jobs out of the services of other apps. The controller publishes the owners.

use std::net::IpAddr;

use flynn_identity::Caller;
use flynn_types::discoverd::{CONTROLLER_SERVICE, ControllerMeta};
use flynn_types::error::ApiError;
use parking_lot::Mutex;

use super::caller::refused;
use crate::node::Node;

/// The controller's document, parsed once for each of its revisions.
#[derive(Default)]
pub(super) struct Owners(Mutex<(Option<u64>, ControllerMeta)>);

impl Owners {
    /// Fails if the service belongs to other apps than that of the job at `ip`.
    pub(super) fn check(&self, node: &Node, service: &str, ip: IpAddr) -> Result<(), ApiError> {
        let app = match node.config.trust.identify(ip) {
            Caller::AppJob(app) => Some(app),
            _ => None,
        };
        let mut parsed = self.0.lock();
        let index = node.replica.with(|s| s.registry.meta_index(CONTROLLER_SERVICE));
        if index != parsed.0 {
            let meta = node.replica.with(|s| s.registry.meta(CONTROLLER_SERVICE)).unwrap_or_default();
            *parsed = (index, meta.parse().ok().flatten().unwrap_or_default());
        }
        match parsed.1.service_owners.get(service) {
            Some(owners) if !app.is_some_and(|app| owners.contains(&app)) => {
                Err(refused(format!("discoverd: service {service:?} belongs to another app")))
            }
            _ => Ok(()),
        }
    }
}
