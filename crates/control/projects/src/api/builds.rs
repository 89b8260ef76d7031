//! Passes the folders of clients and the orders of builds to gitreceive, and takes its results.

use axum::Json;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse as _, Response};
use flynn_core::auth::{Caller, Permission};
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Field, Input, Kind, RequestBody, Rule};
use flynn_project_types::receiver::{Code, CodeOrder};
use flynn_project_types::{MAX_UPLOAD_PIECES, UPLOAD_PIECE_BYTES};
use flynn_store::{self as store, Error, Result, invalid};
use flynn_types::access::{Action, Role};
use flynn_types::controller::Release;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::table;

#[derive(Deserialize, JsonSchema)]
#[serde(transparent)]
struct Body(Code);

impl RequestBody for Body {
    const RULES: &[Rule] = &[];
    const FIELDS: &'static [Field] = &[("release", Kind::Object(Release::FIELDS))];
}

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .put(
            "/project-uploads/{id}/{position}",
            Permission::AnyCaller,
            "Send a piece of a compressed tar to build",
            upload,
        )
        .get(
            "/project-uploads/{id}/{position}",
            Permission::Platform,
            "A piece of an upload; empty after the last",
            download,
        )
        .get("/project-builds/{id}", Permission::Platform, "The order of a project's build", order)
        .put("/project-builds/{id}", Permission::Platform, "Report the code of a project's build", report)
        .request::<Body>()
        .post("/project-fetches", Permission::Platform, "Check that the caller may have gitreceive fetch files", allow)
}

fn parse_piece((id, position): &(String, String)) -> Result<(uuid::Uuid, i32)> {
    Ok((store::parse_uuid(id)?, position.parse::<u16>().map_err(|_| Error::NotFound)?.into()))
}

async fn upload(
    State(api): State<ApiState>,
    caller: Caller,
    Path(piece): Path<(String, String)>,
    request: Request,
) -> Result<()> {
    let teams = store::team::names(&mut *api.sql().await?).await?;
    if teams.iter().all(|team| caller.role_in_team(team) < Some(Role::Developer)) {
        caller.require_on_some_app(&mut *api.sql().await?, Action::Deploy).await?;
    }
    // The apply that uses the upload has the entry in the audit log.
    audit::with(|draft| draft.is_due = false);

    let (id, position) = parse_piece(&piece)?;
    let content = axum::body::to_bytes(request.into_body(), UPLOAD_PIECE_BYTES).await;
    let content = content.map_err(|_| invalid("", "the piece is cut off, or over 1 MB"))?;
    let insert = sqlx::query(
        "INSERT INTO project_uploads AS u SELECT $1, $2, $3, $4 WHERE (SELECT count(*) FROM project_uploads WHERE uploader = $3) < $5
         ON CONFLICT (id, position) DO UPDATE SET content = $4 WHERE u.uploader = $3",
    );
    let insert = insert.bind(id).bind(position).bind(&caller.name).bind(&content[..]).bind(MAX_UPLOAD_PIECES);
    if insert.execute(&mut *api.sql().await?).await?.rows_affected() == 0 {
        return Err(invalid(
            "",
            format!("your uploads may have {MAX_UPLOAD_PIECES} MB; unused ones are deleted after six hours"),
        ));
    }
    Ok(())
}

async fn download(State(api): State<ApiState>, Path(piece): Path<(String, String)>) -> Result<Response> {
    let (id, position) = parse_piece(&piece)?;
    let select = sqlx::query_scalar("SELECT content FROM project_uploads WHERE id = $1 AND position = $2");
    let content: Option<Vec<u8>> = select.bind(id).bind(position).fetch_optional(&mut *api.sql().await?).await?;
    Ok(content.unwrap_or_default().into_response())
}

async fn order(State(api): State<ApiState>, caller: Caller, Path(id): Path<String>) -> Result<Json<CodeOrder>> {
    let select = sqlx::query("SELECT request FROM project_builds WHERE id = $1 AND result IS NULL")
        .bind(store::parse_uuid(&id)?);
    let row = select.fetch_optional(&mut *api.sql().await?).await?.ok_or(Error::NotFound)?;

    // The receiver needs the variables and the deploy key.
    if caller.component().is_some() {
        audit::mark_harmless();
    }
    table::unseal(&row, "request").map(Json)
}

async fn report(State(api): State<ApiState>, Path(id): Path<String>, Input(Body(code)): Input<Body>) -> Result<()> {
    let update = sqlx::query("UPDATE project_builds SET request = '{}', result = $2 WHERE id = $1");
    update.bind(store::parse_uuid(&id)?).bind(table::seal(&code)).execute(&mut *api.sql().await?).await?;
    Ok(())
}

async fn allow(_: Caller) -> Result<()> {
    Ok(())
}
