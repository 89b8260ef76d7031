//! The endpoints of the host API through which the controller, and so the dashboard, maintains the cluster.
//!
//! Any host answers for the whole cluster. An endpoint makes the same checks and the same change as the command of `flynn-host`,
//! and returns. The leading daemon then does the work (`flynn-lifecycle`, `flynn-update`), and `GET /host/maintenance/progress` shows its
//! progress. Only the download of a release is the work of the host that was asked.
//!
//! **Invariant:** a request names only hosts and a version. The repository, the root keys and the commands of a patch are the host's
//! own settings, so a caller cannot make a host run a program of its choice.

#![forbid(unsafe_code)]

mod hosts;
mod join;
mod state;
mod updates;

use std::sync::Arc;

use axum::extract::State;
use axum::http::Method;
use axum::{Json, Router};
use flynn_cluster_client::Cluster;
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Identities, Rule};
use flynn_types::maintenance::Maintenance;
use flynn_update::Store;

use crate::state::Shared;

fn endpoints() -> Endpoints<Arc<Shared>> {
    let allow = Allow::HOST_CONTROLLERS;
    Endpoints::default()
        .route(Method::GET, "/host/maintenance/progress", allow, progress)
        .route(Method::GET, "/host/maintenance/databases", allow, hosts::databases)
        .route(Method::POST, "/host/maintenance/drains/{host}", allow, hosts::drain)
        .route(Method::DELETE, "/host/maintenance/drains/{host}", allow, hosts::undo_drain)
        .route(Method::GET, "/host/maintenance/removals/{host}", allow, hosts::preview_removal)
        .route(Method::POST, "/host/maintenance/removals/{host}", allow, hosts::remove)
        .route(Method::POST, "/host/maintenance/patch", allow, hosts::patch)
        .route(Method::DELETE, "/host/maintenance/patch", allow, hosts::cancel_patch)
        .route(Method::GET, "/host/maintenance/update", allow, updates::offer)
        .route(Method::POST, "/host/maintenance/update", allow, updates::start)
        .route(Method::POST, "/host/maintenance/join-command", allow, join::command)
}

pub fn rules() -> Vec<Rule> {
    endpoints().into_rules()
}

/// Returns the endpoints. The caller adds the check of the host's key.
pub fn router(cluster: Cluster, store: Store, own_host: String, identities: Identities) -> Router {
    endpoints().into_routes(Arc::new(Shared::new(cluster, store, own_host)), identities)
}

async fn progress(State(shared): State<Arc<Shared>>) -> Result<Json<Maintenance>, Failure> {
    let of_hosts = hosts::progress(&shared).await?;
    Ok(Json(Maintenance { update: updates::progress(&shared).await?, ..of_hosts }))
}
