//! Writes a `flynn.toml` for what runs.

use std::collections::BTreeMap;

use flynn_project_file::MIN_SECRET_LEN;
use flynn_project_file::{
    AppSpec, DATABASE_MARK, Database, Description, Domain, Engine, FileSpec, Secret, Volume, app_name,
};
use flynn_project_types::Entry;
use flynn_types::controller::release_meta;
use flynn_types::project::NAMED_VOLUMES;
use serde_json::Value;

use crate::goal::Goal;
use crate::process::{NO_PORT, port_service, udp_service};
use crate::settings::changed_limits;
use crate::state::{Address, Cluster, LiveApp, attachment_name};
use crate::target::{RELEASE_TYPE, TYPES_WITHOUT_JOBS, Target};

const SECRET_WORDS: [&str; 9] = ["PASS", "PW", "SECRET", "KEY", "TOKEN", "SALT", "CREDENTIAL", "DSN", "WEBHOOK"];

/// Starts from the last goal, and adds the changes that were made by hand. `variables` are those of the project.
pub fn export(
    name: &str,
    last: &Goal,
    cluster: &Cluster,
    variables: &BTreeMap<String, String>,
) -> Result<String, toml::ser::Error> {
    let mut secrets: Vec<_> =
        variables.iter().filter(|(name, value)| value.len() >= MIN_SECRET_LEN && is_plain_name(name)).collect();
    secrets.sort_by_key(|(_, value)| std::cmp::Reverse(value.len()));

    let mut description = Description { name: name.to_owned(), ..last.description.clone() };
    description.apps.retain(|service, _| cluster.apps.contains_key(service));
    for (service, app) in &mut description.apps {
        let target = Target { goal: last, last, cluster, service };
        let live = &cluster.apps[service];
        copy_variables(target, live, app, &secrets);
        copy_processes(target, live, app);
        copy_routes(target, live, app);
        app.schedules.clone_from(&live.state.schedules);
        app.sleep.clone_from(&live.state.scaling.sleep);
        app.previews.clone_from(&live.state.previews);
        app.files.values_mut().for_each(make_readable);

        app.databases.retain(|name| live.databases.contains_key(&attachment_name(name)));
        for (attached, database) in &live.databases {
            let engine = Engine::ALL.into_iter().find(|engine| engine.provider() == database.provider);
            if let Some(engine) = engine.filter(|_| app.databases.iter().all(|name| attachment_name(name) != *attached))
            {
                app.databases.insert(attached.to_lowercase());
                description.databases.insert(attached.to_lowercase(), Database { engine });
            }
        }
        if app.app == app_name(name, service) {
            app.app.clear();
        }
    }

    // Commands and files may also have the secrets of `.env`.
    for (name, value) in last.used_defaults.iter().filter(|(name, value)| looks_secret(name, value)) {
        if value.len() >= MIN_SECRET_LEN && secrets.iter().all(|(_, stored)| !value.contains(*stored)) {
            secrets.push((name, value));
        }
    }

    let mut document = serde_json::json!(description);
    tidy(&mut document, "", &secrets);
    let text = document.to_string();
    for (name, _) in secrets.iter().filter(|(name, _)| text.contains(&format!("${{{name}}}"))) {
        description.secrets.entry((*name).clone()).or_insert(Secret { generate: None });
    }

    let mut document = serde_json::json!(description);
    tidy(&mut document, "", &secrets);
    toml::to_string(&document)
}

type Secrets<'a> = [(&'a String, &'a String)];

pub(crate) fn looks_secret(name: &str, value: &str) -> bool {
    SECRET_WORDS.iter().any(|word| name.to_uppercase().contains(word)) || (value.contains("://") && value.contains('@'))
}

fn is_plain_name(name: &str) -> bool {
    name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

/// A variable is only named if it was set by hand, or if it looks like a secret that the project does not store.
fn copy_variables(target: Target<'_>, live: &LiveApp, app: &mut AppSpec, secrets: &Secrets<'_>) {
    let described = std::mem::take(&mut app.env);
    app.secrets.clear();
    for (name, value) in &live.state.release.env {
        let written = described.get(name).filter(|written| target.resolve(written) == *value);
        let looks_secret = looks_secret(name, value);
        let is_reference = |written: &str| {
            written.contains(DATABASE_MARK) || secrets.iter().any(|(_, secret)| written.contains(*secret))
        };
        match written {
            Some(written) if !looks_secret || value.is_empty() || is_reference(written) => {
                _ = app.env.insert(name.clone(), written.clone())
            }
            None if live.provided.contains(name) => {}
            _ => _ = app.secrets.insert(name.clone()),
        }
    }
}

fn copy_processes(target: Target<'_>, live: &LiveApp, app: &mut AppSpec) {
    let release = &live.state.release;
    let source = release.meta.get(release_meta::SOURCE);
    if app.has_source() && source != target.goal.sources.get(target.service) {
        app.build = None;
        source.and_then(|source| source.strip_prefix("image ")).unwrap_or_default().clone_into(&mut app.image);
    }

    for (kind, process) in release.processes.iter().filter(|(kind, _)| !TYPES_WITHOUT_JOBS.contains(&kind.as_str())) {
        let spec = app.processes.entry(kind.clone()).or_default();
        let count = live.state.counts.get(kind).copied().unwrap_or_default();
        spec.autoscale = live.state.scaling.autoscale.get(kind).copied();
        spec.count =
            count.try_into().ok().filter(|_| spec.autoscale.is_none() && !app.run_once && kind != RELEASE_TYPE);
        spec.limits = changed_limits(process);

        spec.volumes.retain(|_, volume| !volume.name.is_empty());
        for mount in
            live.state.mounts.iter().filter(|mount| mount.job_type == *kind && !mount.path.starts_with(NAMED_VOLUMES))
        {
            let size = if mount.size_bytes > 0 { format!("{}MB", mount.size_bytes >> 20) } else { String::new() };
            spec.volumes.insert(mount.path.clone(), Volume { size, ..Volume::default() });
        }
    }
}

/// Leaves out the routes to other services than the main process type's, which a file cannot describe.
fn copy_routes(target: Target<'_>, live: &LiveApp, app: &mut AppSpec) {
    app.public = false;
    app.domains.clear();
    app.tcp_ports.clear();
    app.udp_ports.clear();
    for (address, service) in &live.state.routes {
        let port = live.state.port_of(service);
        let is_web = *service == format!("{}-web", live.service_prefix) && port != Some(NO_PORT);
        let udp_port = port.filter(|port| *service == udp_service(&live.service_prefix, *port));
        let port = port.filter(|port| *service == port_service(&live.service_prefix, *port));
        match address {
            Address::Tcp { .. } => app.tcp_ports.extend(port),
            Address::Udp { .. } => app.udp_ports.extend(udp_port),
            Address::Http { domain, path } if is_web && path.is_empty() && *domain == target.default_domain(live) => {
                app.public = true
            }
            Address::Http { domain, path } if is_web || port.is_some() => {
                app.domains.push(Domain { host: domain.clone(), path: path.clone(), port })
            }
            Address::Http { .. } => {}
        }
    }
}

/// A file of the repository is named. Any other file is written as text if possible, so that its secrets can be found.
fn make_readable(file: &mut FileSpec) {
    let bytes = Entry { base64: file.base64.clone(), ..Entry::default() }.content().unwrap_or_default();
    if !file.source.is_empty() {
        file.base64.clear();
    } else if let Ok(text) = String::from_utf8(bytes) {
        file.content = text;
        file.base64.clear();
    }
}

/// Removes the keys with default values, and replaces secrets by references.
fn tidy(value: &mut Value, key: &str, secrets: &Secrets<'_>) {
    match value {
        Value::String(text) if ["name", "app", "base64"].contains(&key) => *text = text.replace('$', "$$"),
        Value::String(text) => *text = with_references(text, secrets),
        Value::Array(items) => items.iter_mut().for_each(|item| tidy(item, "", secrets)),
        Value::Object(fields) => {
            // People choose the keys of these tables, and an empty value there has a meaning.
            let has_names = ["env", "args", "secrets", "apps", "processes", "volumes", "files"].contains(&key);
            fields.retain(|key, field| {
                tidy(field, if has_names { "" } else { key }, secrets);
                let is_empty = ["\"\"", "false", "[]", "{}"].contains(&field.to_string().as_str());
                !field.is_null()
                    && (has_names || !is_empty || ["command", "entrypoint", "build", "health"].contains(&key.as_str()))
            });
        }
        _ => {}
    }
}

fn with_references(text: &str, secrets: &Secrets<'_>) -> String {
    let mut written = String::new();
    for (position, part) in text.split(DATABASE_MARK).enumerate() {
        let found = secrets.iter().find(|(_, value)| part.contains(*value));
        written += &match found {
            _ if position % 2 == 1 => format!("${{{part}}}"),
            Some((name, value)) => {
                let pieces: Vec<_> = part.split(*value).map(|piece| with_references(piece, secrets)).collect();
                pieces.join(&format!("${{{name}}}"))
            }
            None => part.replace('$', "$$"),
        };
    }
    written
}
