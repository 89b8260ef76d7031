//! Instances from discoverd, of exactly the services that routes name.

use std::collections::BTreeMap;
use std::sync::Arc;

use flynn_discoverd_client::{Client, InstanceWatcher, View};
use flynn_types::discoverd::EventKind;
use tokio::task::{AbortHandle, JoinSet};
use tracing::warn;

use super::{Change, Changes, Instance, Membership, RoutedServices};

/// Follows services until the router stops. A service keeps its instances while discoverd is unreachable.
pub async fn follow(client: Client, mut routed_services: RoutedServices, changes: Changes) {
    let watcher = InstanceWatcher::start(client);
    let mut watches: BTreeMap<Arc<str>, AbortHandle> = BTreeMap::new();
    let mut running = JoinSet::new();
    loop {
        let desired = Arc::clone(&routed_services.borrow_and_update());
        watches.retain(|service, watch| {
            let keep = desired.contains(service);
            if !keep {
                watch.abort();
            }
            keep
        });
        for service in desired.iter() {
            watches.entry(Arc::clone(service)).or_insert_with(|| {
                running.spawn(follow_service(watcher.clone(), Arc::clone(service), changes.clone()))
            });
        }
        tokio::select! {
            change = routed_services.changed() => if change.is_err() { return },
            () = changes.closed() => return,
            Some(_ended) = running.join_next() => {}
        }
    }
}

async fn follow_service(watcher: InstanceWatcher, service: Arc<str>, changes: Changes) {
    let mut watch = watcher.watch(&service);
    let mut complete = false;
    loop {
        let event = watch.next().await;
        // The view is incomplete until the first replay has finished.
        complete |= event.kind == EventKind::Current;
        if complete && changes.send(Change::Members(membership(&service, watch.view()))).await.is_err() {
            return;
        }
    }
}

/// Returns the instances of a view, skipping those with an invalid address.
fn membership(service: &str, view: &View) -> Membership {
    let meta =
        |meta: &BTreeMap<String, String>, key: &str| meta.get(key).map(|value| (**value).into()).unwrap_or_default();
    let instances = view.instances.values().filter_map(|instance| match instance.addr.parse() {
        Ok(address) => {
            let (app, job_id) = (meta(&instance.meta, "FLYNN_APP_NAME"), meta(&instance.meta, "FLYNN_JOB_ID"));
            Some(Instance { address, app, job_id })
        }
        Err(_) => {
            warn!(service, addr = instance.addr, "instance has no address of the form ip:port");
            None
        }
    });
    let leader = view.leader.as_ref().and_then(|leader| leader.addr.parse().ok());
    Membership { service: service.into(), instances: instances.collect(), leader }
}

#[cfg(test)]
mod tests {
    use flynn_types::discoverd as wire;

    use super::*;

    #[test]
    fn a_view_becomes_backends_and_bad_addresses_are_left_out() {
        let meta = BTreeMap::from([("FLYNN_JOB_ID".to_owned(), "host-1".to_owned())]);
        let good = wire::Instance::new("http", "10.0.0.1:80", meta);
        let bad = wire::Instance::new("http", "name:80", BTreeMap::new());
        let instances = [&good, &bad].map(|instance| (instance.id.clone(), instance.clone())).into();
        let view = View { instances, leader: Some(good), meta: None };
        let membership = membership("s", &view);
        assert_eq!(membership.instances.len(), 1);
        assert_eq!(&*membership.instances[0].job_id, "host-1");
        assert_eq!(membership.leader, Some(membership.instances[0].address));
    }
}
