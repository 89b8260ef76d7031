//! The options of a route that are off by default.

use flynn_types::resource::{ResourceType, format_value, parse_value};
use flynn_types::router::{Hsts, Route, RoutePolicy};

use crate::failure::Failure;
use crate::prompt;
use crate::table::{Cell, Table};
use crate::usage::Arguments;

/// Returns an option's value, which is empty for `none`.
fn setting<'a>(arguments: &'a Arguments, option: &str) -> Result<Option<&'a str>, Failure> {
    match arguments.value(option) {
        // A shell variable that is not set must not open a route.
        Some("") => Err(Failure::new(format!("{option} is empty: use `none` to turn it off"))),
        Some("none") => Ok(Some("")),
        value => Ok(value),
    }
}

fn switch(arguments: &Arguments, name: &str, is_on: bool) -> bool {
    (is_on || arguments.has(&format!("--{name}"))) && !arguments.has(&format!("--no-{name}"))
}

pub(super) fn apply(arguments: &Arguments, route: &mut Route) -> Result<(), Failure> {
    route.https_redirect = switch(arguments, "https-redirect", route.https_redirect);
    route.maintenance = switch(arguments, "maintenance", route.maintenance);
    if let Some(text) = setting(arguments, "--hsts")? {
        route.hsts = if text.is_empty() { None } else { Some(hsts(text)?) };
    }
    if let Some(text) = setting(arguments, "--max-body")? {
        let size = if text.is_empty() { Ok(0) } else { parse_value(ResourceType::Memory, text) };
        route.max_body_bytes =
            size.map_err(|_| Failure::new(format!("{text:?} is not a size such as 100MB")))?.unsigned_abs();
    }
    for (field, option) in
        [(&mut route.backend_protocol, "--backend-protocol"), (&mut route.proxy_protocol, "--proxy-protocol")]
    {
        if let Some(text) = setting(arguments, option)? {
            text.clone_into(field);
        }
    }
    Ok(())
}

fn hsts(text: &str) -> Result<Hsts, Failure> {
    let invalid = || {
        Failure::new(format!("--hsts cannot be {text:?}: use seconds, as in 31536000 or 31536000,subdomains,preload"))
    };
    let mut parts = text.split(',');
    let mut hsts =
        Hsts { max_age: parts.next().and_then(|age| age.parse().ok()).ok_or_else(invalid)?, ..Hsts::default() };
    for part in parts {
        match part {
            "subdomains" => hsts.include_subdomains = true,
            "preload" => hsts.preload = true,
            _ => return Err(invalid()),
        }
    }
    Ok(hsts)
}

pub(super) fn policy(arguments: &Arguments, mut policy: RoutePolicy) -> Result<RoutePolicy, Failure> {
    policy.compress = switch(arguments, "compress", policy.compress);
    if let Some(target) = setting(arguments, "--redirect-to")? {
        target.clone_into(&mut policy.redirect_to);
    }
    if let Some(list) = setting(arguments, "--allow")? {
        policy.allowed_networks = list.split_terminator(',').map(|network| network.trim().to_owned()).collect();
    }
    if let Some(text) = setting(arguments, "--basic-auth")? {
        policy.users = users(text)?;
    }
    Ok(policy)
}

fn users(text: &str) -> Result<Vec<String>, Failure> {
    if let Some((name, password)) = text.split_once(':') {
        return Ok(vec![user(name, password)?]);
    }
    text.split_terminator(',').map(|name| user(name, &prompt::secret(&format!("Password for {name}: "))?)).collect()
}

fn user(name: &str, password: &str) -> Result<String, Failure> {
    if name.is_empty() || password.is_empty() {
        return Err(Failure::new("--basic-auth needs a name and a password"));
    }
    let salt = format!("{:032x}", rand::random::<u128>());
    Ok(format!("{name}:{salt}:{}", RoutePolicy::password_hash(&salt, password)))
}

/// Prints the options that are on.
pub(super) fn print(route: &Route, policy: &RoutePolicy) -> Result<(), Failure> {
    let on = |is_on: bool| if is_on { "on".to_owned() } else { String::new() };
    let users: Vec<_> = policy.users.iter().filter_map(|user| user.split(':').next()).collect();
    let max_body =
        (route.max_body_bytes > 0).then(|| format_value(ResourceType::Memory, route.max_body_bytes.cast_signed()));
    let rows = [
        ("service", route.service.clone()),
        ("https-redirect", on(route.https_redirect)),
        ("hsts", route.hsts.map(|hsts| hsts.max_age.to_string()).unwrap_or_default()),
        ("max-body", max_body.unwrap_or_default()),
        ("backend-protocol", route.backend_protocol.clone()),
        ("proxy-protocol", route.proxy_protocol.clone()),
        ("maintenance", on(route.maintenance)),
        ("redirect-to", policy.redirect_to.clone()),
        ("basic-auth", users.join(",")),
        ("allow", policy.allowed_networks.join(",")),
        ("compress", on(policy.compress)),
        ("log", on(policy.log_requests)),
    ];

    let mut table = Table::default();
    for (name, value) in rows.into_iter().filter(|(_, value)| !value.is_empty()) {
        table.row([format!("{name}:"), value].map(Cell::from));
    }
    table.print()
}
