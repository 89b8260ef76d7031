//! Replaces a service with a stock database image by a managed database, if the file asks for that.

use std::collections::BTreeSet;

use crate::description::{AppSpec, DATABASE_MARK, Database, Engine};
use crate::reader::{Reader, Result};
use crate::yaml::Node;

/// Parts of the names of variables that are about a database of any engine with tables.
const SQL_WORDS: [&str; 6] = ["DB", "DATABASE", "DATASOURCE", "SQL", "POSTGRES", "PG"];
const REDIS_WORDS: [&str; 3] = ["REDIS", "VALKEY", "CACHE"];
/// Parts of the names of variables, and of the keys of connection strings, whose value is a host or a password.
const HOST_WORDS: [&str; 3] = ["HOST", "SERVER", "ADDR"];
const PASSWORD_WORDS: [&str; 2] = ["PASS", "PWD"];
/// The variables from which the stock images take their passwords.
const PASSWORDS_OF_IMAGES: [&str; 5] =
    ["POSTGRES_PASSWORD", "MYSQL_PASSWORD", "MYSQL_ROOT_PASSWORD", "MARIADB_PASSWORD", "MARIADB_ROOT_PASSWORD"];
/// Keycloak's variable looks like the name of a database, but names the engine.
const ENGINE_VARIABLE: &str = "KC_DB";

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
        let database_names = replaced.database_names(app);
        let changed = replaced.redirect(app);
        let mut outdated = variables_with(app, &HOST_WORDS, |value| replaced.is_host(value));
        let has_former_host = !outdated.is_empty();
        if !depends && changed.is_empty() && !has_former_host {
            continue;
        }
        app.databases.insert(name.to_owned());
        outdated.extend(variables_with(app, &PASSWORD_WORDS, |value| replaced.is_password(value)));

        let mut note = |text: String| reader.out.notes.push(node.at.says(text));
        let advice = "use the database's own variables";
        if !changed.is_empty() {
            let list = Vec::from_iter(changed).join(", ");
            note(format!("{user} gets the variables of {name}, and these of its own are redirected there: {list}"));
        } else if !has_former_host {
            note(format!("no variable of {user} names {name}, and that name no longer resolves: {advice}"));
        }
        if database_names.len() > 1 {
            let list = Vec::from_iter(database_names).join(", ");
            note(format!("{user} has addresses of several databases in {name}, which now are one: {list}"));
        }
        if !outdated.is_empty() {
            let list = Vec::from_iter(outdated).join(", ");
            note(format!("{user} still has the former host or password of {name} in {list}: {advice}"));
        }
    }
}

/// Returns the variables with a matching value under a name that has one of `words`. That is the variable's own name, or a key in
/// a connection string such as `Host=db;Database=shop`.
fn variables_with(app: &AppSpec, words: &[&str], matches: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let is_match = |(key, value): (&str, &str)| contains_any(&key.to_uppercase(), words) && matches(value);

    let mut names = BTreeSet::new();
    for (name, value) in &app.env {
        // Connection strings may have spaces around `=`, and quotes around a value. The text as it stands is searched too,
        // because a space after `=` may also end a value, as in `password=c2VjcmV0cw== host=db`.
        let compact = Vec::from_iter(value.split('=').map(str::trim)).join("=");
        let parts = [value, &compact].into_iter().flat_map(|text| text.split([';', ' ', ':']));
        let settings = parts.filter_map(|setting| setting.split_once('='));
        let mut unquoted = settings.map(|(key, value)| (key, value.trim_matches(['\'', '"'])));

        if is_match((name, value)) || unquoted.any(is_match) {
            names.insert(name.clone());
        }
    }
    names
}

fn contains_any(name: &str, words: &[&str]) -> bool {
    words.iter().any(|word| name.contains(word))
}

/// The parts of a URL, without its user and password.
struct UrlParts<'a> {
    scheme: &'a str,
    address: &'a str,
    /// Begins with `/`, unless it is empty.
    path: &'a str,
    /// Begins with `?`, unless it is empty.
    query: &'a str,
}

impl<'a> UrlParts<'a> {
    fn parse(url: &'a str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let (location, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
        let location = location.rsplit('@').next().unwrap_or_default();
        let (address, path) = location.split_at(location.find('/').unwrap_or(location.len()));
        Some(Self { scheme, address, path, query })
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

    fn is_password(&self, value: &str) -> bool {
        let mut passwords = PASSWORDS_OF_IMAGES.iter().filter_map(|name| self.service.env.get(*name));
        !value.is_empty() && passwords.any(|own| own == value)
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
        let Some(UrlParts { scheme, address, path, query }) = UrlParts::parse(value) else {
            // In `DB_TYPE=postgres`, the same word is no host.
            let is_address = contains_any(name, &HOST_WORDS) && self.is_host(value);
            return is_address.then(|| self.reference("host") + &value[value.find(':').unwrap_or(value.len())..]);
        };
        if !self.is_host(address) {
            return None;
        }

        let query = self.query(query);
        let [host, user, password, database] =
            ["host", "user", "password", "database"].map(|field| self.reference(field));
        Some(match self.engine {
            Engine::Redis => format!("{scheme}://default:{password}@{host}:6379{path}{query}"),
            _ if scheme.starts_with("jdbc:") => format!("{scheme}://{host}/{database}{query}"),
            Engine::Mysql => format!("{scheme}://{user}:{password}@{host}:3306/{database}{query}"),
            _ => format!("{scheme}://{user}:{password}@{host}:5432/{database}{query}"),
        })
    }

    /// Rewrites the credentials in the query of a URL. JDBC has them there, and NocoDB does under the one-letter names.
    fn query(&self, query: &str) -> String {
        let Some(parameters) = query.strip_prefix('?') else { return String::new() };
        let rewrite = |parameter: &str| {
            let key = parameter.split('=').next().unwrap_or_default();
            let field = match (key, self.engine) {
                ("password", _) => "password",
                (_, Engine::Redis) => return parameter.to_owned(),
                ("user" | "u", _) => "user",
                ("p", _) => "password",
                ("dbname" | "d", _) => "database",
                _ => return parameter.to_owned(),
            };
            format!("{key}={}", self.reference(field))
        };
        format!("?{}", Vec::from_iter(parameters.split('&').map(rewrite)).join("&"))
    }

    /// Returns the databases of the service that the app's URLs name. A managed Redis keeps its numbered databases.
    fn database_names(&self, app: &AppSpec) -> BTreeSet<String> {
        let urls = app.env.values().filter_map(|value| UrlParts::parse(value));
        let own = urls.filter(|url| self.engine != Engine::Redis && self.is_host(url.address));
        own.map(|url| url.path.trim_matches('/').to_owned()).filter(|name| !name.is_empty()).collect()
    }

    /// Returns the field for a variable that has one of the service's own credentials.
    fn credential(&self, name: &str, value: &str) -> Option<&'static str> {
        let is_password = contains_any(name, &PASSWORD_WORDS);
        if self.engine == Engine::Redis {
            return (is_password && contains_any(name, &REDIS_WORDS)).then_some("password");
        }

        let is_own = ["postgres", "root"].contains(&value) || self.service.env.values().any(|own| own == value);
        if !is_own || !contains_any(name, &SQL_WORDS) || name == ENGINE_VARIABLE {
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
