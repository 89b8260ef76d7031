//! Callers, and the rules about them. Pure.

use std::fmt;

use flynn_types::host::JobIdentity;
use flynn_types::platform::PlatformApp;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// An address outside of the cluster, or one that no job has.
    Stranger,
    /// A job of an ordinary app, or a build, with the app's name.
    AppJob(String),
    Component(Component),
    /// A job of an app that an operator has marked as a system app.
    SystemApp,
    /// A program in the network of a host: the daemon, or an operator's command.
    Host,
}

/// A part of the platform that runs as jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    Controller,
    Scheduler,
    Worker,
    LogAggregator,
    DatabasePeer,
    DatabaseProvider,
    BlobStore,
    GitReceiver,
    ImageReceiver,
    StatusPage,
    /// A one-off job of the controller's or the database's app, such as the dump for a backup, or the trial of a new
    /// release of the database.
    Maintenance,
    /// Another one-off job of a platform app, or a component of another host that is not known by name.
    Other,
}

impl Component {
    /// These start jobs, and can therefore do whatever a host can.
    const HOST_CONTROLLERS: [Self; 2] = [Self::Controller, Self::Scheduler];

    pub fn controls_hosts(self) -> bool {
        Self::HOST_CONTROLLERS.contains(&self)
    }

    /// The service of the platform that this component may change in discovery.
    pub fn service(self) -> Option<&'static str> {
        Some(match self {
            Self::Controller => "controller",
            Self::Scheduler => "controller-scheduler",
            Self::Worker => "controller-worker",
            Self::LogAggregator => "logaggregator",
            Self::DatabasePeer | Self::Maintenance => "postgres",
            Self::DatabaseProvider => "postgres-api",
            Self::BlobStore => "blobstore",
            Self::GitReceiver => "gitreceive",
            Self::ImageReceiver => "tarreceive",
            Self::StatusPage => "status-web",
            Self::Other => return None,
        })
    }

    /// Whether discovery shows it the controller's key. The status page lists certificates and backups with it.
    pub fn may_read_controller_key(self) -> bool {
        self.controls_hosts() || matches!(self, Self::Worker | Self::StatusPage)
    }

    /// Whether it gets the key of the secrets in the controller's database.
    pub fn may_read_database_key(self) -> bool {
        self.controls_hosts() || matches!(self, Self::Worker | Self::Maintenance)
    }
}

/// The callers that an endpoint accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allow {
    /// For endpoints that change nothing and show no secret.
    Anyone,
    /// Any address. The API checks a key of its own, and answers 401 without it.
    KeyHolders,
    /// Hosts, the operators' own system apps, and these components.
    HostsAnd(&'static [Component]),
}

impl Allow {
    pub const HOSTS: Self = Self::HostsAnd(&[]);
    /// For the host API.
    pub const HOST_CONTROLLERS: Self = Self::HostsAnd(&Component::HOST_CONTROLLERS);

    pub fn admits(self, caller: &Caller) -> bool {
        match (self, caller) {
            (Self::Anyone | Self::KeyHolders, _) | (_, Caller::Host | Caller::SystemApp) => true,
            (Self::HostsAnd(components), Caller::Component(component)) => components.contains(component),
            (_, Caller::Stranger | Caller::AppJob(_)) => false,
        }
    }
}

impl From<JobIdentity> for Caller {
    fn from(job: JobIdentity) -> Self {
        Self::Component(match (job.app_name.as_str(), job.process_type.as_str()) {
            _ if !job.is_trusted => return Self::AppJob(job.app_name),
            ("controller", "web") => Component::Controller,
            ("controller", "scheduler") => Component::Scheduler,
            ("controller", "worker") => Component::Worker,
            ("logaggregator", "app") => Component::LogAggregator,
            ("postgres", "postgres") => Component::DatabasePeer,
            ("postgres", "web") => Component::DatabaseProvider,
            ("blobstore", "web") => Component::BlobStore,
            ("gitreceive", "app") => Component::GitReceiver,
            ("tarreceive", "app") => Component::ImageReceiver,
            ("status", "web") => Component::StatusPage,
            ("controller" | "postgres", _) => Component::Maintenance,
            (app, _) if PlatformApp::named(app).is_some() => Component::Other,
            _ => return Self::SystemApp,
        })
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
        let allow = Allow::HostsAnd(&[Component::Worker]);
        for (app, process_type, is_trusted, is_admitted) in [
            ("controller", "worker", true, true),
            ("dashboard", "web", true, true),
            ("controller", "web", true, false),
            ("controller", "", true, false),
            ("gitreceive", "worker", true, false),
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
