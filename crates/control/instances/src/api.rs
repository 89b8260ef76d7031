//! The endpoints for the data of a database, for a lost instance, and for downloads.

mod downloads;
mod read_only;
mod usage;

use axum::body::Body;
use axum::extract::{Path, State};
use flynn_core::ApiState;
use flynn_core::auth::Permission;
use flynn_endpoints::{Endpoints, QueryInput};
use flynn_store as store;
use flynn_store::{Error, Result};
use flynn_types::access::Action;
use flynn_types::database::DatabaseLimits;
use flynn_types::engine::{InstanceName, ResourceOptions};
use flynn_types::parts::NewDownload;
use futures_util::TryStreamExt as _;

use crate::give_up::give_up;
use crate::{rotation, tenant};

pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .put(
            "/resources/{id}/dump",
            Permission::Cluster,
            "Replace the data of a database by the dump of a backup",
            restore,
        )
        .query::<ResourceOptions>()
        .post(
            "/apps/{app}/downloads",
            Permission::App(Action::Deploy),
            "Have all hosts download an engine or a language, and report the progress; repeat until it has finished",
            downloads::start,
        )
        .request::<NewDownload>()
        .get(
            "/apps/{app}/resources/{id}/usage",
            Permission::App(Action::Read),
            "Size, connections and limits of a database",
            usage::read,
        )
        .put(
            "/providers/{provider}/resources/{id}/limits",
            Permission::Cluster,
            "Replace the limits of a database",
            usage::set_limits,
        )
        .request::<DatabaseLimits>()
        .post(
            "/instances/{name}/give-up",
            Permission::Cluster,
            "Replace a shared database server whose data is lost by an empty one",
            give_up_instance,
        )
        .get(
            "/apps/{app}/resources/{id}/read-only",
            Permission::App(Action::Read),
            "The variables of a database's read-only user",
            read_only::read,
        )
        .put(
            "/apps/{app}/resources/{id}/read-only",
            Permission::App(Action::Deploy),
            "Create a user that can only read a database",
            read_only::create,
        )
        .delete(
            "/apps/{app}/resources/{id}/read-only",
            Permission::App(Action::Deploy),
            "Remove the read-only user of a database",
            read_only::delete,
        )
        .merge(rotation::endpoints())
}

async fn give_up_instance(State(api): State<ApiState>, Path(name): Path<String>) -> Result<()> {
    let name = InstanceName::parse(&name).ok_or(Error::NotFound)?;

    // Continues if the client disconnects, because the instance is stopped in between.
    let task_api = api.clone();
    api.run_to_completion(async move { Box::pin(give_up(&task_api, name)).await }).await
}

async fn restore(
    State(api): State<ApiState>,
    Path(id): Path<String>,
    QueryInput(options): QueryInput<ResourceOptions>,
    dump: Body,
) -> Result<()> {
    let resource = store::resource::get(&mut *api.sql().await?, store::parse_uuid(&id)?).await?;
    tenant::restore(&api, &resource, &options, dump.into_data_stream().map_err(std::io::Error::other)).await
}
