//! The endpoint through which a bootstrap brings databases back to a time.

use axum::Json;
use axum::extract::State;
use flynn_core::ApiState;
use flynn_core::auth::Permission;
use flynn_destination::Bucket;
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::{Result, invalid};
use flynn_types::backup::LogReplay;
use futures_util::FutureExt as _;

use crate::failure::failure;
use crate::inherited_log::{Failures, Replay};
use crate::source;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .post(
            "/log-replays",
            Permission::Cluster,
            "Fill databases from a lost cluster's log during a bootstrap",
            replay,
        )
        .request::<LogReplay>()
}

async fn replay(State(api): State<ApiState>, Input(request): Input<LogReplay>) -> Result<Json<Failures>> {
    let mut resources = Vec::new();
    for id in &request.resources {
        resources.push(store::resource::get(&mut *api.sql().await?, store::parse_uuid(id)?).await?);
    }

    let (server, _) = source::server_of(resources.first().ok_or_else(|| invalid("resources", "must not be empty"))?);
    if resources.iter().any(|resource| source::server_of(resource).0 != server) {
        return Err(invalid("resources", "must all be in the same server"));
    }
    let time = request.at.0.ok_or_else(|| invalid("at", "must be set"))?;
    if flynn_instances::is_bootstrapped(&api).await? {
        return Err(failure("this would overwrite live databases: use `flynn resource restore` instead"));
    }

    let finding = async {
        Replay::find(&api, Bucket::open_for_transfers(&request.destination)?, &request.writer, &server, time).await
    };
    match finding.boxed().await {
        Ok(replay) => replay.fill(&resources).boxed().await.map(Json),
        // No database has changed, so the bootstrap can go on without the log.
        Err(err) => {
            let reason = err.message();
            Ok(Json(request.resources.into_iter().map(|id| (id, reason.clone())).collect()))
        }
    }
}
