//! Replaces a service with a stock database image by a managed database, if the file asks for that.

use std::collections::BTreeSet;

use crate::description::{AppSpec, DATABASE_MARK, Database, Engine};
use crate::reader::{Reader, Result};
use crate::yaml::Node;

/// Parts of the names of variables that are about a database of any engine with tables.
const SQL_WORDS: [&str; 6] = ["DB", "DATABASE", "DATASOURCE", "SQL", "POSTGRES", "PG"];
const REDIS_WORDS: [&str; 3] = ["REDIS", "VALKEY", "CACHE"];

/// Returns an image's name without its tag, and without the default registry.
pub(super) fn image_name(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or_default();
    let name = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name);
    name.trim_start_matches("docker.io/").trim_start_matches("library/")
}

fn engine_of(image: &str) -> Option<Engine> {
    // The first part of a name is a registry, such as a mirror, if it has a dot or a port.
    let name = image_name(image).trim_start_matches("http://").trim_start_matches("https://");
    let name = name.split_once('/').filter(|(first, _)| first.contains(['.', ':'])).map_or(name, |(_, rest)| rest);
    match name.trim_start_matches("library/") {
        "postgres" => Some(Engine::Postgres),
        "mysql" | "mariadb" => Some(Engine::Mysql),
        "redis" | "valkey/valkey" => Some(Engine::Redis),
        _ => None,
    }
}

pub(super) fn offer_or_replace(reader: &mut Reader<'_>, name: &str, node: &Node) -> Result<()> {
    let choice = node.get("x-flynn").and_then(|own| own.get("managed"));
    let engine = engine_of(&reader.out.description.apps[name].image);
    match (engine, choice.map(Node::flag).transpose()?) {
        (Some(engine), Some(true)) => replace(reader, name, engine, node),
        (None, Some(true)) => {
            return Err(node
                .at
                .says("only the stock images of PostgreSQL, MySQL, MariaDB, Redis and Valkey can be managed"));
        }
        (Some(engine), None) => {
            let offer = format!("`x-flynn: {{managed: true}}` replaces it by a managed {} database", engine.provider());
            reader.note(&node.at, format!("{name} runs as written, on one host: {offer}"));
        }
        _ => {}
    }
    Ok(())
}

fn replace(reader: &mut Reader<'_>, name: &str, engine: Engine, node: &Node) {
    let Some(service) = reader.out.description.apps.remove(name) else { return };
    reader.out.description.databases.insert(name.to_owned(), Database { engine });
    reader.out.questions.retain(|question| !question.id.starts_with(&format!("{name}:")));
    reader.note(&node.at, format!("{name} is a managed database, which starts empty: its other keys have no effect"));

    let replaced = Replaced { name, engine, service };
    for (user, app) in &mut reader.out.description.apps {
        app.restart_with.remove(name);
        let depends = app.depends_on.remove(name);
        let changed = replaced.redirect(app);
        if depends || !changed.is_empty() {
            app.databases.insert(name.to_owned());
            let text = if changed.is_empty() {
                format!(
                    "no variable of {user} names {name}, and that name no longer resolves: use the database's own variables"
                )
            } else {
                let list = Vec::from_iter(changed).join(", ");
                format!("{user} gets the variables of {name}, and these of its own are redirected there: {list}")
            };
            reader.out.notes.push(node.at.says(text));
        }
    }
}

struct Replaced<'a> {
    name: &'a str,
    engine: Engine,
    service: AppSpec,
}

impl Replaced<'_> {
    fn reference(&self, field: &str) -> String {
        format!("{DATABASE_MARK}{}.{field}{DATABASE_MARK}", self.name)
    }

    fn is_host(&self, address: &str) -> bool {
        let host = address.split(':').next().unwrap_or_default();
        host == self.name || self.service.aliases.contains(host)
    }

    /// Returns the names of the variables that it has changed.
    fn redirect(&self, app: &mut AppSpec) -> BTreeSet<String> {
        let mut changed = BTreeSet::new();
        for (name, value) in &mut app.env {
            if let Some(address) = self.address(&name.to_uppercase(), value) {
                *value = address;
                changed.insert(name.clone());
            }
        }
        if changed.is_empty() {
            return changed;
        }

        for (name, value) in &mut app.env {
            if let Some(field) = self.credential(&name.to_uppercase(), value) {
                *value = self.reference(field);
                changed.insert(name.clone());
            }
        }
        changed
    }

    /// Rewrites a URL or a host name that leads to the service. A URL keeps its scheme, which often names a driver.
    fn address(&self, name: &str, value: &str) -> Option<String> {
        let Some((scheme, rest)) = value.split_once("://") else {
            // In `DB_TYPE=postgres`, the same word is no host.
            let is_address = ["HOST", "SERVER", "ADDR"].iter().any(|word| name.contains(word)) && self.is_host(value);
            return is_address.then(|| self.reference("host") + &value[value.find(':').unwrap_or(value.len())..]);
        };

        let (location, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
        let location = location.rsplit('@').next().unwrap_or_default();
        let (address, path) = location.split_at(location.find('/').unwrap_or(location.len()));
        let [host, user, password, database] =
            ["host", "user", "password", "database"].map(|field| self.reference(field));
        self.is_host(address).then(|| match self.engine {
            Engine::Redis => format!("{scheme}://default:{password}@{host}:6379{path}{query}"),
            _ if scheme.starts_with("jdbc:") => format!("{scheme}://{host}/{database}{query}"),
            Engine::Mysql => format!("{scheme}://{user}:{password}@{host}:3306/{database}{query}"),
            _ => format!("{scheme}://{user}:{password}@{host}:5432/{database}{query}"),
        })
    }

    /// Returns the field for a variable that has one of the service's own credentials.
    fn credential(&self, name: &str, value: &str) -> Option<&'static str> {
        let is_password = name.contains("PASS") || name.contains("PWD");
        if self.engine == Engine::Redis {
            return (is_password && REDIS_WORDS.iter().any(|word| name.contains(word))).then_some("password");
        }

        let is_own = ["postgres", "root"].contains(&value) || self.service.env.values().any(|own| own == value);
        if !is_own || !SQL_WORDS.iter().any(|word| name.contains(word)) {
            None
        } else if is_password {
            Some("password")
        } else if name.contains("USER") {
            Some("user")
        } else {
            ["NAME", "_DB", "DATABASE"].iter().any(|ending| name.ends_with(ending)).then_some("database")
        }
    }
}
