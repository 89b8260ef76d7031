//! Starts a job without the scheduler.

use flynn_cluster_client::{Cluster, ClusterError};
use flynn_types::id::JobId;
use uuid::Uuid;

use crate::plan::Restart;

impl Restart {
    /// Starts a copy of the job on its host, and returns the copy's id.
    pub(crate) async fn execute(&self, cluster: &Cluster) -> Result<JobId, ClusterError> {
        let host = cluster.host(self.host.as_str()).await?;
        let id = JobId::new(&host.id, Uuid::new_v4());

        let started = host.client.add_job_even_draining(&self.job.again(&id)).await;
        started.map_err(|source| ClusterError::Host { host: host.id.to_string(), source })?;
        Ok(id)
    }
}
