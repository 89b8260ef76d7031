//! Maps methods and paths to routes. Pure.

use http::Method;

/// An endpoint of the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Status,
    Ping,
    Services,
    AddService(String),
    RemoveService(String),
    WatchService(String),
    SetMeta(String),
    Meta(String),
    PutInstance(String),
    RemoveInstance(String, String),
    Instances(String),
    SetLeader(String),
    Leader(String),
    RaftLeader,
    RaftPeers,
    AddPeer(String),
    RemovePeer(String),
    Promote,
    Demote,
    Shutdown,
    Message,
    Join,
    DatabaseKey,
    DatabaseKeys,
}

/// The result of routing a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RouteMatch {
    To(Route),
    /// Redirect to this normalized path.
    Redirect(String),
    NotFound,
}

impl Route {
    /// Returns the service that the request modifies.
    pub(super) fn changed_service(&self) -> Option<&str> {
        match self {
            Self::AddService(service)
            | Self::RemoveService(service)
            | Self::SetMeta(service)
            | Self::PutInstance(service)
            | Self::RemoveInstance(service, _)
            | Self::SetLeader(service) => Some(service),
            _ => None,
        }
    }

    /// Whether only the leader can do it, so that other nodes redirect.
    pub(super) fn needs_leader(&self) -> bool {
        self.changed_service().is_some() || matches!(self, Self::AddPeer(_) | Self::RemovePeer(_))
    }

    /// Returns the least trusted callers that may use the route.
    pub(super) fn audience(&self) -> Audience {
        match self {
            Self::Join => Audience::Strangers,
            Self::Status | Self::Ping | Self::Services | Self::RaftLeader | Self::RaftPeers => Audience::Apps,
            Self::WatchService(_) | Self::Meta(_) | Self::Instances(_) | Self::Leader(_) => Audience::Apps,
            Self::AddService(_) | Self::RemoveService(_) | Self::SetMeta(_) | Self::SetLeader(_) => Audience::Apps,
            Self::PutInstance(_) | Self::RemoveInstance(..) => Audience::Apps,
            Self::DatabaseKey | Self::DatabaseKeys => Audience::DatabaseKeyHolders,
            Self::AddPeer(_) | Self::RemovePeer(_) | Self::Promote | Self::Demote => Audience::Nodes,
            Self::Shutdown | Self::Message => Audience::Nodes,
        }
    }
}

/// The callers of a route. Nodes may use every route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// No containers.
    Strangers,
    /// All containers.
    Apps,
    /// Trusted containers, and the components that work with the secrets in the controller's database.
    DatabaseKeyHolders,
    Nodes,
}

/// A request for each route.
const EXAMPLES: [(Method, &str); 24] = [
    (Method::GET, "/.well-known/status"),
    (Method::GET, "/ping"),
    (Method::GET, "/services"),
    (Method::PUT, "/services/{name}"),
    (Method::DELETE, "/services/{name}"),
    (Method::GET, "/services/{name}"),
    (Method::PUT, "/services/{name}/meta"),
    (Method::GET, "/services/{name}/meta"),
    (Method::GET, "/services/{name}/instances"),
    (Method::PUT, "/services/{name}/instances/{id}"),
    (Method::DELETE, "/services/{name}/instances/{id}"),
    (Method::PUT, "/services/{name}/leader"),
    (Method::GET, "/services/{name}/leader"),
    (Method::GET, "/raft/leader"),
    (Method::GET, "/raft/peers"),
    (Method::PUT, "/raft/peers/{address}"),
    (Method::DELETE, "/raft/peers/{address}"),
    (Method::POST, "/raft/promote"),
    (Method::POST, "/raft/demote"),
    (Method::POST, "/raft/messages"),
    (Method::POST, "/cluster/join"),
    (Method::GET, "/cluster/database-key"),
    (Method::GET, "/cluster/database-keys"),
    (Method::POST, "/shutdown"),
];

/// Returns the endpoints with their callers. Placeholders are in braces.
pub fn rules() -> Vec<(Method, &'static str, Audience)> {
    let rule = |(method, path): (Method, &'static str)| exact(&method, path).map(|it| (method, path, it.audience()));
    EXAMPLES.into_iter().filter_map(rule).collect()
}

pub(super) fn route(method: &Method, path: &str) -> RouteMatch {
    if let Some(route) = exact(method, path) {
        return RouteMatch::To(route);
    }
    let fixed = normalize(path);
    if fixed != path && exact(method, &fixed).is_some() { RouteMatch::Redirect(fixed) } else { RouteMatch::NotFound }
}

/// Returns the path without doubled slashes, and with its fixed words in lower case.
fn normalize(path: &str) -> String {
    let trailing = path.len() > 1 && path.ends_with('/');
    let mut out = String::new();
    for (position, segment) in path.split('/').filter(|s| !s.is_empty()).enumerate() {
        out.push('/');
        let lower = segment.to_ascii_lowercase();
        // the second segment below /services and the fourth are names
        let is_name = out.starts_with("/services/") && (position == 1 || position == 3);
        out.push_str(if is_name { segment } else { &lower });
    }
    if trailing {
        out.push('/');
    }
    out
}

fn exact(method: &Method, path: &str) -> Option<Route> {
    if let Some(peer) = path.strip_prefix("/raft/peers/") {
        // The Go client's forced demotion sends a URL where an address belongs.
        let peer = decode(peer)?;
        let peer = peer.strip_prefix("http:").map_or(peer.as_str(), |p| p.trim_start_matches('/'));
        return match method.as_str() {
            "PUT" if !peer.is_empty() => Some(Route::AddPeer(peer.to_owned())),
            "DELETE" if !peer.is_empty() => Some(Route::RemovePeer(peer.to_owned())),
            _ => None,
        };
    }
    let segments: Vec<String> = path.strip_prefix('/')?.split('/').map(decode).collect::<Option<_>>()?;
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    let own = |name: &&str| (*name).to_owned();
    Some(match (method.as_str(), segments.as_slice()) {
        ("GET", [".well-known", "status"]) => Route::Status,
        ("GET", ["ping"]) => Route::Ping,
        ("GET", ["services"]) => Route::Services,
        (_, ["services", "", ..]) => return None,
        ("PUT", ["services", name]) => Route::AddService(own(name)),
        ("DELETE", ["services", name]) => Route::RemoveService(own(name)),
        ("GET", ["services", name]) => Route::WatchService(own(name)),
        ("PUT", ["services", name, "meta"]) => Route::SetMeta(own(name)),
        ("GET", ["services", name, "meta"]) => Route::Meta(own(name)),
        ("GET", ["services", name, "instances"]) => Route::Instances(own(name)),
        (_, ["services", _, "instances", ""]) => return None,
        ("PUT", ["services", name, "instances", _]) => Route::PutInstance(own(name)),
        ("DELETE", ["services", name, "instances", id]) => Route::RemoveInstance(own(name), own(id)),
        ("PUT", ["services", name, "leader"]) => Route::SetLeader(own(name)),
        ("GET", ["services", name, "leader"]) => Route::Leader(own(name)),
        ("GET", ["raft", "leader"]) => Route::RaftLeader,
        ("GET", ["raft", "peers"]) => Route::RaftPeers,
        ("POST", ["raft", "promote"]) => Route::Promote,
        ("POST", ["raft", "demote"]) => Route::Demote,
        ("POST", ["raft", "messages"]) => Route::Message,
        ("POST", ["cluster", "join"]) => Route::Join,
        ("GET", ["cluster", "database-key"]) => Route::DatabaseKey,
        ("GET", ["cluster", "database-keys"]) => Route::DatabaseKeys,
        ("POST", ["shutdown"]) => Route::Shutdown,
        _ => return None,
    })
}

/// Undoes percent encoding.
fn decode(text: &str) -> Option<String> {
    if !text.contains('%') {
        return Some(text.to_owned());
    }
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            out.push(byte);
            continue;
        }
        let mut digit = || Some(u8::try_from(char::from(bytes.next()?).to_digit(16)?).unwrap_or(0));
        let (high, low) = (digit()?, digit()?);
        out.push(high << 4 | low);
    }
    String::from_utf8(out).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_rules_has_every_route() {
        let routes = EXAMPLES.iter().filter_map(|(method, path)| exact(method, path));
        let kinds: std::collections::HashSet<_> = routes.map(|route| std::mem::discriminant(&route)).collect();
        let variants = include_str!("route.rs").split_once("enum Route {").unwrap().1.split_once('}').unwrap().0;
        assert_eq!(kinds.len(), variants.trim().lines().count());
    }

    #[test]
    fn paths_lead_where_gos_router_leads() {
        let to = RouteMatch::To;
        let redirect = |path: &str| RouteMatch::Redirect(path.to_owned());
        for (method, path, expected) in [
            ("GET", "/services", to(Route::Services)),
            ("GET", "/services/abc", to(Route::WatchService("abc".into()))),
            ("GET", "/services/ABC", to(Route::WatchService("ABC".into()))),
            ("GET", "/services/abc/", RouteMatch::NotFound),
            ("GET", "/services/", RouteMatch::NotFound),
            ("POST", "/services/abc", RouteMatch::NotFound),
            ("HEAD", "/ping", RouteMatch::NotFound),
            ("GET", "/PING", redirect("/ping")),
            ("GET", "//services//ABC/META", redirect("/services/ABC/meta")),
            ("PUT", "/services/a/instances/x%2Fy", to(Route::PutInstance("a".into()))),
            ("DELETE", "/services/a/instances/x%2Fy", to(Route::RemoveInstance("a".into(), "x/y".into()))),
            ("PUT", "/services/a/instances/", RouteMatch::NotFound),
            ("PUT", "/services/a%zz", RouteMatch::NotFound),
            ("DELETE", "/raft/peers/10.0.0.4:1111", to(Route::RemovePeer("10.0.0.4:1111".into()))),
            ("DELETE", "/raft/peers/http://10.0.0.4:1111", to(Route::RemovePeer("10.0.0.4:1111".into()))),
            ("DELETE", "/raft/peers/http:/10.0.0.4:1111", to(Route::RemovePeer("10.0.0.4:1111".into()))),
            ("PUT", "/raft/peers/http:%2F%2F10.0.0.4:1111", to(Route::AddPeer("10.0.0.4:1111".into()))),
            ("DELETE", "/raft/peers/", RouteMatch::NotFound),
            ("GET", "*", RouteMatch::NotFound),
        ] {
            assert_eq!(route(&method.parse().unwrap(), path), expected, "{method} {path}");
        }
    }
}
