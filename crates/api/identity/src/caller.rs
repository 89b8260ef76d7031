//! Callers, and the rules about them. Pure.

use std::fmt;

use flynn_catalogue::{Catalogue, Grant, Right};
use flynn_types::engine::InstanceName;
use flynn_types::host::JobIdentity;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// An address outside of the cluster, or one that no job has.
    Stranger,
    /// A job of an ordinary app, or a build, with the app's name.
    AppJob(String),
    /// A job of an app in the catalogue.
    Component(Grant),
    /// A job of an app that an operator has marked as a system app.
    SystemApp,
    /// A program in the network of a host: the daemon, or an operator's command.
    Host,
}

impl Caller {
    /// Whether the catalogue gives the caller this right.
    pub fn is_granted(&self, right: Right) -> bool {
        matches!(self, Self::Component(grant) if grant.has(right))
    }
}

/// The callers that an endpoint accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allow {
    /// For endpoints that change nothing and show no secret.
    Anyone,
    /// Any address. The API checks a key of its own, and answers 401 without it.
    KeyHolders,
    /// Hosts, and the operators' own system apps.
    Hosts,
    /// Like [`Self::Hosts`], and the components that have this right.
    HostsAnd(Right),
}

impl Allow {
    /// For the host API.
    pub const HOST_CONTROLLERS: Self = Self::HostsAnd(Right::ControlHosts);

    pub fn admits(self, caller: &Caller) -> bool {
        match (self, caller) {
            (Self::Anyone | Self::KeyHolders, _) | (_, Caller::Host | Caller::SystemApp) => true,
            (Self::HostsAnd(right), caller) => caller.is_granted(right),
            (Self::Hosts, _) => false,
        }
    }
}

impl From<JobIdentity> for Caller {
    fn from(job: JobIdentity) -> Self {
        if !job.is_trusted {
            return Self::AppJob(job.app_name);
        }
        if let Some(name) = InstanceName::parse(&job.app_name) {
            return Self::Component(Grant::of_instance(name));
        }
        match Catalogue::own().component(&job.app_name) {
            Some(component) => Self::Component(component.grant(&job.process_type)),
            None => Self::SystemApp,
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stranger => f.write_str("an address that belongs to no host or job"),
            Self::AppJob(app) => write!(f, "a job of the app {app}"),
            Self::Component(_) => f.write_str("this component"),
            Self::SystemApp => f.write_str("a system app"),
            Self::Host => f.write_str("a host"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_components_and_the_operators_pass() {
        let allow = Allow::HostsAnd(Right::DeleteLogs);
        for (app, process_type, is_trusted, is_admitted) in [
            ("controller", "worker", true, true),
            ("dashboard", "web", true, true),
            ("controller", "web", true, false),
            ("controller", "", true, false),
            ("gitreceive", "worker", true, false),
            ("flynn-postgres-17", "postgres", true, false),
            ("controller", "worker", false, false),
            ("shop", "web", false, false),
        ] {
            let job = JobIdentity { app_name: app.into(), process_type: process_type.into(), is_trusted };
            assert_eq!(allow.admits(&job.clone().into()), is_admitted, "{job:?}");
        }
        assert!(allow.admits(&Caller::Host) && !allow.admits(&Caller::Stranger));
        assert!(Allow::Anyone.admits(&Caller::Stranger));
    }
}
