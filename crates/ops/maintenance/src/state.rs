//! The state that the endpoints share, and the responses to their errors.

use flynn_cluster_client::Cluster;
use flynn_http::Failure;
use flynn_lifecycle::{Lifecycle, LifecycleError};
use flynn_release::Version;
use flynn_types::error::{ApiError, with_causes};
use flynn_types::maintenance::Activity;
use flynn_update::Store;
use parking_lot::Mutex;

pub(crate) struct Shared {
    pub(crate) cluster: Cluster,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) store: Store,
    pub(crate) own_host: String,
    /// This host's download of a release, while it runs or after it has failed. A restart forgets it, and the next attempt
    /// continues with the files that are there.
    pub(crate) download: Mutex<Option<(Version, Activity)>>,
}

impl Shared {
    pub(crate) fn new(cluster: Cluster, store: Store, own_host: String) -> Self {
        Self { lifecycle: Lifecycle::new(cluster.clone()), cluster, store, own_host, download: Mutex::default() }
    }
}

pub(crate) fn refused(reason: impl Into<String>) -> Failure {
    ApiError::conflict(reason).into()
}

pub(crate) fn unavailable(err: impl std::error::Error) -> Failure {
    ApiError::unavailable(with_causes(&err)).into()
}

pub(crate) fn failure(err: LifecycleError) -> Failure {
    match err {
        LifecycleError::Refused(reason) | LifecycleError::Other(reason) => refused(reason),
        err => unavailable(err),
    }
}
