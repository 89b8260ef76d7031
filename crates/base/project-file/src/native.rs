//! Reads `flynn.toml`.

use std::collections::BTreeMap;

use flynn_project_types::Entry;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::description::{AppSpec, DATABASE_MARK, Description, Engine, FileSpec};
use crate::interpolation::Interpolation;
use crate::reader::{HEX, Position, Reader, Result, SUBSTITUTE_LEN, spell};

pub(crate) fn parse_toml<T: DeserializeOwned>(file: &str, text: &str) -> Result<T> {
    toml::from_str(text)
        .map_err(|err| Position::of_offset(file, text, err.span().unwrap_or(0..0).start).says(err.message()))
}

pub(crate) fn read(reader: &mut Reader<'_>, file: &str) -> Result<()> {
    let start = Position::start_of(file);
    let text = reader.text(file, &start)?;
    let mut written: Description = parse_toml(file, &text)?;
    reader.out.description.name.clone_from(&written.name);
    crate::check::app_count(written.apps.len(), &start)?;
    if reader.is_preview {
        separate_from_parent(&mut written);
    }

    for (name, secret) in &written.secrets {
        match secret.generate {
            Some(length) => _ = reader.secret(name, length.into(), |bytes| spell(bytes, HEX)),
            None if reader.variable(name).is_some() => {}
            None => {
                return Err(locate(file, &text, name)
                    .says(format!("the secret {name} has no value: give it with `--set {name}=VALUE`")));
            }
        }
    }

    let mut document = serde_json::json!(written);
    let references = references(reader, &written);
    expand(reader, &mut document, &references).map_err(|(part, reason)| locate(file, &text, &part).says(reason))?;
    let mut description: Description = serde_json::from_value(document).map_err(|err| start.says(err.to_string()))?;

    let shared = std::mem::take(&mut description.env);
    for (name, app) in &mut description.apps {
        let at = locate(file, &text, &format!("apps.{name}"));
        reader.out.positions.insert(name.clone(), at.says(""));
        let completed = complete(reader, app, &shared, &at);
        reader.refuse_if_failed(completed);
    }
    reader.out.description = description;
    Ok(())
}

/// A preview has neither the apps nor the secrets that the file of its parent names.
fn separate_from_parent(description: &mut Description) {
    for app in description.apps.values_mut() {
        app.app.clear();
        app.domains.clear();
        app.previews = None;
        for name in app.secrets.iter().filter(|name| !app.env.contains_key(*name)) {
            description.secrets.entry(name.clone()).or_default();
        }
    }
    for secret in description.secrets.values_mut() {
        secret.generate.get_or_insert(SUBSTITUTE_LEN);
    }
}

/// Returns the first place that has this text, or else the start of the file.
fn locate(file: &str, text: &str, part: &str) -> Position {
    Position::of_offset(file, text, text.find(part).unwrap_or_default())
}

/// Returns the values of `${web.domain}`, `${db.url}` and the like.
fn references(reader: &Reader<'_>, description: &Description) -> BTreeMap<String, String> {
    let mut references = BTreeMap::new();
    for (name, app) in &description.apps {
        let domain = if app.app.is_empty() {
            reader.default_domain(name)
        } else {
            format!("{}.{}", app.app, reader.input.domain)
        };
        references.insert(format!("{name}.domain"), domain);
    }
    for name in description.databases.keys() {
        for field in Engine::FIELDS {
            references.insert(format!("{name}.{field}"), format!("{DATABASE_MARK}{name}.{field}{DATABASE_MARK}"));
        }
    }
    references
}

/// Fails with the text that cannot be expanded, and with the reason.
fn expand(
    reader: &mut Reader<'_>,
    value: &mut Value,
    local: &BTreeMap<String, String>,
) -> std::result::Result<(), (String, String)> {
    match value {
        Value::String(text) => {
            let expanded = Interpolation { reader, local, is_strict: true, at: &Position::default() }.expand(text);
            *text = expanded.map_err(|refusal| (text.clone(), refusal.text))?;
            Ok(())
        }
        Value::Array(items) => items.iter_mut().try_for_each(|item| expand(reader, item, local)),
        Value::Object(fields) => fields.values_mut().try_for_each(|field| expand(reader, field, local)),
        _ => Ok(()),
    }
}

/// Adds the shared variables, the secrets and the files that an app refers to.
fn complete(
    reader: &mut Reader<'_>,
    app: &mut AppSpec,
    shared: &BTreeMap<String, String>,
    at: &Position,
) -> Result<()> {
    for name in &app.secrets {
        app.env.extend(reader.variable(name).map(|value| (name.clone(), value.clone())));
    }
    for (name, value) in shared {
        reader.spend(name.len() + value.len(), at)?;
        app.env.entry(name.clone()).or_insert_with(|| value.clone());
    }
    if let Some(build) = app.build.as_mut().filter(|build| build.git.is_empty()) {
        build.folder = reader.build_folder(&build.folder, at)?;
    }

    for (target, FileSpec { source, content, base64, executable }) in std::mem::take(&mut app.files) {
        if content.contains(DATABASE_MARK) {
            return Err(at.says(format!("{target} refers to a database, which only variables can do")));
        }
        if source.is_empty() {
            let base64 = if base64.is_empty() { Entry::file(content).base64 } else { base64 };
            app.files.insert(target, FileSpec { base64, executable, ..FileSpec::default() });
        } else {
            let path = reader.path(&source, at)?;
            reader.mount(app, &path, &target, at)?;
            app.files.entry(target).and_modify(|file| file.executable |= executable);
        }
    }
    Ok(())
}
