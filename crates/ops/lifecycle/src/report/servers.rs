//! Lists all database servers with their peers.

use flynn_types::engine::{DATABASES, Directory, InstanceName};
use flynn_types::maintenance::DatabaseServer;
use futures_util::future::try_join_all;

use crate::database::{Database, POSTGRES};
use crate::{Lifecycle, LifecycleError};

impl Lifecycle {
    /// Returns the platform's own server first.
    pub async fn describe_database_servers(&self) -> Result<Vec<DatabaseServer>, LifecycleError> {
        let discoverd = &self.cluster.discoverd;
        let directory = discoverd.document::<Directory>(DATABASES).read().await?;
        let mut instances = directory.map(|revision| revision.value.instances).unwrap_or_default();

        let servers = self.database_servers().await?;
        let databases =
            try_join_all(servers.iter().map(|(name, kind)| Database::observe(discoverd, name, kind))).await?;

        let describe = |database: Database| {
            let instance = InstanceName::parse(&database.service);
            DatabaseServer {
                provider: instance.map_or(POSTGRES, |name| name.engine.provider).to_owned(),
                is_platform: instance.is_none(),
                is_writable: database.is_writable(),
                desired_peers: database.desired_peers,
                peers: database.peer_reports(),
                apps: instances.remove(&database.service).into_iter().flatten().collect(),
                name: database.service,
            }
        };
        Ok(databases.into_iter().map(describe).collect())
    }
}
