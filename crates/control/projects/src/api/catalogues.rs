//! The catalogues, and their templates. A catalogue is fetched when it is added, and when it is added again.

use axum::Json;
use axum::extract::{Path, State};
use flynn_core::auth::Permission;
use flynn_core::{ApiState, audit};
use flynn_endpoints::{Endpoints, Field, Input, Kind, RequestBody, Rule};
use flynn_project_file::{catalogue, slug};
use flynn_project_types::receiver::{Fetch, Remote};
use flynn_project_types::{Catalogue, Template};
use flynn_store::{Error, Result, invalid};
use schemars::JsonSchema;
use serde::Deserialize;
use uuid::Uuid;

use crate::{fetch, templates};

const MAX_NAME_LEN: usize = 40;

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
struct CatalogueSettings {
    url: String,
    /// A branch or a tag. Empty means the repository's default branch.
    branch: String,
}

impl RequestBody for CatalogueSettings {
    const RULES: &[Rule] = &[];
    const FIELDS: &'static [Field] = &[("url", Kind::NAME), ("branch", Kind::NAME)];
}

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/templates", Permission::AnyCaller, "The templates of all catalogues", templates)
        .get("/catalogues", Permission::AnyCaller, "All catalogues of templates", list)
        .put("/catalogues/{name}", Permission::Cluster, "Add a catalogue, or fetch it again", add)
        .request::<CatalogueSettings>()
        .delete("/catalogues/{name}", Permission::Cluster, "Remove a catalogue", remove)
}

async fn templates(State(api): State<ApiState>) -> Result<Json<Vec<Template>>> {
    templates::list(&mut *api.sql().await?).await.map(Json)
}

async fn list(State(api): State<ApiState>) -> Result<Json<Vec<Catalogue>>> {
    let select = sqlx::query_as(
        "SELECT name, url, branch, (SELECT count(*) FROM templates WHERE catalogue_id = id) FROM catalogues ORDER BY 1",
    );
    let rows = select.fetch_all(&mut *api.sql().await?).await?;
    Ok(Json(
        rows.into_iter().map(|(name, url, branch, templates)| Catalogue { name, url, branch, templates }).collect(),
    ))
}

async fn add(
    State(api): State<ApiState>,
    Path(name): Path<String>,
    Input(settings): Input<CatalogueSettings>,
) -> Result<Json<Catalogue>> {
    if slug(&name) != name || name.len() > MAX_NAME_LEN {
        return Err(invalid(
            "",
            format!("the name of a catalogue has up to {MAX_NAME_LEN} lower-case letters, digits and dashes"),
        ));
    }
    if name == templates::OWN_CATALOGUE {
        return Err(invalid("", format!("Flynn's own templates have the name {name}: choose another one")));
    }

    let (url, branch) = (settings.url.trim().to_owned(), settings.branch);
    if url.contains('@') || url.starts_with("ssh:") {
        return Err(invalid("", "a catalogue must be readable without credentials: give its public https:// address"));
    }
    flynn_builds::source::check_git(&url, &branch)?;

    let remote = Remote { url: url.clone(), reference: branch.clone(), ..Remote::default() };
    let fetch = Fetch { remote, template_folders: catalogue::FOLDERS.map(str::to_owned).into(), ..Fetch::default() };
    let templates = catalogue::templates(&fetch::files(&api, &fetch).await?.tree);
    if templates.is_empty() {
        let places = "templates/NAME/flynn.toml, templates/compose/NAME.yaml or blueprints/NAME/template.toml";
        return Err(invalid("", format!("the repository has no file such as {places}")));
    }

    let mut change = api.change().await?;
    let upsert = sqlx::query_scalar(
        "INSERT INTO catalogues (name, url, branch) VALUES ($1, $2, $3) ON CONFLICT (name) DO UPDATE SET url = $2, branch = $3 RETURNING id",
    );
    let id: Uuid = upsert.bind(&name).bind(&url).bind(&branch).fetch_one(change.sql()).await?;
    sqlx::query("DELETE FROM templates WHERE catalogue_id = $1").bind(id).execute(change.sql()).await?;
    let insert =
        sqlx::query("INSERT INTO templates SELECT $1, key, value->>'description', value->'tree' FROM jsonb_each($2)");
    insert.bind(id).bind(sqlx::types::Json(&templates)).execute(change.sql()).await?;

    audit::describe(format!("Fetch the catalogue {name} from {url}"));
    change.commit().await?;
    Ok(Json(Catalogue { name, url, branch, templates: templates.len().try_into().unwrap_or_default() }))
}

async fn remove(State(api): State<ApiState>, Path(name): Path<String>) -> Result<()> {
    let mut change = api.change().await?;
    if sqlx::query("DELETE FROM catalogues WHERE name = $1").bind(&name).execute(change.sql()).await?.rows_affected()
        == 0
    {
        return Err(Error::NotFound.naming("catalogue", &name));
    }
    change.commit().await
}
