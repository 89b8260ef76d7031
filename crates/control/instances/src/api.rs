//! The endpoints for the data of a database.

mod usage;

use axum::body::Body;
use axum::extract::{Path, State};
use flynn_core::ApiState;
use flynn_core::auth::Permission;
use flynn_endpoints::{Endpoints, QueryInput};
use flynn_store as store;
use flynn_store::Result;
use flynn_types::access::Action;
use flynn_types::database::DatabaseLimits;
use flynn_types::engine::ResourceOptions;
use futures_util::TryStreamExt as _;

use crate::tenant;

pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .put(
            "/resources/{id}/dump",
            Permission::Cluster,
            "Replace the data of a database by the dump of a backup",
            restore,
        )
        .query::<ResourceOptions>()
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
