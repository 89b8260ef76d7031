//! Translates Compose files. Each service becomes an app with the process type `app`.

mod build;
mod databases;
mod document;
mod health;
mod keys;
mod limits;
mod mounts;
mod ports;
mod service;

use std::collections::{BTreeMap, BTreeSet};

pub use health::health_args;
use service::{Context, Service};

use crate::description::AppSpec;
use crate::reader::{Position, Reader, Result};
use crate::templates::{coolify, dokploy};
use crate::yaml::{Node, Value};
use crate::{check, dotenv, yaml};

pub(crate) fn read(reader: &mut Reader<'_>, files: &[String]) -> Result<()> {
    let context = load(reader, files)?;
    let document = &context.document;
    document.text_of("name").clone_into(&mut reader.out.description.name);
    for (key, node) in document.settings()? {
        let checked = keys::check_top_level(reader, key, node);
        reader.refuse_if_failed(checked);
    }

    let services = document.get("services").ok_or_else(|| document.at.says("the file has no services"))?;
    let mut nodes = services.entries()?;
    nodes.retain(|(name, node)| is_enabled(reader, name, node));
    check::app_count(nodes.len(), &services.at)?;

    let mut apps = BTreeMap::new();
    for (name, node) in &nodes {
        reader.out.positions.insert((*name).to_owned(), node.at.says(""));
        apps.insert((*name).to_owned(), Service::translate(reader, &context, name, node)?);
    }
    for (name, node) in &nodes {
        let connected = connect(&mut apps, name, node);
        reader.refuse_if_failed(connected);
    }
    for (service, _) in context.addresses.iter().flatten().filter(|(service, _)| !apps.contains_key(service)) {
        reader
            .note(&services.at, format!("the template's domain for {service} has no effect: there is no such service"));
    }

    reader.out.description.apps = apps;
    for (name, node) in &nodes {
        let offered = databases::offer_or_replace(reader, name, node);
        reader.refuse_if_failed(offered);
    }
    Ok(())
}

/// Returns the files as one document without variables.
fn load(reader: &mut Reader<'_>, files: &[String]) -> Result<Context> {
    let mut addresses = reader.find("template.toml").map(|path| dokploy::prepare(reader, &path)).transpose()?;
    if let Some(path) = reader.find(".env") {
        let text = reader.text(&path, &Position::start_of(&path))?;
        reader.defaults = dotenv::parse(reader, &path, &text)?;
        note_settings_of_docker(reader, &path, files);
    }
    reader.defaults.insert("COMPOSE_PROJECT_NAME".to_owned(), reader.input.project.to_owned());
    reader.defaults.entry("PWD".to_owned()).or_insert_with(|| ".".to_owned());

    // Ask for all files before the first missing one ends this reading.
    let texts: Vec<_> = files.iter().map(|file| reader.text(file, &Position::start_of(file))).collect();
    let mut merged = Node::new(Value::Null, &Position::start_of(&files[0]));
    for (file, text) in files.iter().zip(texts) {
        let text = text?;
        let is_coolify = coolify::is_template(reader, &text);
        for mut document in yaml::parse(reader, file, &text)? {
            document::normalize(&mut document)?;
            if addresses.is_none() && is_coolify {
                addresses = Some(coolify::prepare(reader, &mut document, &text)?);
            }
            document::interpolate(reader, &mut document);
            document::merge(&mut merged, document);
        }
    }

    let mut completing = BTreeSet::new();
    for (_, service) in merged.get("services").map(Node::entries).transpose()?.unwrap_or_default() {
        for (other, dependency) in service.get("depends_on").map(Node::entries).transpose()?.unwrap_or_default() {
            if dependency.text_of("condition") == "service_completed_successfully" {
                completing.insert(other.to_owned());
            }
        }
    }
    Ok(Context { document: merged, addresses, completing })
}

/// With these variables, Docker would read other files, or change another project.
fn note_settings_of_docker(reader: &mut Reader<'_>, dotenv: &str, files: &[String]) {
    let at = Position::start_of(dotenv);
    let project = reader.input.project;
    if reader.defaults.get("COMPOSE_PROJECT_NAME").is_some_and(|name| name != project) {
        let text =
            format!("COMPOSE_PROJECT_NAME has no effect: this is the project {project}, unless you use --project");
        reader.note(&at, text);
    }
    if reader.defaults.contains_key("COMPOSE_FILE") && reader.input.files.is_empty() {
        reader.note(&at, format!("COMPOSE_FILE has no effect: Flynn reads {}, unless you use -f", files.join(" and ")));
    }
}

fn is_enabled(reader: &mut Reader<'_>, name: &str, service: &Node) -> bool {
    let Some(profiles) = service.get("profiles").filter(|profiles| !profiles.items().is_empty()) else { return true };
    let active = reader.variable("COMPOSE_PROFILES").cloned().unwrap_or_default();
    let own = profiles.texts().unwrap_or_default();

    let is_enabled = active.split(',').any(|profile| profile == "*" || own.iter().any(|own| own == profile.trim()));
    if !is_enabled {
        reader.note(
            &profiles.at,
            format!("{name} is left out, because the variable COMPOSE_PROFILES names none of its profiles"),
        );
    }
    is_enabled
}

/// Applies the keys with which a service refers to others.
fn connect(apps: &mut BTreeMap<String, AppSpec>, name: &str, node: &Node) -> Result<()> {
    let mut own = apps[name].clone();
    for (other, dependency) in node.get("depends_on").map(Node::entries).transpose()?.unwrap_or_default() {
        keys::check_known(dependency, &["condition", "restart", "required"])?;
        let conditions = ["", "service_started", "service_healthy", "service_completed_successfully"];
        if !conditions.contains(&dependency.text_of("condition")) {
            return Err(dependency.at.says(format!("the condition must be one of {}", conditions[1..].join(", "))));
        }

        if apps.contains_key(other) {
            own.depends_on.insert(other.to_owned());
            own.restart_with.extend(dependency.is_set("restart").then(|| other.to_owned()));
        } else if dependency.text_of("required") != "false" {
            return Err(dependency.at.says(format!("{name} depends on {other}, but there is no such service")));
        }
    }

    for link in node.get("links").map_or(&[][..], Node::items) {
        let (other, alias) = link.text()?.split_once(':').unwrap_or((link.text()?, ""));
        let linked = apps.get_mut(other).ok_or_else(|| link.at.says(format!("there is no service {other}")))?;
        linked.aliases.extend((!alias.is_empty()).then(|| alias.to_owned()));
        own.depends_on.insert(other.to_owned());
    }

    // HAProxy resolves a name only at its start, and a new job has a new address.
    let program = own.image.rsplit('/').next().and_then(|name| name.split([':', '@']).next()).unwrap_or_default();
    if program == "haproxy" {
        own.restart_with.extend(own.depends_on.iter().cloned());
    }
    apps.insert(name.to_owned(), own);
    Ok(())
}
