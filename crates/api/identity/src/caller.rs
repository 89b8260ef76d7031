//! Callers, and the rules about them. Pure.

use std::fmt;

use flynn_catalogue::{Catalogue, Grant, Right};
use flynn_types::engine::InstanceName;
use flynn_types::host::{Job, JobIdentity, metadata};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// An address outside of the cluster, or one that no job has.
    Stranger,
    /// A job of an ordinary app, or a build.
    AppJob {
        /// The name that the app had when the job started. Another app may have it by now.
        name: String,
        /// Empty unless the job runs on this host.
        id: String,
    },
    /// A job of an app in the catalogue.
    Component(Grant),
    /// A job of a system app to which an operator has given access to the cluster.
    SystemApp,
    /// A program in the network of a host: the daemon, or an operator's command.
    Host,
}

impl Caller {
    pub fn of_job(job: &Job) -> Self {
        match job.identity().into() {
            Self::AppJob { name, .. } => Self::AppJob { name, id: job.meta(metadata::APP).to_owned() },
            trusted => trusted,
        }
    }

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
            return Self::AppJob { name: job.app_name, id: String::new() };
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
            Self::AppJob { name, .. } => write!(f, "a job of the app {name}"),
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
    fn a_system_app_without_access_to_the_cluster_counts_as_an_ordinary_app() {
        for (access, is_admitted) in [(None, true), (Some("true"), true), (Some("false"), false)] {
            let mut job = Job::default();
            job.metadata.insert("flynn-system-app".into(), "true".into());
            job.metadata.extend(access.map(|access| ("flynn-cluster-access".to_owned(), access.to_owned())));

            assert_eq!(Allow::Hosts.admits(&Caller::of_job(&job)), is_admitted, "{access:?}");
        }
    }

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
