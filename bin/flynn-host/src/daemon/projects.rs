//! Connects the apps of each project, and resolves their short names.

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Weak};

use flynn_discoverd::RegistryHandle;
use flynn_dns::{Instance, resolv_conf};
use flynn_host::Host;
use flynn_job_options::PEERS_DIGEST_NAME;
use flynn_types::network::NetworkPolicy;
use flynn_types::project::{Directory, SERVICE};
use parking_lot::Mutex;

/// nginx rejects a whole reload if one name does not resolve. So it gets this address for a service without healthy jobs. The
/// kernel refuses a connection to it at once.
const NO_JOB_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::BROADCAST);

fn directory(registry: &RegistryHandle) -> Directory {
    registry.meta(SERVICE).unwrap_or_default().parse().ok().flatten().unwrap_or_default()
}

/// Links each app with the other apps of its project.
pub(super) fn add_links(registry: &RegistryHandle, policy: &mut NetworkPolicy) {
    for project in directory(registry) {
        for app in project.keys() {
            policy.links.entry(app.clone()).or_default().extend(project.keys().filter(|other| *other != app).cloned());
        }
    }
}

pub(super) struct ShortNames {
    registry: RegistryHandle,
    host: Weak<Host>,
    /// Each begins with a dot. Resolvers try a short name in these domains first, where it may belong to another machine.
    search_domains: Vec<String>,
    index: Mutex<NameIndex>,
    /// For each app with an nginx, the services whose names it has resolved. A new daemon starts without them. That changes the
    /// digests, so each nginx reloads, and resolves its names again.
    proxied: Mutex<HashMap<String, BTreeSet<String>>>,
}

#[derive(Default)]
struct NameIndex {
    revision: u64,
    projects: Directory,
    /// The positions of the projects that have each name. Most queries are for none of them, and need no search for their job.
    by_name: HashMap<String, Vec<usize>>,
}

impl NameIndex {
    fn new(revision: u64, projects: Directory) -> Self {
        let mut by_name = HashMap::<_, Vec<_>>::new();
        for (position, project) in projects.iter().enumerate() {
            for name in project.values().flat_map(|member| &member.names) {
                by_name.entry(name.clone()).or_default().push(position);
            }
        }
        Self { revision, projects, by_name }
    }
}

impl ShortNames {
    pub(super) fn new(registry: RegistryHandle, host: &Arc<Host>) -> Self {
        let settings = std::fs::read_to_string(resolv_conf::PATH).unwrap_or_default();
        let domains = resolv_conf::search_domains(&settings).into_iter();
        let search_domains =
            domains.map(|domain| format!(".{}", domain.trim_end_matches('.').to_lowercase())).collect();
        Self {
            registry,
            host: Arc::downgrade(host),
            search_domains,
            index: Mutex::default(),
            proxied: Mutex::default(),
        }
    }

    /// Returns the addresses of the healthy jobs that have this name in the project of the job at `client`.
    pub(super) fn resolve(&self, client: IpAddr, name: &str) -> Option<Vec<IpAddr>> {
        let name = self.search_domains.iter().find_map(|domain| name.strip_suffix(domain)).unwrap_or(name);
        let revision = self.registry.meta_index(SERVICE)?;
        let mut index = self.index.lock();
        if index.revision != revision {
            *index = NameIndex::new(revision, directory(&self.registry));
            self.proxied.lock().retain(|app, _| index.projects.iter().any(|project| project.contains_key(app)));
        }

        if name == PEERS_DIGEST_NAME {
            return Some(Vec::from_iter(self.digest_of_peers(client)));
        }

        let mut candidates = index.by_name.get(name)?.iter().map(|position| &index.projects[*position]);
        let (own_app, own_service) = self.host.upgrade()?.app_and_service_at(client)?;
        let project = candidates.find(|project| project.contains_key(&own_app))?;

        let mut proxied = self.proxied.lock();
        let mut addresses = Vec::new();
        let mut fallback = None;
        for member in project.values().filter(|member| member.names.contains(name)) {
            // A job may bind its own name, or check its health by that name, before it is registered.
            if member.service == own_service {
                return Some(vec![client]);
            }
            addresses.extend(self.addresses(&member.service));
            if let Some(services) = proxied.get_mut(&own_app) {
                services.insert(member.service.clone());
                fallback = Some(NO_JOB_ADDRESS);
            }
        }
        if addresses.is_empty() {
            addresses.extend(fallback);
        }
        Some(addresses)
    }

    fn addresses(&self, service: &str) -> BTreeSet<IpAddr> {
        let instances = self.registry.instances(service);
        instances.iter().filter_map(|instance| Instance::from(instance.as_ref()).ip).collect()
    }

    /// Returns a loopback address that changes with the addresses of the services that the client's app uses.
    fn digest_of_peers(&self, client: IpAddr) -> Option<IpAddr> {
        let (own_app, _) = self.host.upgrade()?.app_and_service_at(client)?;

        let mut hasher = DefaultHasher::new();
        for service in self.proxied.lock().entry(own_app).or_default().iter() {
            self.addresses(service).hash(&mut hasher);
        }
        let [first, second, third, ..] = hasher.finish().to_le_bytes();
        Some([127, first, second, third].into())
    }
}
