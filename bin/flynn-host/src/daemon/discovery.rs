//! This host's registrations in discoverd, and the registry as a source for DNS.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use flynn_catalogue::pooler;
use flynn_discoverd::RegistryHandle;
use flynn_discoverd_client::{Client, Registration, SWITCH_OVER_META};
use flynn_dns::{Directory, Instance as DnsInstance, ServiceView};
use flynn_host::Host;
use flynn_types::discoverd::{HOST_SERVICE, Instance, is_platform_service};
use flynn_types::engine::InstanceName;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::projects::ShortNames;
use super::settings::Settings;

/// Adapts the registry to the DNS server.
pub(super) struct RegistryDirectory {
    pub(super) registry: RegistryHandle,
    pub(super) short_names: ShortNames,
    pub(super) host_id: String,
}

impl RegistryDirectory {
    /// The name of a pool stands for one pooler: this host's, or else another host's, or else the one beside the primary.
    fn pool(&self, instance: InstanceName) -> ServiceView {
        let registered = self.registry.instances(&pooler::service(instance));
        let poolers = || registered.iter().map(Arc::as_ref);
        let primary = self.registry.leader(&instance.to_string());

        let chosen = pooler::newest_on(&self.host_id, poolers())
            .or_else(|| poolers().max_by_key(|pooler| pooler.index))
            .or(primary.as_deref());
        ServiceView { instances: chosen.map(DnsInstance::from).into_iter().collect(), leader: None }
    }
}

impl Directory for RegistryDirectory {
    fn service(&self, name: &str) -> Option<ServiceView> {
        if let Some(instance) = pooler::instance_of_service(name) {
            self.registry.leader_type(&instance.to_string())?;
            return Some(self.pool(instance));
        }

        self.registry.leader_type(name)?;
        let instances: Arc<[DnsInstance]> =
            self.registry.instances(name).iter().map(|instance| DnsInstance::from(instance.as_ref())).collect();
        let leader = self.registry.leader(name).map(|leader| Arc::new(DnsInstance::from(leader.as_ref())));
        Some(ServiceView { instances, leader })
    }

    /// Apps cannot mark their own services, because all waiting queries of a host share one limit.
    fn is_changing_leader(&self, name: &str) -> bool {
        is_platform_service(name)
            && self.registry.instances(name).iter().any(|peer| peer.meta.contains_key(SWITCH_OVER_META))
    }

    fn private_name(&self, client: IpAddr, name: &str) -> Option<Vec<IpAddr>> {
        self.short_names.resolve(client, name)
    }

    fn is_complete(&self) -> bool {
        self.registry.has_synced()
    }
}

/// The instances that this host registers, apart from discoverd's own. Dropping stops the heartbeats: the instances
/// then expire unless the next daemon takes them over.
pub(super) struct Registrations {
    host: Option<Registration>,
    network: Option<Registration>,
    client: Client,
}

impl Registrations {
    pub(super) fn start(
        client: &Client,
        settings: &Settings,
        host: &Arc<Host>,
        stop: CancellationToken,
    ) -> Arc<tokio::sync::Mutex<Self>> {
        let ip = settings.external_ip;
        let address = format!("{ip}:{}", settings.options.http_port);
        let mut metadata = host.metadata();
        let instance = host_instance(&address, &mut metadata);
        let this = Arc::new(tokio::sync::Mutex::new(Self {
            host: Some(client.register(HOST_SERVICE, instance)),
            network: None,
            client: client.clone(),
        }));
        let registrations = Arc::clone(&this);
        tokio::spawn(stop.run_until_cancelled_owned(async move {
            while metadata.changed().await.is_ok() {
                let instance = host_instance(&address, &mut metadata);
                if let Some(host) = &registrations.lock().await.host {
                    host.update(instance);
                }
            }
        }));
        this
    }

    /// Registers the overlay network once it is up.
    pub(super) fn register_network(&mut self, settings: &Settings, port: u16) {
        self.network = Some(self.client.register(flynn_network::lease::SERVICE, own_instance(settings, port)));
    }

    /// Deregisters all instances before the machine shuts down.
    pub(super) async fn deregister(&mut self) {
        let all = [self.host.take(), self.network.take()];
        futures_util::future::join_all(all.into_iter().flatten().map(Registration::deregister)).await;
    }
}

fn host_instance(address: &str, metadata: &mut watch::Receiver<BTreeMap<String, String>>) -> Instance {
    Instance::new("tcp", address, metadata.borrow_and_update().clone())
}

/// Returns an instance for this host at `port`.
pub(super) fn own_instance(settings: &Settings, port: u16) -> Instance {
    Instance::new("tcp", &format!("{}:{port}", settings.external_ip), node_metadata(settings))
}

fn node_metadata(settings: &Settings) -> BTreeMap<String, String> {
    BTreeMap::from([("id".to_owned(), settings.id.to_string())])
}
