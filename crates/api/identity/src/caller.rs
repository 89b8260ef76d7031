//! Callers, and the rules about them. Pure.

use std::fmt;

use flynn_catalogue::{Catalogue, Grant, Right, pooler};
use flynn_types::engine::InstanceName;
use flynn_types::host::{Job, JobIdentity, metadata};

/// A worker of an earlier version does not start without the database's key, and must be able to deploy its successor. That worker
/// has the controller's own password for the database, so the key opens nothing new.
const EARLIER_WORKER_RIGHTS: &[Right] =
    &[Right::ActAsWorker, Right::ReadDatabaseKey, Right::StopDatabasePeers, Right::DeleteLogs, Right::WriteLogs];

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
            Self::Component(grant) if grant.has(Right::ActAsWorker) && has_database_password(job) => {
                Self::Component(Grant { rights: EARLIER_WORKER_RIGHTS, ..grant })
            }
            trusted => trusted,
        }
    }

    /// The router of the host that asks.
    pub fn router() -> Self {
        let router = Catalogue::own().component("router");
        Self::Component(router.map_or(Grant::NONE, |router| router.grant("app")))
    }

    /// Whether the catalogue gives the caller this right.
    pub fn is_granted(&self, right: Right) -> bool {
        matches!(self, Self::Component(grant) if grant.has(right))
    }
}

fn has_database_password(job: &Job) -> bool {
    job.config.env.get("PGPASSWORD").is_some_and(|password| !password.is_empty())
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
        if let Some(name) = pooler::instance_of_job(&job) {
            return Self::Component(Grant::of_pooler(name));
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
    fn only_the_poolers_of_an_instance_can_join_its_pool() {
        let service = "flynn-postgres-17-pool";
        assert!(Catalogue::own().reserves_service(service));

        for (app, process_type, is_system, can_join) in [
            ("flynn-databases", "flynn-postgres-17", "true", true),
            ("flynn-databases", "flynn-postgres-17-0a1b2c3d", "true", false),
            ("flynn-databases", "flynn-postgres-17", "false", false),
            ("gitreceive", "flynn-postgres-17", "true", false),
        ] {
            let mut job = Job::default();
            let meta = [(metadata::SYSTEM_APP, is_system), (metadata::APP_NAME, app), (metadata::TYPE, process_type)];
            job.metadata.extend(meta.map(|(name, value)| (name.to_owned(), value.to_owned())));

            let is_owner = matches!(Caller::of_job(&job), Caller::Component(grant) if grant.owns_service(service));

            assert_eq!(is_owner, can_join, "{meta:?}");
        }
    }

    #[test]
    fn only_a_worker_of_an_earlier_version_gets_the_key_of_the_database() {
        for (password, gets_key) in [("", false), ("secret", true)] {
            let mut job = Job::default();
            let meta = [("flynn-system-app", "true"), (metadata::APP_NAME, "controller"), (metadata::TYPE, "worker")];
            job.metadata.extend(meta.map(|(name, value)| (name.to_owned(), value.to_owned())));
            job.config.env.insert("PGPASSWORD".into(), password.into());

            let caller = Caller::of_job(&job);

            assert!(caller.is_granted(Right::ActAsWorker));
            assert_eq!(caller.is_granted(Right::ReadDatabaseKey), gets_key, "{password:?}");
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
