//! Dokploy's templates have a `template.toml` beside the Compose file, with variables, domains and files.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flynn_project_types::{Entry, join_path};
use serde::Deserialize;
use toml::Value;

use super::{Addresses, LETTERS_AND_DIGITS, LOWER_CASE};
use crate::description::Domain;
use crate::native::parse_toml;
use crate::reader::{HEX, Position, Reader, Result, spell};

/// The folder of the tree that stands for `../files`.
pub(crate) const FILES: &str = ".template-files";
const MAX_DEPTH: usize = 16;
const MAX_SECRET_LEN: usize = 1024;

#[derive(Default, Deserialize)]
#[serde(default)]
struct TemplateFile {
    variables: BTreeMap<String, Value>,
    config: BTreeMap<String, Value>,
}

impl TemplateFile {
    fn list(&self, key: &str) -> &[Value] {
        self.config.get(key).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    fn env_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for entry in self.list("env").iter().chain(self.config.get("env")) {
            match entry {
                Value::String(line) => lines.push(line.clone()),
                Value::Table(table) => {
                    lines.extend(table.iter().map(|(name, value)| format!("{name}={}", text_of(Some(value)))))
                }
                _ => {}
            }
        }
        lines
    }

    /// Returns the template's secrets that a person has set under another name, as in the line `DB_PASSWORD=${password_of_db}`.
    /// Addresses and files with the same secret must get that value too.
    fn chosen_secrets(&self, chosen: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let mut secrets = BTreeMap::new();
        for line in self.env_lines() {
            let Some((name, variable)) = line.strip_suffix('}').and_then(|line| line.split_once("=${")) else {
                continue;
            };
            let definition = text_of(self.variables.get(variable));
            let is_secret =
                ["${password", "${base64", "${hash", "${jwt"].iter().any(|start| definition.starts_with(start));
            if let Some(value) = chosen.get(name).filter(|_| is_secret) {
                secrets.insert(variable.to_owned(), value.clone());
            }
        }
        secrets
    }
}

fn text_of(value: Option<&Value>) -> String {
    match value {
        Some(Value::String(text)) => text.clone(),
        other => other.map(Value::to_string).unwrap_or_default(),
    }
}

fn path_of(domain: &Value) -> String {
    text_of(domain.get("path")).trim_end_matches('/').to_owned()
}

/// Adds the template's `.env` and its other files to the reader's tree.
pub(crate) fn prepare(reader: &mut Reader<'_>, path: &str) -> Result<Addresses> {
    let text = reader.text(path, &Position::start_of(path))?;
    let file: TemplateFile = parse_toml(path, &text)?;
    let values = file.chosen_secrets(reader.input.variables);
    let mut template =
        Template { reader, file: &file, path, text: &text, values, service: String::new(), hosts: Vec::new() };

    // The domains come first, so that each generated one is named after the service at its root.
    let mut domains: Vec<_> = file.list("domains").iter().enumerate().collect();
    domains.sort_by_key(|(_, domain)| !path_of(domain).is_empty());

    let mut addresses = Addresses::new();
    for (number, domain) in domains {
        template.check_keys(domain)?;
        template.service = text_of(domain.get("serviceName"));
        let host = domain.get("host").and_then(Value::as_str).unwrap_or("${domain}");
        let host = template.expand(&format!("domain_{number}"), host, 0)?;
        let port = template.expand("port", &text_of(domain.get("port")), 0)?.parse().ok();
        addresses.push((template.service.clone(), Domain { host, path: path_of(domain), port }));
    }

    let mut env = String::new();
    for line in file.env_lines() {
        env += &template.expand(&format!("env_{}", line.split('=').next().unwrap_or_default()), &line, 0)?;
        env.push('\n');
    }
    let env_path = template.reader.path(".env", &Position::start_of(path))?;
    template.reader.tree.entries.insert(env_path, Entry::file(env));

    for mount in file.list("mounts").iter().filter(|mount| mount.get("content").is_some()) {
        let name = text_of(mount.get("filePath"));
        let Some(path) = join_path(FILES, name.trim_start_matches('/')).filter(|path| path != FILES) else { continue };
        let content = template.expand(&format!("file_{name}"), &text_of(mount.get("content")), 0)?;
        template
            .reader
            .tree
            .entries
            .insert(path, Entry { is_executable: content.starts_with("#!"), ..Entry::file(content) });
    }
    Ok(addresses)
}

struct Template<'a, 'b> {
    reader: &'a mut Reader<'b>,
    file: &'a TemplateFile,
    path: &'a str,
    text: &'a str,
    /// The variables that are expanded already.
    values: BTreeMap<String, String>,
    /// The service whose domain is being expanded.
    service: String,
    hosts: Vec<String>,
}

impl Template<'_, '_> {
    fn locate(&self, part: &str) -> Position {
        Position::of_offset(self.path, self.text, self.text.find(part).unwrap_or_default())
    }

    fn check_keys(&mut self, domain: &Value) -> Result<()> {
        for (key, value) in domain.as_table().into_iter().flatten() {
            let changes_path = match key.as_str() {
                "serviceName" | "host" | "port" | "path" => continue,
                "stripPath" => value.as_bool() == Some(true) && !path_of(domain).is_empty(),
                "internalPath" => !matches!(value.as_str(), Some("" | "/")),
                _ => false,
            };

            // The search for a key's line counts, so that thousands of unknown keys end at the limit of the file's size.
            let at = self.locate(key);
            self.reader.spend(self.text.len(), &at)?;
            if changes_path {
                return Err(at.says(format!("{key} is refused: the routers pass a request's path on unchanged")));
            }
            self.reader.note(&at, format!("the key {key} of a domain has no effect"));
        }
        Ok(())
    }

    /// Replaces the variables and generators in the value of `owner`. Other expressions stay, for Compose or for a shell.
    fn expand(&mut self, owner: &str, text: &str, depth: usize) -> Result<String> {
        if depth > MAX_DEPTH {
            return Err(self.locate(text).says(format!("the variable {owner} refers to itself")));
        }

        let mut parts = text.split("${");
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        for (number, part) in parts.enumerate() {
            let (expression, rest) = part.split_once('}').unwrap_or_default();
            // A secret is stored under the name of its variable, unless it is only a part of that variable.
            let is_whole = text.len() == expression.len() + "${}".len();
            let name = if is_whole { owner.to_owned() } else { format!("{owner}_{number}") };

            let value = if expression != owner && self.file.variables.contains_key(expression) {
                Some(self.variable(expression, depth)?)
            } else {
                self.generate(&name, expression)?
            };
            let value = value.map_or_else(|| format!("${{{part}"), |value| value + rest);
            self.reader.spend(value.len(), &Position::start_of(self.path))?;
            expanded += &value;
        }
        Ok(expanded)
    }

    fn variable(&mut self, name: &str, depth: usize) -> Result<String> {
        if let Some(value) = self.values.get(name).or(self.reader.input.variables.get(name)) {
            return Ok(value.clone());
        }
        let value = self.expand(name, &text_of(self.file.variables.get(name)), depth + 1)?;
        self.values.insert(name.to_owned(), value.clone());
        Ok(value)
    }

    fn generate(&mut self, name: &str, expression: &str) -> Result<Option<String>> {
        let (kind, argument) = expression.split_once(':').unwrap_or((expression, ""));
        let length = argument.parse().ok().map(|length: usize| length.min(MAX_SECRET_LEN));
        let reader = &mut *self.reader;
        Ok(Some(match kind {
            "domain" => {
                let mut host = reader.default_domain(&self.service);
                if self.service.is_empty() || self.hosts.contains(&host) {
                    host = reader.default_domain(&format!("{}-{name}", self.service));
                }
                self.hosts.push(host.clone());
                host
            }
            "password" => {
                reader.secret(name, length.unwrap_or(16), |bytes| spell(bytes, LETTERS_AND_DIGITS).to_lowercase())
            }
            "base64" => reader.secret(name, length.unwrap_or(32), |bytes| BASE64_STANDARD.encode(bytes)),
            "hash" => reader.secret(name, length.unwrap_or(8), |bytes| spell(bytes, HEX)),
            "username" => reader.secret(name, 12, |bytes| spell(bytes, LOWER_CASE)),
            "email" => reader.secret(name, 12, |bytes| spell(bytes, LOWER_CASE) + "@example.com"),
            "randomPort" => reader.secret(name, 4, |bytes| format!("2{}", spell(bytes, "0123456789"))),
            "uuid" => reader.secret(name, 30, |bytes| {
                let hex = spell(bytes, HEX);
                format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[12..15], &hex[15..18], &hex[18..])
            }),
            "jwt" if length.is_some() || argument.is_empty() => {
                reader.secret(name, 2 * length.unwrap_or(32), |bytes| spell(bytes, HEX))
            }
            "jwt" | "timestamp" | "timestamps" | "timestampms" => {
                let reason = format!("Flynn does not generate this {kind}: give it with `--set {name}=VALUE`");
                return reader.variable(name).cloned().map(Some).ok_or_else(|| self.locate(expression).says(reason));
            }
            "APP_NAME" => reader.input.project.to_owned(),
            _ => return Ok(None),
        }))
    }
}
