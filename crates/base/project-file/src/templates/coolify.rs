//! Coolify's templates ask for secrets and addresses by the names of variables, such as `SERVICE_PASSWORD_DB`.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::{Addresses, LETTERS_AND_DIGITS, LOWER_CASE};
use crate::description::{Domain, slug};
use crate::interpolation::{Interpolation, closing_brace, is_name_letter};
use crate::reader::{HEX, Position, Reader, Result, spell};
use crate::yaml::{Node, Value};

/// Returns the value of a comment such as `# port: 80` at the top of a template.
pub(crate) fn header<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let comments = text.lines().filter(|line| !line.trim().is_empty()).map_while(|line| line.strip_prefix('#'));
    comments.filter_map(|line| line.split_once(':')).find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
}

/// An ordinary file may set a variable such as `SERVICE_URL_API`, but it would not use one that nothing sets.
pub(crate) fn is_template(reader: &Reader<'_>, text: &str) -> bool {
    let mut declared = text.lines().filter_map(|line| line.trim().strip_prefix("- "));
    let is_magic = |name: &str| parse_address(name).is_some() || name.starts_with("SERVICE_PASSWORD_");
    let is_unset =
        |name: &str| name.chars().all(is_name_letter) && is_magic(name) && !reader.defaults.contains_key(name);
    let mut used = text.split('$').skip(1).filter_map(|rest| rest.trim_start_matches('{').split(['}', '\n']).next());
    header(text, "slogan").or(header(text, "category")).is_some() || declared.any(is_unset) || used.any(is_unset)
}

/// Sets the variables that Coolify would set.
pub(crate) fn prepare(reader: &mut Reader<'_>, document: &mut Node, text: &str) -> Result<Addresses> {
    let at = document.at.clone();
    let names: BTreeSet<_> =
        text.split(|letter| !is_name_letter(letter)).filter(|word| word.starts_with("SERVICE_")).collect();
    let default_port = header(text, "port").and_then(|port| port.parse().ok());
    let (addresses, hosts) = find_addresses(reader, document, default_port);

    for name in names {
        if let Some((key, _)) = parse_address(name) {
            let host = hosts.get(&key).cloned().unwrap_or_else(|| reader.default_domain(&key));
            let value = address_value(reader, name, &host);
            reader.defaults.entry(name.to_owned()).or_insert(value);
        } else if name.starts_with("SERVICE_SUPABASE") && reader.variable(name).is_none() {
            let at = Position::of_offset(&at.file, text, text.find(name).unwrap_or_default());
            reader
                .out
                .refusals
                .push(at.says(format!("Flynn does not sign Supabase's keys: give one with `--set {name}=VALUE`")));
        } else {
            generate(reader, name);
        }
    }
    share_defaults(reader, document);
    Ok(addresses)
}

/// Splits `SERVICE_URL_MY_APP_3000` into `my-app` and the port.
fn parse_address(name: &str) -> Option<(String, Option<u16>)> {
    let rest = name.strip_prefix("SERVICE_URL_").or(name.strip_prefix("SERVICE_FQDN_"))?;
    let with_port = rest.rsplit_once('_').and_then(|(key, port)| Some((slug(key), Some(port.parse().ok()?))));
    with_port.or_else(|| Some((slug(rest), None)))
}

fn address_value(reader: &Reader<'_>, name: &str, host: &str) -> String {
    let scheme = if reader.input.has_tls { "https" } else { "http" };
    if name.starts_with("SERVICE_URL_") { format!("{scheme}://{host}") } else { host.to_owned() }
}

/// A service gets an address by listing such a variable, either without a value or with a path. Also returns each key's host.
fn find_addresses(
    reader: &Reader<'_>,
    document: &mut Node,
    default_port: Option<u16>,
) -> (Addresses, BTreeMap<String, String>) {
    let mut addresses = Addresses::new();
    let mut hosts = BTreeMap::<String, String>::new();
    let Some(Node { value: Value::Map(services), .. }) = document.get_mut("services") else {
        return (addresses, hosts);
    };
    let mut services: Vec<_> = services.iter_mut().collect();
    services.sort_by_key(|(_, node)| node.at.line);

    for (service, node) in services {
        let Some(Node { value: Value::Map(variables), .. }) = node.get_mut("environment") else { continue };
        // Backwards, so that the name with a port comes before the same name without one.
        for (name, variable) in variables.iter_mut().rev() {
            let path = variable.text().unwrap_or_default().trim_end_matches('/').to_owned();
            let Some((key, port)) = parse_address(name).filter(|_| path.is_empty() || path.starts_with('/')) else {
                continue;
            };

            let mut host = reader.default_domain(service);
            if hosts.values().any(|taken| *taken == host) {
                host = reader.default_domain(&format!("{service}-{key}"));
            }
            let chosen = reader.variable(&format!("SERVICE_FQDN_{}", key.to_uppercase().replace('-', "_")));
            let host = hosts.entry(key).or_insert(chosen.cloned().unwrap_or(host)).clone();

            variable.value = Value::Text(address_value(reader, name, &host) + &path);
            if addresses.iter().all(|(_, other)| (&other.host, &other.path) != (&host, &path)) {
                addresses.push((service.clone(), Domain { host, path, port: port.or(default_port) }));
            }
        }
    }
    (addresses, hosts)
}

fn generate(reader: &mut Reader<'_>, name: &str) {
    let parts: Vec<_> = name.split('_').collect();
    let [_, kind, third, ..] = parts[..] else { return };
    let length = third.parse().ok().filter(|length| [32, 64, 128].contains(length)).unwrap_or(32);
    match kind {
        "USER" | "LOWERCASEUSER" => reader.secret(name, 16, |bytes| spell(bytes, LOWER_CASE)),
        // Despite its name, the second kind is not encoded.
        "PASSWORD" | "BASE64" => reader.secret(name, length, |bytes| spell(bytes, LETTERS_AND_DIGITS)),
        "PASSWORDWITHSYMBOLS" => reader.secret(name, length - 2, |bytes| spell(bytes, LETTERS_AND_DIGITS) + "-7"),
        "REALBASE64" => reader.secret(name, length, |bytes| BASE64_STANDARD.encode(bytes)),
        "HEX" => reader.secret(name, length, |bytes| spell(bytes, HEX)),
        _ => return,
    };
}

/// In Coolify, the default in `${NAME:-default}` also holds wherever else the template uses that variable.
fn share_defaults(reader: &mut Reader<'_>, document: &Node) {
    let services = document.get("services").and_then(|services| services.entries().ok()).unwrap_or_default();
    let environments = services.into_iter().filter_map(|(_, service)| service.get("environment")?.entries().ok());
    let mut variables: Vec<_> = environments.flatten().map(|(_, node)| node).collect();
    variables.sort_by_key(|node| node.at.line);

    for node in variables {
        let Some(inner) = node.text().ok().and_then(|text| text.strip_prefix("${")) else { continue };
        let expression = &inner[..closing_brace(inner).unwrap_or_default()];
        let Some((name, default)) = expression.split_once(['-', '?']) else { continue };
        let name = name.trim_end_matches(':');

        if !default.is_empty()
            && reader.variable(name).is_none()
            && let Ok(value) =
                (Interpolation { reader, local: &BTreeMap::new(), is_strict: false, at: &node.at }).expand(default)
        {
            reader.defaults.insert(name.to_owned(), value);
        }
    }
}
