//! The endpoints that plan and start a promotion. The app in the path is the target.

use axum::Json;
use axum::extract::State;
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_core::operations::{check_not_half_restored, check_not_held, request_error};
use flynn_core::releases::{self, ReleaseOptions};
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Input, QueryInput};
use flynn_operations::NewOperation;
use flynn_store::{self as store, HasUuid as _, Result};
use flynn_types::access::Action;
use flynn_types::controller::App;
use flynn_types::error::ApiError;
use flynn_types::operation::Operation;
use flynn_types::promotion::{NewPromotion, PROMOTION, PromotionPlan};
use sqlx::PgConnection;

use crate::plan::plan;
use crate::steps::{self, Notes};

pub fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/promotion", Permission::App(Action::Read), "What a promotion to an app would do", read)
        .query::<NewPromotion>()
        .post("/apps/{app}/promotion", Permission::App(Action::Deploy), "Deploy the build of another app", promote)
        .request::<NewPromotion>()
}

async fn read(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(target): Authorized,
    QueryInput(new): QueryInput<NewPromotion>,
) -> Result<Json<PromotionPlan>> {
    let sql = &mut *api.sql().await?;
    let source = caller.find_app(sql, Action::Read, &new.from).await?.app;
    Ok(Json(plan(sql, &source, &target).await?.0))
}

async fn promote(
    State(api): State<ApiState>,
    caller: Caller,
    Authorized(target): Authorized,
    Input(new): Input<NewPromotion>,
) -> Result<Json<Operation>> {
    // The build leaves its app, and may have that app's variables compiled in.
    let mut sql = api.sql().await?;
    let source = caller.find_app(&mut sql, Action::Run, &new.from).await?.app;
    let (plan, release) = plan(&mut sql, &source, &target).await?;
    if new.release.is_some_and(|planned| planned != plan.release) {
        return Err(conflict(format!("{} has got another release in the meantime: promote again", source.name)));
    }
    if plan.is_current {
        return Err(conflict(format!("{} already has the build of {}", target.name, source.name)));
    }
    check_idle(&mut sql, &target).await?;
    drop(sql);

    let code =
        if plan.source_commit.is_empty() { "the build".to_owned() } else { format!("{:.7}", plan.source_commit) };
    let description = format!("Promote {code} from {} to {}", source.name, target.name);
    let options = ReleaseOptions { description: description.clone(), ..ReleaseOptions::default() };
    let release = Box::pin(releases::create(&api, &caller, release, options)).await?;

    let mut change = api.change().await?;
    let locked = store::app::lock(change.sql(), &target.id).await?;
    if locked.release_id != target.release_id {
        return Err(conflict(format!("{} has just got another release: promote again", target.name)));
    }
    check_idle(change.sql(), &locked).await?;

    let notes = Notes { release_id: release.id, is_bound_by_teams: caller.is_bound_by_teams(), ..Notes::default() };
    let operation = NewOperation {
        kind: PROMOTION,
        app_id: target.uuid()?.0,
        objects: vec![target.uuid()?.0],
        description: description.clone(),
        author: caller.name.clone(),
        steps: steps::list(plan.has_release_command),
        data: serde_json::json!(notes),
    };
    let operation = flynn_operations::start(change.sql(), operation).await.map_err(request_error)?;

    // The request's first entry only says that a release was created.
    audit::describe(description);
    audit::with(|draft| draft.is_due = true);
    change.commit().await?;

    api.wakeups.operations.wake();
    Ok(Json(operation))
}

/// Two release commands must not change the same database at once.
async fn check_idle(sql: &mut PgConnection, app: &App) -> Result<()> {
    check_not_held(sql, &app.id).await?;
    check_not_half_restored(app)?;
    let is_building = store::build::of_app(sql, app.uuid()?).await?.iter().any(|build| build.ended_at.is_none());
    if is_building || store::deployment::has_unfinished(sql, app.uuid()?).await? {
        return Err(conflict(format!("{} is being built or deployed: promote when that has ended", app.name)));
    }
    Ok(())
}

fn conflict(text: String) -> store::Error {
    ApiError::conflict(text).into()
}
