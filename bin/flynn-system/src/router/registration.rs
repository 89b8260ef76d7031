//! Registers the router as `router-api` and `router-http` in discoverd.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use flynn_discoverd_client::{Client, Registration, own_instance};
use flynn_router::RunningRouter;
use flynn_types::discoverd::Instance;
use futures_util::future::join_all;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tracing::warn;

const API_SERVICE: &str = "router-api";
/// The cluster's status reads the doubtful addresses from the instances of this service.
const HTTP_SERVICE: &str = "router-http";

/// Dropping this stops the heartbeats without deregistering.
pub(super) struct Registrations {
    deregister: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Registrations {
    /// Registers the API and the first HTTP port, or the first HTTPS port without one.
    pub(super) fn start(
        client: &Client,
        serving: &RunningRouter,
        doubtful: watch::Receiver<BTreeSet<IpAddr>>,
        vars: impl Fn(&str) -> Option<String>,
    ) -> Option<Self> {
        let ip: Option<IpAddr> = ["EXTERNAL_IP", "LISTEN_IP"].into_iter().find_map(|name| vars(name)?.parse().ok());
        let Some(ip) = ip else {
            warn!("cannot register in discoverd: set EXTERNAL_IP or LISTEN_IP");
            return None;
        };
        let register = |service, address: SocketAddr| {
            let instance = own_instance("http", &SocketAddr::new(ip, address.port()).to_string(), &vars);
            (client.register(service, instance.clone()), instance)
        };
        let api = serving.api_address().map(|address| register(API_SERVICE, address));
        let http = serving.addresses().first().map(|address| register(HTTP_SERVICE, *address));

        let (deregister, requested) = oneshot::channel();
        let task = tokio::spawn(async move {
            let request = tokio::select! {
                request = requested => request,
                () = publish_doubtful(http.as_ref(), doubtful) => return,
            };
            if request.is_ok() {
                join_all(api.into_iter().chain(http).map(|(registration, _)| registration.deregister())).await;
            }
        });
        Some(Self { deregister, task })
    }

    pub(super) async fn deregister(self) {
        let _ = self.deregister.send(()); // fails only if the task has panicked
        let _ = self.task.await;
    }
}

/// Never returns.
async fn publish_doubtful(http: Option<&(Registration, Instance)>, mut doubtful: watch::Receiver<BTreeSet<IpAddr>>) {
    // The router has served requests before it registers.
    if !doubtful.borrow().is_empty() {
        doubtful.mark_changed();
    }

    while let Some((registration, instance)) = http
        && doubtful.changed().await.is_ok()
    {
        let addresses: Vec<_> = doubtful.borrow_and_update().iter().map(IpAddr::to_string).collect();
        let mut instance = instance.clone();
        instance.meta.insert(flynn_http::DOUBTFUL_ADDRESSES_META.to_owned(), addresses.join(","));
        registration.update(instance);
    }
    std::future::pending().await
}
