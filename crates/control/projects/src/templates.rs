//! Finds templates, among Flynn's own and those of the catalogues.

use std::collections::BTreeMap;

use flynn_project_file::catalogue::{self, TemplateSource};
use flynn_project_types::{Entry, EntryKind, MAX_FILE_BYTES, SourceTree, Template};
use flynn_store::{Result, invalid};
use flynn_types::error::ApiError;
use sqlx::PgConnection;
use sqlx::types::Json;

pub(crate) const OWN_CATALOGUE: &str = "flynn";
/// The order of a build has these files, and is one row and one response.
const MAX_BUILD_BYTES: usize = 1 << 20;

macro_rules! embed {
    ($($path:literal,)*) => {
        &[$((concat!("templates/", $path), include_str!(concat!("../../../../templates/", $path)))),*]
    };
}

/// They are part of the program, so an update brings their new versions. `test/tidy` checks that the list is complete.
const OWN_FILES: &[(&str, &str)] = embed![
    "jupyterlab/Procfile",
    "jupyterlab/flynn.toml",
    "jupyterlab/requirements.txt",
    "jupyterlab/start.sh",
    "node-red/Procfile",
    "node-red/flynn.toml",
    "node-red/package.json",
    "node-red/settings.js",
    "tiddlywiki/Procfile",
    "tiddlywiki/flynn.toml",
    "tiddlywiki/package.json",
    "tiddlywiki/start.sh",
];

fn own() -> BTreeMap<String, TemplateSource> {
    let entries = OWN_FILES.iter().map(|(path, text)| ((*path).to_owned(), Entry::file(text))).collect();
    catalogue::templates(&SourceTree { entries, ..SourceTree::default() })
}

pub(crate) async fn list(sql: &mut PgConnection) -> Result<Vec<Template>> {
    let select =
        sqlx::query_as("SELECT t.name, c.name, description FROM templates t JOIN catalogues c ON c.id = catalogue_id");
    let mut rows: Vec<(String, String, String)> = select.fetch_all(sql).await?;
    rows.extend(own().into_iter().map(|(name, source)| (name, OWN_CATALOGUE.to_owned(), source.description)));

    rows.sort();
    Ok(rows.into_iter().map(|(name, catalogue, description)| Template { catalogue, name, description }).collect())
}

/// Returns a template's files. An empty `catalogue` means the only one that has this template.
pub(crate) async fn find(sql: &mut PgConnection, catalogue: &str, name: &str) -> Result<SourceTree> {
    let select = sqlx::query_as(
        "SELECT c.name, source FROM templates t JOIN catalogues c ON c.id = catalogue_id
         WHERE t.name = $2 AND $1 IN ('', c.name) ORDER BY 1",
    );
    let mut found: Vec<(String, Json<SourceTree>)> = select.bind(catalogue).bind(name).fetch_all(sql).await?;
    if ["", OWN_CATALOGUE].contains(&catalogue) {
        found.extend(own().remove(name).map(|source| (OWN_CATALOGUE.to_owned(), Json(source.tree))));
    }

    if let [(one, _), (other, _), ..] = &found[..] {
        return Err(invalid("", format!("choose a catalogue: {one}/{name} or {other}/{name}")));
    }
    let Some((_, Json(mut tree))) = found.pop() else {
        let place = if catalogue.is_empty() { String::new() } else { format!(" in {catalogue}") };
        return Err(ApiError::object_not_found(format!(
            "there is no template {name}{place}: `flynn template` lists all"
        ))
        .into());
    };
    tree.add_digests();
    Ok(tree)
}

pub(crate) fn files_to_build(template: &SourceTree, folder: &str) -> Result<BTreeMap<String, Entry>> {
    for (path, entry) in template.entries_in(folder) {
        let problem = match entry.kind {
            EntryKind::TooLarge => format!("is over {} KB: build it from a git address", MAX_FILE_BYTES >> 10),
            EntryKind::Outside => "leads out of its catalogue".to_owned(),
            _ => continue,
        };
        return Err(invalid("", format!("the template's file {path} {problem}")));
    }

    let files = template.files_in(folder);
    let encoded_bytes: usize = files.iter().map(|(_, entry)| entry.base64.len()).sum();
    if encoded_bytes / 4 * 3 > MAX_BUILD_BYTES {
        let limit = MAX_BUILD_BYTES >> 20;
        return Err(invalid(
            "",
            format!("the template's folder ./{folder} is over {limit} MB: build it from a git address"),
        ));
    }
    Ok(files.into_iter().map(|(path, entry)| (path.to_owned(), entry.clone())).collect())
}
