//! Keeps an app's jobs out of the services of other apps. The controller publishes the owners.

use std::collections::BTreeSet;
use std::net::IpAddr;

use flynn_identity::Caller;
use flynn_types::discoverd::{CONTROLLER_SERVICE, ControllerMeta, OWNER_ID_PREFIX};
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
        let caller = node.config.trust.identify(ip);
        let mut parsed = self.0.lock();
        let index = node.replica.with(|s| s.registry.meta_index(CONTROLLER_SERVICE));
        if index != parsed.0 {
            let meta = node.replica.with(|s| s.registry.meta(CONTROLLER_SERVICE)).unwrap_or_default();
            *parsed = (index, meta.parse().ok().flatten().unwrap_or_default());
        }
        match parsed.1.service_owners.get(service) {
            Some(owners) if !is_among(&caller, owners) => {
                Err(refused(format!("discoverd: service {service:?} belongs to another app")))
            }
            _ => Ok(()),
        }
    }
}

fn is_among(caller: &Caller, owners: &BTreeSet<String>) -> bool {
    let Caller::AppJob { name, id } = caller else { return false };

    // A controller of an earlier release publishes only names.
    if owners.iter().any(|owner| owner.starts_with(OWNER_ID_PREFIX)) {
        owners.contains(&format!("{OWNER_ID_PREFIX}{id}"))
    } else {
        owners.contains(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_job_of_a_renamed_app_stays_out_of_the_service_of_its_namesake() {
        let owners = BTreeSet::from(["pay".to_owned(), "id:2".to_owned()]);
        let job = |name: &str, id: &str| Caller::AppJob { name: name.to_owned(), id: id.to_owned() };

        assert!(!is_among(&job("pay", "1"), &owners));
        assert!(is_among(&job("before-the-rename", "2"), &owners));
        assert!(is_among(&job("pay", "2"), &BTreeSet::from(["pay".to_owned()])));
    }
}
