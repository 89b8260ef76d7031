//! Enforces the cluster's network policy on this host, and tells the other hosts about its jobs.

mod build_endpoints;
mod directory;

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use flynn_catalogue::pooler;
use flynn_discoverd::{Discoverd, EventKinds, RegistryHandle, Subscription};
use flynn_discoverd_client::{Client, Registration};
use flynn_host::Host;
use flynn_network::{Isolation, IsolationRules, Network};
use flynn_types::discoverd::Instance;
use flynn_types::engine::{self, DATABASES};
use flynn_types::network::{NetworkPolicy, SERVICE};
use futures_util::FutureExt as _;
use futures_util::future::select_all;
use tokio::sync::watch;
use tracing::warn;

use self::build_endpoints::BuildEndpoints;
use self::directory::Directory;
use super::discovery::own_instance;
use super::settings::Settings;

/// Repairs the tables after another program has changed them.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const DEBOUNCE_DELAY: Duration = Duration::from_millis(30);
/// While jobs start and stop without a pause, this task rests for so many times its work.
const REST_FACTOR: u32 = 3;

pub(super) struct Enforcer {
    host: Arc<Host>,
    discoverd: Discoverd,
    registry: RegistryHandle,
    client: Client,
    instance: Instance,
    isolation: Isolation,
    authority_file: PathBuf,
    build_endpoints: BuildEndpoints,
    registration: Option<Registration>,
    /// By service name.
    subscriptions: BTreeMap<String, Subscription>,
}

impl Enforcer {
    pub(super) fn new(
        settings: &Settings,
        host: Arc<Host>,
        discoverd: &Discoverd,
        client: Client,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            authority_file: flynn_host::database_authority_file(&settings.options.resolv_conf),
            host,
            discoverd: discoverd.clone(),
            registry: discoverd.registry(),
            client,
            instance: own_instance(settings, settings.options.http_port),
            isolation: Isolation::new(settings.network_config())?,
            build_endpoints: BuildEndpoints::default(),
            registration: None,
            subscriptions: BTreeMap::new(),
        })
    }

    /// Never returns. The tables stay when it is dropped.
    pub(super) async fn run(mut self, network: watch::Receiver<Option<Arc<Network>>>) {
        let mut last_error = None;
        loop {
            // Subscribe before reading, so that no change is missed.
            let mut jobs = self.host.subscribe();
            let started_at = Instant::now();
            let network = network.borrow().clone();
            let error = self.enforce(network.as_deref()).await.err().map(|err| format!("{err:#}"));
            if let Some(err) = error.as_ref().filter(|_| error != last_error) {
                warn!(err, "cannot apply the network policy");
            }
            last_error = error;
            tokio::time::sleep(started_at.elapsed().saturating_mul(REST_FACTOR).min(POLL_INTERVAL)).await;
            let services = self.subscriptions.values_mut().map(|subscription| Box::pin(subscription.next()));
            tokio::select! {
                _ = jobs.recv() => {}
                _ = select_all(services) => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
            tokio::time::sleep(DEBOUNCE_DELAY).await;
        }
    }

    /// Follows exactly these services, and discards their past events.
    fn follow<'a>(&mut self, services: impl Iterator<Item = &'a str>) {
        let mut earlier = std::mem::take(&mut self.subscriptions);
        for service in services {
            let kept = earlier.remove(service).and_then(drained);
            let subscription = kept.unwrap_or_else(|| self.registry.subscribe(service, EventKinds::ALL));
            self.subscriptions.insert(service.to_owned(), subscription);
        }
    }

    async fn enforce(&mut self, network: Option<&Network>) -> anyhow::Result<()> {
        let followed = self.policy().unwrap_or_default();
        let engine::Directory { instances, authority, .. } = self.database_directory();
        self.save_authority(&authority);
        let pool_services: Vec<_> =
            instances.keys().filter_map(|name| pooler::pooled_instance(name)).map(pooler::service).collect();
        self.follow(
            followed
                .open_services()
                .chain([SERVICE, DATABASES, flynn_types::project::SERVICE])
                .chain(instances.keys().chain(&pool_services).map(String::as_str)),
        );

        // A new instance has its poolers before the directory lists it.
        let services = self.registry.service_names();
        self.host.set_pooled_instances(services.iter().filter_map(|name| pooler::instance_of_service(name)).collect());

        let lease = network.and_then(|network| network.lease().borrow().clone());
        // Until then, the rules of the previous daemon are the best that there are.
        let Some(lease) = lease.filter(|_| self.registry.has_synced()) else { return Ok(()) };
        // Read it again: `follow` has discarded the event of any change since the first read.
        let mut policy = self.policy().context("read the network policy")?;
        if !policy.isolated {
            self.registration = None;
            return Ok(self.isolation.apply(&lease, None).await?);
        }
        super::projects::add_links(&self.registry, &mut policy);
        let rules = self.exchange_directories(&policy).await;
        Ok(self.isolation.apply(&lease, Some(&rules)).await?)
    }

    fn policy(&self) -> serde_json::Result<NetworkPolicy> {
        self.registry.meta(SERVICE).unwrap_or_default().parse().map(Option::unwrap_or_default)
    }

    /// In a file, so that the jobs that start right after a reboot get it too.
    fn save_authority(&self, certificate: &str) {
        let path = &self.authority_file;
        let is_new = !certificate.is_empty() && std::fs::read_to_string(path).unwrap_or_default() != certificate;
        if is_new && let Err(err) = flynn_durable::AtomicFile::new(path).write(certificate) {
            warn!(%err, path = %path.display(), "cannot save the certificate of the databases' authority");
        }
    }

    fn database_directory(&self) -> engine::Directory {
        self.registry.meta(DATABASES).unwrap_or_default().parse().ok().flatten().unwrap_or_default()
    }

    /// Publishes this host's jobs, and returns the rules that follow from those of all hosts.
    async fn exchange_directories(&mut self, policy: &NetworkPolicy) -> IsolationRules {
        let jobs = self.host.networked_jobs();
        let own = Directory::of(&jobs, self.build_endpoints.of(&jobs).await);
        let instance = Instance { meta: own.to_meta(), ..self.instance.clone() };
        match &self.registration {
            Some(registration) => registration.update(instance),
            None => self.registration = Some(self.client.register(SERVICE, instance)),
        }
        let others = self.registry.instances(SERVICE).into_iter().filter(|other| other.id != self.instance.id);
        let related_apps = own.related_apps(policy);
        let mut all = others.fold(own, |all, other| all.with(&other.meta, &related_apps));
        for (name, apps) in self.database_directory().instances {
            let pool_port = engine::InstanceName::parse(&name).and_then(|name| name.engine.pool_port);
            let mut peers = Vec::new();
            for server in
                self.registry.instances(&name).iter().filter_map(|peer| peer.addr.parse::<SocketAddrV4>().ok())
            {
                peers.push(server);
                peers.extend(pool_port.map(|port| SocketAddrV4::new(*server.ip(), port)));
            }
            if let Some(instance) = pooler::pooled_instance(&name) {
                let poolers = self.registry.instances(&pooler::service(instance));
                peers.extend(poolers.iter().filter_map(|pooler| pooler.addr.parse::<SocketAddrV4>().ok()));
            }
            for app in apps {
                all.databases.entry(app).or_default().extend(&peers);
            }
        }

        let instances = policy.open_services().flat_map(|service| self.registry.instances(service));
        let hosts = self.discoverd.member_addresses().into_iter();
        IsolationRules {
            hosts: hosts.filter_map(|address| address.ip().to_string().parse().ok()).collect(),
            allowed_networks: policy.allowed_networks.iter().filter_map(|network| network.parse().ok()).collect(),
            services: instances.filter_map(|instance| instance.addr.parse().ok()).collect(),
            apps: all.app_rules(&jobs, policy),
            receivers: all.receivers,
            build_endpoints: all.build_endpoints,
        }
    }
}

/// Returns `None` if the subscription has ended.
fn drained(mut subscription: Subscription) -> Option<Subscription> {
    while let Some(event) = subscription.next().now_or_never() {
        event.ok()?;
    }
    Some(subscription)
}
