//! Whether the controller is part of a cluster.

use flynn_discoverd_client::Client as Discoverd;
use flynn_types::discoverd::Instance;

/// The controller's registration in discoverd.
#[derive(Clone, Debug)]
pub struct Discovery {
    pub client: Discoverd,
    /// Registered as `controller`. Other components read the key from its metadata.
    pub instance: Instance,
}

/// The surroundings in which a controller runs. They decide which background tasks it has.
#[derive(Clone, Debug)]
pub enum Mode {
    /// The controller is part of a cluster, and runs all tasks.
    Cluster(Discovery),
    /// The controller has a database but no hosts, as in tests. It runs the tasks that need nothing else.
    Standalone,
    /// A restore reads the database of a backup through this controller. It runs no tasks, because they would act on the
    /// schedules, deletions and notifications of the cluster that the backup came from.
    Restore,
}

impl Mode {
    pub fn discovery(&self) -> Option<&Discovery> {
        match self {
            Self::Cluster(discovery) => Some(discovery),
            Self::Standalone | Self::Restore => None,
        }
    }

    pub fn is_cluster(&self) -> bool {
        matches!(self, Self::Cluster(_))
    }
}
