//! Lists, undeletes and purges deleted apps and resources.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, deleted};
use flynn_endpoints::{Endpoints, QueryInput};
use flynn_instances::tenant;
use flynn_store as store;
use flynn_store::Result;
use flynn_types::access::Action;
use flynn_types::deleted::{DeletedObject, Undeleted};

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/deleted", Permission::AnyCaller, "The apps and resources that can be undeleted, newest first", list)
        .post("/deleted/{id}", Permission::AnyCaller, "Undelete an app or a resource", undelete)
        .parameter::<String>("as", "Another name for the app or the attachment")
        .parameter::<String>("team", "The team for an app whose own team was deleted")
        .delete("/deleted/{id}", Permission::AnyCaller, "Purge a deleted app or resource (asynchronous)", purge)
}

async fn list(State(api): State<ApiState>, caller: Caller) -> Result<Json<Vec<DeletedObject>>> {
    let sql = &mut *api.sql().await?;
    let mut objects = Vec::new();
    for deleted in store::deleted::list(sql).await? {
        if caller.may(Action::Read, &store::access::get(sql, deleted.app_id).await?) {
            objects.push(deleted.object);
        }
    }
    Ok(Json(objects))
}

async fn undelete(
    State(api): State<ApiState>,
    caller: Caller,
    Path(id): Path<String>,
    QueryInput(options): QueryInput<deleted::UndeleteOptions>,
) -> Result<Json<Undeleted>> {
    let task_api = api.clone();
    let undeleting = async move {
        let mut change = task_api.change().await?;
        let (mut undeleted, resources) = deleted::undelete(&task_api, &mut change, &caller, &id, options).await?;
        undeleted.warnings.extend(flynn_people::advise_rotations(change.sql(), &undeleted.app, &resources).await?);

        // Last, because nothing here is undone if the request fails.
        for resource in &resources {
            tenant::set_usable(&task_api, resource, true).await?;
        }
        change.commit().await?;
        deleted::announce(&task_api);
        Ok(Json(undeleted))
    };
    api.run_to_completion(undeleting).await
}

async fn purge(State(api): State<ApiState>, caller: Caller, Path(id): Path<String>) -> Result<()> {
    deleted::purge(&api, &caller, &id).await
}
