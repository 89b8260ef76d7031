//! The rights of components in the internal APIs.

use flynn_types::engine::InstanceName;
use serde::Deserialize;

/// A router registers its HTTP port under this name, beside its API.
const ROUTER_HTTP_SERVICE: &str = "router-http";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Right {
    /// Uses the host API and changes any service. A component that can start jobs can do whatever a host can.
    ControlHosts,
    /// Sees the controller's key in discovery.
    ReadControllerKey,
    /// With one of these four, sees a key of its own there, which the controller accepts for that component's work.
    ActAsWorker,
    ActAsReceiver,
    ActAsStatus,
    /// The host also confines the job, which shares its network: see `flynn_types::network::ROUTER_GROUP`.
    ActAsRouter,
    /// Gets the key of the secrets in the controller's database.
    ReadDatabaseKey,
    /// Creates, inspects, limits and drops the databases of apps, through their provider.
    ManageDatabases,
    /// Reads and sets the limits of one database at the primary.
    SetDatabaseLimits,
    /// Lists the usage of all databases at the primary.
    ReadDatabaseUsage,
    StopDatabasePeers,
    /// Deletes files of the blob store without its key, which would also let the job read and replace them.
    DeleteFiles,
    ReadLogs,
    DeleteLogs,
    /// Adds the platform's own lines to the logs of apps.
    WriteLogs,
    /// Takes a snapshot of all logs from an aggregator.
    CopyLogs,
    /// Accepts connections from build jobs, which are isolated from all other components.
    ServeBuilds,
    /// Gets a quarter of its host's memory, unless an operator has set a limit.
    UseHostMemory,
}

/// Everything that one job of a component may do beyond the things that an app may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The one service of the platform that the job may change in discovery.
    pub service: Option<&'static str>,
    /// Takes the place of `service` for the peers and the poolers of a database instance.
    pub instance: Option<InstanceName>,
    pub rights: &'static [Right],
}

impl Grant {
    /// For a job of the platform that cannot be identified any further, such as a component on another host.
    pub const NONE: Self = Self { service: None, instance: None, rights: &[] };

    /// Returns the name under which the job calls the controller.
    pub fn controller_identity(self) -> Option<&'static str> {
        let names = [
            (Right::ActAsWorker, "worker"),
            (Right::ActAsReceiver, "gitreceive"),
            (Right::ActAsStatus, "status"),
            (Right::ActAsRouter, "router"),
        ];
        names.into_iter().find_map(|(right, name)| self.has(right).then_some(name))
    }

    pub fn owns_service(self, service: &str) -> bool {
        let instance = InstanceName::parse(service).or_else(|| crate::pooler::instance_of_service(service));
        self.service == Some(service)
            || (instance.is_some() && self.instance == instance)
            || (self.has(Right::ActAsRouter) && service == ROUTER_HTTP_SERVICE)
    }

    pub fn has(self, right: Right) -> bool {
        self.rights.contains(&right)
    }
}
