//! The apps that make up the platform.

use crate::controller::App;

/// An app that `flynn-host bootstrap` creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlatformApp {
    pub name: &'static str,
    /// Completes the sentence "without it, …".
    pub consequence_of_loss: &'static str,
    pub processes: &'static [PlatformProcess],
}

/// A process type that always has a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlatformProcess {
    pub name: &'static str,
    /// The service under which its jobs register.
    pub service: &'static str,
    /// The number of its jobs in a cluster of three or more hosts. For an omni type, the number on each host.
    pub replicas: i64,
}

const fn process(name: &'static str, service: &'static str, replicas: i64) -> PlatformProcess {
    PlatformProcess { name, service, replicas }
}

/// The database comes last, because its new peers take longest to be of use.
pub const PLATFORM_APPS: &[PlatformApp] = &[
    PlatformApp {
        name: "controller",
        consequence_of_loss: "no command, deployment or restart of a job works",
        processes: &[
            process("web", "controller", 2),
            process("scheduler", "controller-scheduler", 1),
            process("worker", "controller-worker", 2),
        ],
    },
    PlatformApp {
        name: "router",
        consequence_of_loss: "neither the apps nor this API can be reached",
        processes: &[process("app", "router-api", 1)],
    },
    PlatformApp {
        name: "blobstore",
        consequence_of_loss: "the code of all apps is out of reach",
        processes: &[process("web", "blobstore", 1)],
    },
    PlatformApp {
        name: "logaggregator",
        consequence_of_loss: "logs cannot be read",
        processes: &[process("app", "logaggregator", 2)],
    },
    PlatformApp {
        name: "status",
        consequence_of_loss: "updates and patches cannot check the cluster's health",
        processes: &[process("web", "status-web", 2)],
    },
    PlatformApp {
        name: "gitreceive",
        consequence_of_loss: "git push fails",
        processes: &[process("app", "gitreceive", 2)],
    },
    PlatformApp { name: "taffy", consequence_of_loss: "apps cannot be deployed from a git address", processes: &[] },
    PlatformApp {
        name: "tarreceive",
        consequence_of_loss: "images and Dockerfiles cannot be deployed",
        processes: &[process("app", "tarreceive", 2)],
    },
    PlatformApp {
        name: "postgres",
        consequence_of_loss: "the databases of the cluster and of all apps stop working",
        processes: &[process("postgres", "postgres", 3), process("web", "postgres-api", 2)],
    },
];

impl PlatformApp {
    /// Looks up a system app. An ordinary app is no part of the platform, whatever its name.
    pub fn of(app: &App) -> Option<&'static Self> {
        Self::named(&app.name).filter(|_| app.is_system())
    }

    pub fn named(name: &str) -> Option<&'static Self> {
        PLATFORM_APPS.iter().find(|app| app.name == name)
    }
}
