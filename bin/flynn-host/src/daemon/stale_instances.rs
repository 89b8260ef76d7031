//! Deregisters the service instances of jobs that have exited. A job normally does this itself, but cannot if it was
//! killed or its machine went down. Clients that need a new leader would then wait until the instance expires.

use std::sync::Arc;
use std::time::Duration;

use flynn_discoverd::RegistryHandle;
use flynn_discoverd_client::Client;
use flynn_host::Host;
use flynn_types::error::with_causes;
use flynn_types::host::JobEvent;
use flynn_types::id::JobId;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tracing::{debug, info};

/// The instance metadata key that holds the job id.
const JOB_ID: &str = "FLYNN_JOB_ID";
/// Delay after a job exits. It lets the job deregister itself, and batches jobs that exit together.
const DEREGISTER_GRACE_PERIOD: Duration = Duration::from_millis(200);
/// The periodic scan covers missed events and times when discoverd had no leader.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

/// Deregisters the instances of this host's exited jobs. Never returns.
pub(super) async fn deregister(
    mut events: broadcast::Receiver<Arc<JobEvent>>,
    host: Arc<Host>,
    registry: RegistryHandle,
    client: Client,
) {
    loop {
        let ended = async {
            loop {
                match events.recv().await {
                    Ok(event) if !event.job.status.is_active() => return,
                    Ok(_) => {}
                    Err(RecvError::Lagged(_)) => return,
                    Err(RecvError::Closed) => std::future::pending().await,
                }
            }
        };
        if tokio::time::timeout(SCAN_INTERVAL, ended).await.is_ok() {
            tokio::time::sleep(DEREGISTER_GRACE_PERIOD).await;
            // The scan below also covers the jobs that have exited meanwhile.
            events = events.resubscribe();
        }
        for (service, id, job) in find_stale(&host, &registry) {
            match client.remove_instance(&service, &id).await {
                Ok(()) => info!(service, %job, "deregistered the instance of an exited job"),
                Err(err) => {
                    debug!(service, %job, err = with_causes(&err), "cannot deregister the instance, will retry")
                }
            }
        }
    }
}

/// Returns service, instance id and job id of the instances whose job has exited on this host.
fn find_stale(host: &Host, registry: &RegistryHandle) -> Vec<(String, String, JobId)> {
    if !registry.has_synced() {
        return Vec::new();
    }
    let mut stale = Vec::new();
    for service in registry.service_names() {
        for instance in registry.instances(&service) {
            let job = instance.meta.get(JOB_ID).and_then(|id| id.parse::<JobId>().ok());
            if let Some(job) = job.filter(|job| host.has_ended(job)) {
                stale.push((service.clone(), instance.id.clone(), job));
            }
        }
    }
    stale
}
