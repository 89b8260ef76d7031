//! Plans and applies.

use axum::Json;
use axum::extract::State;
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Field, Input, Kind, RequestBody, Rule};
use flynn_project_types::{Applied, Plan, PlanRequest};
use flynn_store::Result;
use flynn_types::error::ApiError;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::{planning, start};

#[derive(Deserialize, JsonSchema)]
#[serde(transparent)]
struct Body(PlanRequest);

const NAMES: Kind = Kind::List(&Kind::NAME);
const ENTRY: Kind = Kind::Object(&[("kind", Kind::NAME), ("base64", Kind::LONG), ("is_executable", Kind::Bool)]);
const TREE: Kind =
    Kind::Object(&[("entries", Kind::Map(&ENTRY)), ("digests", Kind::Map(&Kind::NAME)), ("is_complete", Kind::Bool)]);

impl RequestBody for Body {
    const RULES: &[Rule] = &[];
    const FIELDS: &'static [Field] = &[
        ("project", Kind::NAME),
        ("default_name", Kind::NAME),
        ("team", Kind::NAME),
        ("files", NAMES),
        ("folder", Kind::NAME),
        ("tree", TREE),
        ("template", Kind::NAME),
        ("from_branch", Kind::Bool),
        ("env", Kind::TEXT_MAP),
        ("unset", NAMES),
        ("approve", NAMES),
        ("pull", Kind::Bool),
        ("uploads", Kind::Map(&Kind::NAME)),
        ("digest", Kind::NAME),
    ];
}

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .post("/project-plans", Permission::AnyCaller, "Show what applying a project would change", plan)
        .request::<Body>()
        .post("/projects", Permission::AnyCaller, "Apply a project", apply)
        .request::<Body>()
}

async fn plan(State(api): State<ApiState>, caller: Caller, Input(Body(request)): Input<Body>) -> Result<Json<Plan>> {
    audit::with(|draft| draft.is_due = false);
    Ok(Json(Box::pin(planning::plan(&api, &caller, &request)).await?.plan))
}

async fn apply(
    State(api): State<ApiState>,
    caller: Caller,
    Input(Body(request)): Input<Body>,
) -> Result<Json<Applied>> {
    let planned = Box::pin(planning::plan(&api, &caller, &request)).await?;
    if !request.digest.is_empty() && request.digest != planned.plan.digest {
        return Err(ApiError::conflict("the project has changed since its plan was shown: apply again").into());
    }

    let task_api = api.clone();
    let starting = Box::pin(async move { start::apply(&task_api, &caller, planned, &request.uploads).await });
    api.run_to_completion(starting).await.map(Json)
}
