//! Watches discovery for hosts, services and the leading scheduler.

use std::time::Duration;

use flynn_discoverd_client::{Client, InstanceWatcher};
use flynn_types::discoverd::HOST_SERVICE;
use flynn_types::discoverd::{EventKind, Instance};
use flynn_types::id::JobUuid;
use tokio_util::sync::DropGuard;

use super::{Inbox, SERVICE};
use crate::Event;
use crate::event::HostRegistration;

const HOST_SYNC_INTERVAL: Duration = Duration::from_secs(10);

/// Follows the hosts of the cluster.
pub(super) fn watch_hosts(inbox: &Inbox, discoverd: &Client) {
    let inbox = inbox.clone();
    let mut watch = discoverd.watch(HOST_SERVICE);
    inbox.clone().spawn(async move {
        let mut compare = tokio::time::interval(HOST_SYNC_INTERVAL);
        let mut current = false;
        loop {
            let event = tokio::select! {
                event = watch.next() => event,
                _ = compare.tick() => {
                    if current {
                        let hosts = watch.view().instances.values().filter_map(host_registration).collect();
                        inbox.put(Event::Hosts(hosts)).await;
                    }
                    continue;
                }
            };
            current |= event.kind == EventKind::Current;
            let Some(update) = event.instance.as_ref().and_then(host_registration) else { continue };
            match event.kind {
                EventKind::Up | EventKind::Update => inbox.put(Event::HostUp(update)).await,
                EventKind::Down => inbox.put(Event::HostDown(update.id)).await,
                EventKind::Leader | EventKind::Current | EventKind::ServiceMeta | EventKind::Unknown => {}
            }
        }
    });
}

/// Returns `None` if the instance has no valid host id.
fn host_registration(instance: &Instance) -> Option<HostRegistration> {
    let meta = &instance.meta;
    let tag = |(key, value): (&String, &String)| Some((key.strip_prefix("tag:")?.to_owned(), value.clone()));
    Some(HostRegistration {
        id: meta.get("id")?.parse().ok()?,
        addr: instance.addr.clone(),
        tags: meta.iter().filter_map(tag).collect(),
        draining: meta.get("drain").is_some_and(|value| value == "true"),
        shutting_down: meta.contains_key("shutdown"),
        max_jobs: meta.get("max-jobs").and_then(|max| max.parse().ok()),
    })
}

/// Watches the leader. The term is the index of its registration, which only grows because the oldest instance leads.
pub(super) fn watch_leader(inbox: &Inbox, discoverd: &Client, own: &Instance) {
    let inbox = inbox.clone();
    let own = own.addr.clone();
    let mut watch = discoverd.watch_leader(SERVICE);
    inbox.clone().spawn(async move {
        loop {
            // While there is no leader, every scheduler keeps its role.
            if let Some(leader) = watch.next().await {
                inbox.put(Event::Leader { ours: leader.addr == own, term: leader.index }).await;
            }
        }
    });
}

/// Follows a service until the guard is dropped.
pub(super) fn watch_service(inbox: &Inbox, watcher: &InstanceWatcher, service: &str) -> DropGuard {
    let sender = inbox.clone();
    let name = service.to_owned();
    let mut watch = watcher.watch(service);
    inbox.spawn_guarded(async move {
        loop {
            let event = watch.next().await;
            let Some(instance) = event.instance else { continue };
            let job = instance.meta.get("FLYNN_JOB_ID").and_then(|id| JobUuid::from_job_id(id));
            let service = name.clone();
            let instance = instance.id;
            match (event.kind, job) {
                (EventKind::Up | EventKind::Update, Some(job)) => {
                    sender.put(Event::InstanceUp { service, instance, job }).await;
                }
                (EventKind::Down, _) => sender.put(Event::InstanceDown { service, instance }).await,
                _ => {}
            }
        }
    })
}
