//! Access control by the caller's address. Pure.
//!
//! Nodes, programs on their network, the components that control hosts, and operators' system apps are trusted. Other
//! components change only their own service. Jobs of other apps run untrusted code: they may find services and register
//! themselves. The network ensures that these reach only their own node's container-facing address.

use std::net::IpAddr;

use flynn_catalogue::Catalogue;
use flynn_identity::{Caller as Identity, Grant, Right};
use flynn_types::discoverd::Instance;
use flynn_types::discoverd::{CONTROLLER_SERVICE, SECRET_META};
use flynn_types::error::{ApiError, ErrorCode};

use super::route::{Audience, Route};
use crate::config::Trust;

/// The kind of client on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// A node, or a program in its network.
    Node,
    /// A trusted container, or an operator at another address of this host.
    Platform,
    /// A component that does not control hosts, with its address.
    Component(Grant, IpAddr),
    /// Any other container, with its address.
    App(IpAddr),
    /// An address that has not proved that it belongs to the cluster.
    Stranger,
}

impl Caller {
    /// `local` is the address that accepted the connection. The advertised address and the loopback are for nodes,
    /// others for containers.
    pub(super) fn new(peer: IpAddr, local: IpAddr, advertised: IpAddr, trust: &Trust) -> Self {
        let is_for_nodes = local == advertised || local.is_loopback();
        match trust.identify(peer) {
            // Other hosts cannot tell components apart, so all hosts treat them alike at this address.
            Identity::Component(grant) if !grant.has(Right::ControlHosts) => {
                Self::Component(if is_for_nodes { Grant::NONE } else { grant }, peer)
            }
            _ if is_for_nodes => Self::Node,
            Identity::AppJob { .. } | Identity::Stranger if peer != local => Self::App(peer),
            _ => Self::Platform,
        }
    }

    /// Whether this caller may use the route.
    pub(super) fn can_access(self, route: &Route) -> bool {
        match (self, route.audience()) {
            (Self::Component(grant, _), Audience::DatabaseKeyHolders) => grant.has(Right::ReadDatabaseKey),
            (Self::Node, _)
            | (Self::Platform, Audience::DatabaseKeyHolders | Audience::Apps)
            | (Self::App(_) | Self::Component(..), Audience::Apps)
            | (Self::Stranger, Audience::Strangers) => true,
            _ => false,
        }
    }

    /// Whether this caller sees the service without the secrets in instance metadata.
    pub(super) fn is_restricted(self, service: &str) -> bool {
        Catalogue::own().reserves_service(service)
            && match self {
                Self::Node | Self::Platform => false,
                Self::Component(grant, _) => !grant.has(Right::ReadControllerKey),
                Self::App(_) | Self::Stranger => true,
            }
    }

    /// Returns an instance as a restricted caller sees it. A component gets its own key in place of the cluster's.
    pub(super) fn view_of(self, service: &str, instance: &Instance) -> Instance {
        let mut view = instance.without_secrets();
        if let (Self::Component(grant, _), CONTROLLER_SERVICE) = (self, service)
            && let Some(key) = grant.controller_identity().and_then(|name| instance.key_for(name))
        {
            view.meta.insert(SECRET_META.to_owned(), key);
        }
        view
    }

    /// Returns the caller's address if the rules for apps hold for its changes to this service.
    pub(super) fn untrusted_address(self, service: &str) -> Option<IpAddr> {
        match self {
            Self::Component(grant, _) if grant.owns_service(service) => None,
            Self::Component(_, ip) | Self::App(ip) => Some(ip),
            Self::Node | Self::Platform | Self::Stranger => None,
        }
    }

    /// Fails if a job modifies a platform service that is not its own. By joining one, it would receive the platform's
    /// requests and keys.
    pub(super) fn check(self, route: &Route) -> Result<(), ApiError> {
        match route.changed_service() {
            Some(service)
                if Catalogue::own().reserves_service(service) && self.untrusted_address(service).is_some() =>
            {
                Err(refused(format!("discoverd: service {service:?} is the platform's own, apps can only read it")))
            }
            _ => Ok(()),
        }
    }

    /// Fails unless an app's job uses its own address. Routers send requests to any registered address, even a host's
    /// API.
    pub(super) fn check_instance(self, service: &str, instance: &Instance) -> Result<(), ApiError> {
        let Some(own) = self.untrusted_address(service) else { return Ok(()) };
        let host = instance.host_port().and_then(|(host, _)| host.parse::<IpAddr>().ok());
        if host == Some(own) {
            return Ok(());
        }
        Err(refused(format!("discoverd: an app's job may only use its own address, {own}, not {}", instance.addr)))
    }
}

pub(super) fn refused(message: String) -> ApiError {
    ApiError::new(ErrorCode::Forbidden, message)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const BRIDGE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(100, 100, 3, 1));
    const SCHEDULER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(100, 100, 3, 2));
    const WORKER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(100, 100, 3, 4));
    const SHOP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(100, 100, 3, 3));

    fn grant(process_type: &str) -> Grant {
        Catalogue::own().component("controller").unwrap().grant(process_type)
    }

    #[test]
    fn callers_at_the_bridge_address_are_containers() {
        let trust = Trust::new(|ip| match ip {
            SCHEDULER => Identity::Component(grant("scheduler")),
            WORKER => Identity::Component(grant("worker")),
            _ => Identity::Stranger,
        });
        for (peer, local, expected) in [
            (HOST, HOST, Caller::Node),
            (SHOP, HOST, Caller::Node), // which the network does not let through
            (BRIDGE, BRIDGE, Caller::Platform),
            (SCHEDULER, BRIDGE, Caller::Platform),
            (SHOP, BRIDGE, Caller::App(SHOP)),
            (WORKER, BRIDGE, Caller::Component(grant("worker"), WORKER)),
            (WORKER, HOST, Caller::Component(Grant::NONE, WORKER)),
        ] {
            assert_eq!(Caller::new(peer, local, HOST, &trust), expected, "{peer} at {local}");
        }
    }

    #[test]
    fn apps_register_only_themselves_and_cannot_modify_platform_services() {
        let app = Caller::App(SHOP);
        let instance = |addr: &str| Instance::new("http", addr, BTreeMap::new());
        for (route, allowed) in [
            (Route::PutInstance("shop-web".into()), true),
            (Route::SetMeta("shop-web".into()), true),
            (Route::Instances("controller".into()), true),
            (Route::PutInstance("controller".into()), false),
            (Route::RemoveInstance("postgres".into(), "x".into()), false),
            (Route::SetMeta("postgres".into()), false),
            (Route::SetLeader("flynn-host".into()), false),
            (Route::AddService("controller".into()), false),
            (Route::RemoveService("blobstore".into()), false),
        ] {
            assert_eq!(app.check(&route).is_ok(), allowed, "{route:?}");
            assert!(Caller::Platform.check(&route).is_ok());
        }
        assert!(!app.can_access(&Route::Shutdown) && !Caller::Platform.can_access(&Route::Promote));
        assert!(!app.can_access(&Route::DatabaseKey) && Caller::Platform.can_access(&Route::DatabaseKey));
        assert!(!app.can_access(&Route::Join) && Caller::Stranger.can_access(&Route::Join));
        assert!(!Caller::Stranger.can_access(&Route::Services));
        assert!(app.check_instance("shop-web", &instance("100.100.3.3:80")).is_ok());
        for addr in ["100.100.3.4:80", "10.0.0.1:1113", "127.0.0.1:1113", "host:1113", ":1113", ""] {
            assert!(app.check_instance("shop-web", &instance(addr)).is_err(), "{addr}");
            assert!(Caller::Platform.check_instance("shop-web", &instance(addr)).is_ok());
        }
        assert!(app.is_restricted("controller") && !app.is_restricted("shop-web"));
        assert!(!Caller::Node.is_restricted("controller"));
    }
}
