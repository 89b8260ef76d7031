//! Callers, and the rules about them. Pure.

use std::fmt;

use flynn_types::host::JobIdentity;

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
    Worker,
    LogAggregator,
    /// One that no rule names, or a one-off job of a platform app.
    Other,
}

/// The callers that an endpoint accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allow {
    /// For endpoints that change nothing and show no secret.
    Anyone,
    /// Any address. The API checks a key of its own, and answers 401 without it.
    KeyHolders,
    /// Hosts, and the jobs of all system apps.
    Platform,
    /// Hosts, the operators' own system apps, and these components.
    HostsAnd(&'static [Component]),
}

/// The apps that `flynn-host bootstrap` creates.
const PLATFORM_APPS: [&str; 9] =
    ["blobstore", "controller", "gitreceive", "logaggregator", "postgres", "router", "status", "taffy", "tarreceive"];

impl Allow {
    pub const HOSTS: Self = Self::HostsAnd(&[]);

    pub fn admits(self, caller: &Caller) -> bool {
        match (self, caller) {
            (Self::Anyone | Self::KeyHolders, _) | (_, Caller::Host | Caller::SystemApp) => true,
            (Self::Platform, Caller::Component(_)) => true,
            (Self::HostsAnd(components), Caller::Component(component)) => components.contains(component),
            (_, Caller::Stranger | Caller::AppJob(_)) => false,
        }
    }
}

impl From<JobIdentity> for Caller {
    fn from(job: JobIdentity) -> Self {
        match (job.app_name.as_str(), job.process_type.as_str()) {
            _ if !job.is_trusted => Self::AppJob(job.app_name),
            ("controller", "web") => Self::Component(Component::Controller),
            ("controller", "worker") => Self::Component(Component::Worker),
            ("logaggregator", "app") => Self::Component(Component::LogAggregator),
            (app, _) if PLATFORM_APPS.contains(&app) => Self::Component(Component::Other),
            _ => Self::SystemApp,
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
