//! Finds the templates in a repository.

use std::collections::BTreeMap;

use flynn_project_types::{Entry, SourceTree};
use serde::{Deserialize, Serialize};

use crate::description::{Description, slug};
use crate::templates::coolify;

/// The folders of a repository in which templates are looked for.
pub const FOLDERS: [&str; 2] = ["templates", "blueprints"];

/// A template's own files. It can read no others.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TemplateSource {
    pub description: String,
    pub tree: SourceTree,
}

/// Returns the templates by their names.
pub fn templates(repository: &SourceTree) -> BTreeMap<String, TemplateSource> {
    let mut templates = BTreeMap::new();
    for (path, entry) in repository.files_in("") {
        let (name, description, files) = match path.split('/').collect::<Vec<_>>()[..] {
            ["templates", "compose", file] => {
                let text = text_of(entry);
                let Some((name, "yaml" | "yml")) = file.rsplit_once('.') else { continue };
                if coolify::header(&text, "ignore") == Some("true") {
                    continue;
                }
                (name, coolify::header(&text, "slogan").unwrap_or_default().to_owned(), vec![("compose.yaml", entry)])
            }
            ["blueprints", name, "template.toml"] => {
                let folder = format!("blueprints/{name}");
                let meta = repository.entries.get(&format!("{folder}/meta.json")).map(text_of).unwrap_or_default();
                let meta: serde_json::Value = serde_json::from_str(&meta).unwrap_or_default();
                (name, meta["description"].as_str().unwrap_or_default().to_owned(), repository.entries_in(&folder))
            }
            ["templates", name, "flynn.toml"] => {
                let file: Description = toml::from_str(&text_of(entry)).unwrap_or_default();
                (name, file.description, repository.entries_in(&format!("templates/{name}")))
            }
            _ => continue,
        };

        let entries = files.into_iter().map(|(path, entry)| (path.to_owned(), entry.clone())).collect();
        let tree = SourceTree { entries, is_complete: true, ..SourceTree::default() };
        let description = format!("{:.300}", description.replace(char::is_control, " "));
        templates.insert(slug(name), TemplateSource { description, tree });
    }
    templates
}

fn text_of(entry: &Entry) -> String {
    flynn_text::decode(&entry.content().unwrap_or_default()).unwrap_or_default()
}
