//! The network policy. It is stored in discoverd, where hosts read it even while the database is down.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::Method;
use flynn_catalogue::pooler;
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::{ApiState, audit, hosts, network};
use flynn_endpoints::Endpoints;
use flynn_store as store;
use flynn_store::{Error, HasUuid as _, Result, forbidden, invalid};
use flynn_types::access::Action;
use flynn_types::discoverd::validate_service_name;
use flynn_types::error::ApiError;
use flynn_types::host::metadata;
use flynn_types::network::{AppLink, Connection, NetworkPolicy, PRIVATE_NETWORKS, ROUTER_PORTS};
use flynn_types::scaling::ScalingSettings;
use ipnet::Ipv4Net;

/// The jobs of a host that does not respond count as unknown addresses.
const JOBS_TIMEOUT: Duration = Duration::from_secs(2);
/// DNS and discovery, which jobs reach on their own host.
const OWN_HOST_PORTS: [u16; 2] = [53, 1111];

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get(
            "/apps/{app}/fetch-permission/{address}",
            Permission::App(Action::Deploy),
            "Succeeds if the platform may download from this address for a build",
            check_fetch,
        )
        .get("/network", Permission::AnyCaller, "What the jobs of apps may connect to", read)
        .get(
            "/network/connections",
            Permission::Cluster,
            "Recent connections of jobs that isolation does not allow",
            connections,
        )
        .put("/network/isolation", Permission::Cluster, "Let apps reach only what the policy names", isolation)
        .delete("/network/isolation", Permission::Cluster, "Let apps reach everything", isolation)
        .put("/network/links/{app}/{target}", Permission::App(Action::Deploy), "Let an app reach another", link)
        .delete(
            "/network/links/{app}/{target}",
            Permission::AnyCaller,
            "Remove a link; needs deploy for either app",
            unlink,
        )
        .get("/apps/{app}/links", Permission::App(Action::Read), "The links from and to an app", links)
        .put("/network/public-services/{service}", Permission::Cluster, "Let all apps reach a service", public_service)
        .delete(
            "/network/public-services/{service}",
            Permission::Cluster,
            "Make a service private again",
            public_service,
        )
        .put(
            "/network/allowed-networks/{network}",
            Permission::Cluster,
            "Let all apps reach a private network",
            allowed_network,
        )
        .delete(
            "/network/allowed-networks/{network}",
            Permission::Cluster,
            "Close a private network again",
            allowed_network,
        )
}

async fn read(State(api): State<ApiState>, caller: Caller) -> Result<Json<NetworkPolicy>> {
    let mut policy = network::policy(&api).await?;
    if !caller.is_admin() {
        let apps = caller.apps(&mut *api.sql().await?, Action::Read).await?;
        let visible: BTreeSet<_> = apps.into_iter().map(|owned| owned.app.id).collect();
        for (source, targets) in &mut policy.links {
            targets.retain(|target| visible.contains(source) || visible.contains(target));
        }
        policy.links.retain(|_, targets| !targets.is_empty());
    }
    Ok(Json(policy))
}

/// `PUT` adds the item, and `DELETE` removes it.
fn toggle(set: &mut BTreeSet<String>, method: &Method, item: &str) {
    set.remove(item);
    set.extend((method == Method::PUT).then(|| item.to_owned()));
}

/// Names both ends in the audit log.
fn describe_access(method: &Method, source: &str, target: &str) {
    let verb = if method == Method::PUT { "Let" } else { "No longer let" };
    audit::describe(format!("{verb} {source} reach {target}"));
}

async fn isolation(State(api): State<ApiState>, method: Method) -> Result<()> {
    network::change(&api, |policy| policy.isolated = method == Method::PUT).await
}

async fn links(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<Vec<AppLink>>> {
    let policy = network::policy(&api).await?;
    let sql = &mut *api.sql().await?;
    let own = store::access::get(sql, app.uuid()?).await?;

    let mut links = Vec::new();
    for (source, target) in network::links(sql, &policy, Some(&own)).await? {
        links.push(AppLink {
            app: source.app.name,
            team: source.team,
            target: target.app.name,
            target_team: target.team,
        });
    }
    Ok(Json(links))
}

async fn link(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(app): Authorized,
    Path((_, target)): Path<(String, String)>,
) -> Result<()> {
    let mut change = api.change().await?;
    let target = store::access::find(change.sql(), &target).await?;
    caller.require_on(change.sql(), Action::Deploy, &target).await?;

    // A move of either app waits until the link is stored, and then finds it.
    let mut teams = BTreeSet::new();
    for id in BTreeSet::from([&app.id, &target.app.id]) {
        let locked = store::app::lock(change.sql(), id).await?;
        if locked.id == target.app.id && ScalingSettings::of(&locked.meta).sleep.is_some() {
            let name = &locked.name;
            return Err(invalid("", format!("a link would not wake {name}: type `flynn -a {name} sleep off` first")));
        }
        teams.insert(store::access::get(change.sql(), locked.uuid()?).await?.team);
    }
    if teams.len() > 1 && !caller.is_admin() {
        return Err(forbidden(&format!(
            "{} belongs to another team than {}; only a cluster administrator can link two teams",
            target.app.name, app.name
        )));
    }

    describe_access(&Method::PUT, &app.name, &target.app.name);
    set_link(&api, &Method::PUT, &app.id, &target.app.id).await?;
    change.commit().await
}

/// The people of the target may end a link too, and neither side needs a role in the other.
async fn unlink(
    State(api): State<ApiState>,
    caller: Caller,
    Path((source, target)): Path<(String, String)>,
) -> Result<()> {
    let mut sql = api.sql().await?;
    let source = store::access::find(&mut sql, &source).await?;
    let target = store::access::find(&mut sql, &target).await?;

    let rights = |owned| (caller.may(Action::Deploy, owned), caller.may(Action::Read, owned));
    let [own, other] = if rights(&target) > rights(&source) { [&target, &source] } else { [&source, &target] };
    caller.require_on(&mut sql, Action::Deploy, own).await?;
    drop(sql);

    if !caller.may(Action::Read, other) && !network::policy(&api).await?.connects(&source.app.id, &target.app.id) {
        return Err(Error::Concealed);
    }
    audit::touches_app(other);
    describe_access(&Method::DELETE, &source.app.name, &target.app.name);
    set_link(&api, &Method::DELETE, &source.app.id, &target.app.id).await
}

async fn set_link(api: &ApiState, method: &Method, source_id: &str, target_id: &str) -> Result<()> {
    network::change(api, |policy| {
        toggle(policy.links.entry(source_id.to_owned()).or_default(), method, target_id);
        policy.links.retain(|_, targets| !targets.is_empty());
    })
    .await
}

async fn public_service(State(api): State<ApiState>, method: Method, Path(service): Path<String>) -> Result<()> {
    validate_service_name(&service)
        .map_err(|_| invalid("service", "must have only lower case letters, digits and dashes"))?;
    describe_access(&method, "all apps", &format!("the service {service}"));
    network::change(&api, |policy| toggle(&mut policy.public_services, &method, &service)).await
}

async fn allowed_network(State(api): State<ApiState>, method: Method, Path(text): Path<String>) -> Result<()> {
    let network = text.parse::<Ipv4Net>().ok().or_else(|| text.parse::<Ipv4Addr>().ok().map(Into::into));
    let network =
        network.ok_or_else(|| invalid("network", "must be an IPv4 address, or a network such as 10.1.0.0/16"))?;
    describe_access(&method, "all apps", &format!("the network {}", network.trunc()));
    network::change(&api, |policy| toggle(&mut policy.allowed_networks, &method, &network.trunc().to_string())).await
}

async fn connections(State(api): State<ApiState>) -> Result<Json<BTreeSet<Connection>>> {
    let policy = network::policy(&api).await?;
    let mut cluster = Addresses::of_services(&api, &policy).await?;
    let mut connections = Vec::new();
    for host in hosts::all(&api).await? {
        let failed = |err| ApiError::unavailable(format!("host {} is down or not updated yet: {err}", host.id));
        connections.extend(host.client.connections().await.map_err(failed)?);
        let jobs = host.client.jobs(true).await.map_err(failed)?.into_values();
        cluster
            .jobs
            .extend(jobs.filter_map(|it| Some((it.internal_ip.parse().ok()?, it.job.meta(metadata::APP).to_owned()))));
        cluster.hosts.extend(host.addr.parse::<SocketAddrV4>().ok().map(|address| *address.ip()));
    }
    let with_app =
        |it: Connection| Connection { destination_app: cluster.jobs.get(it.destination.ip()).cloned(), ..it };
    Ok(Json(connections.into_iter().map(with_app).filter(|it| !cluster.allows(&policy, it)).collect()))
}

async fn check_fetch(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, address)): Path<(String, String)>,
) -> Result<()> {
    let address: SocketAddr = address.parse().map_err(|_| invalid("address", "must be an IP address with a port"))?;
    let is_confined = match api.config.confine_fetches {
        Some(setting) => setting,
        None => !store::cluster::predates_confined_fetches(&mut *api.sql().await?).await?,
    };
    if !is_confined || app.is_system() {
        return Ok(());
    }

    // Jobs have no IPv6, and loopback would be that of the component which downloads.
    let ip = match address.ip().to_canonical() {
        IpAddr::V4(ip) if !ip.is_loopback() && !ip.is_unspecified() => ip,
        _ => return Err(forbidden(&format!("no job can reach {address}"))),
    };
    let policy = network::policy(&api).await?;
    if !policy.isolated || is_reachable(&api, &policy, app.id, SocketAddrV4::new(ip, address.port())).await? {
        return Ok(());
    }
    Err(forbidden(&format!(
        "the network rules keep {} away from {address}; a cluster administrator can type: flynn cluster network allow {ip}",
        app.name
    )))
}

async fn is_reachable(api: &ApiState, policy: &NetworkPolicy, app: String, destination: SocketAddrV4) -> Result<bool> {
    let mut cluster = Addresses::of_services(api, policy).await?;
    let mut connection = Connection { app, destination, destination_app: None };
    let hosts = hosts::all(api).await?;
    cluster.hosts.extend(hosts.iter().filter_map(|host| Some(*host.addr.parse::<SocketAddrV4>().ok()?.ip())));

    let lists = hosts.iter().map(|host| tokio::time::timeout(JOBS_TIMEOUT, host.client.jobs(true)));
    let mut jobs = futures_util::future::join_all(lists).await.into_iter().flatten().flatten().flatten();
    let target =
        jobs.find(|(_, active)| !active.job.config.host_network && active.internal_ip == destination.ip().to_string());
    connection.destination_app = target.map(|(_, active)| active.job.meta(metadata::APP).to_owned());

    // A job reaches discovery only on its own host, and a build not at all.
    Ok(cluster.allows(policy, &connection) && !OWN_HOST_PORTS.contains(&destination.port()))
}

#[derive(Default)]
struct Addresses {
    hosts: BTreeSet<Ipv4Addr>,
    /// With the ids of their apps.
    jobs: BTreeMap<Ipv4Addr, String>,
    /// The instances of the services for all apps.
    services: BTreeSet<SocketAddrV4>,
}

impl Addresses {
    async fn of_services(api: &ApiState, policy: &NetworkPolicy) -> Result<Self> {
        let mut cluster = Self::default();
        let databases = store::instance::directory(&mut *api.sql().await?).await?;
        let pools: Vec<_> =
            databases.instances.keys().filter_map(|name| pooler::pooled_instance(name)).map(pooler::service).collect();
        for service in policy.open_services().chain(databases.instances.keys().chain(&pools).map(String::as_str)) {
            let instances = network::discoverd(api)?.instances(service).await.unwrap_or_default();
            cluster.services.extend(instances.iter().filter_map(|instance| instance.addr.parse::<SocketAddrV4>().ok()));
        }
        Ok(cluster)
    }

    /// Predicts the verdict of the hosts' firewalls.
    fn allows(&self, policy: &NetworkPolicy, connection: &Connection) -> bool {
        let (ip, port) = (connection.destination.ip(), connection.destination.port());
        if let Some(target) = &connection.destination_app {
            return policy.connects(&connection.app, target) || self.services.contains(&connection.destination);
        }
        let has_ip = |network: &str| network.parse::<Ipv4Net>().is_ok_and(|network| network.contains(ip));
        let is_open = match self.hosts.contains(ip) {
            true => ROUTER_PORTS.iter().any(|ports| ports.contains(&port)),
            false => !PRIVATE_NETWORKS.into_iter().any(has_ip) || OWN_HOST_PORTS.contains(&port),
        };
        is_open || policy.allowed_networks.iter().any(|network| has_ip(network))
    }
}
