//! Single variables, and `.env` files. Variables are changed by a new release.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::app_data::AppData;
use flynn_core::auth::{Authorized, Permission};
use flynn_core::releases::pending;
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Input};
use flynn_store as store;
use flynn_store::{Error, Result, invalid};
use flynn_types::access::Action;
use flynn_types::overview::{EnvFile, Variable};

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/apps/{app}/env/{name}", Permission::App(Action::Reveal), "The value of one variable", reveal)
        .get(
            "/apps/{app}/variable-sources",
            Permission::App(Action::Read),
            "For each variable, the id of the resource that provides it, or an empty text",
            sources,
        )
        .post("/env-files", Permission::AnyCaller, "Read a .env file as the client does, without storing it", parse)
        .request::<EnvFile>()
}

async fn reveal(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    Path((_, name)): Path<(String, String)>,
) -> Result<Json<Variable>> {
    let mut sql = api.sql().await?;
    let release = store::release::current_of(&mut sql, &app).await?.unwrap_or_default();
    let value = pending::as_shown(&mut sql, &app, release).await?.env.remove(&name).ok_or(Error::NotFound)?;
    drop(sql);

    audit::write_reveal(&api, [name.clone()].into()).await?;
    Ok(Json(Variable { name, value }))
}

async fn sources(State(api): State<ApiState>, Authorized(app): Authorized) -> Result<Json<BTreeMap<String, String>>> {
    let sql = &mut *api.sql().await?;
    let release = store::release::current_of(sql, &app).await?.unwrap_or_default();
    let shown = pending::as_shown(sql, &app, release).await?;

    // A variable may be called `key`, which elsewhere marks a secret.
    audit::mark_harmless();
    Ok(Json(AppData::of(sql, &app).await?.sources(&shown)))
}

async fn parse(Input(file): Input<EnvFile>) -> Result<Json<Vec<Variable>>> {
    audit::with(|draft| draft.is_due = false);
    let text = flynn_text::decode(file.text.as_bytes()).map_err(|err| invalid("", err.to_string()))?;
    let pairs = flynn_text::env_file::parse(&text).map_err(|err| invalid("", err.to_string()))?;
    Ok(Json(pairs.into_iter().map(|(name, value)| Variable { name, value }).collect()))
}
