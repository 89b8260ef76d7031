//! `flynn pg info` and `flynn pg limit`

use flynn_controller_client::Client;
use flynn_types::controller::Resource;
use flynn_types::database::{DatabaseLimits, DatabaseUsage};
use flynn_types::resource::{ResourceType, format_value, parse_value};

use crate::context::Context;
use crate::failure::Failure;
use crate::output;

pub(super) async fn show(context: &Context, reference: Option<&str>, as_json: bool) -> Result<(), Failure> {
    let app = context.app()?;
    let (_, usage) = find(&context.controller().await?, app, reference).await?;
    if as_json { output::print_json(&usage) } else { print(app, &usage) }
}

pub(super) async fn set_limits(context: &Context, reference: Option<&str>, settings: &[&str]) -> Result<(), Failure> {
    let app = context.app()?;
    let controller = context.controller().await?;
    let (resource, usage) = find(&controller, app, reference).await?;

    let mut limits = usage.own_limits;
    for setting in settings {
        apply(&mut limits, setting)?;
    }
    print(app, &controller.set_database_limits(&resource, &limits).await?)
}

/// Finds the database that the other commands of `flynn pg` use.
async fn find(controller: &Client, app: &str, reference: Option<&str>) -> Result<(Resource, DatabaseUsage), Failure> {
    let env = match reference {
        Some(reference) => crate::commands::resource::find(controller, app, reference).await?.resource.env,
        None => crate::deploy::base(controller, app).await?.env,
    };
    let name = env.get("PGDATABASE");
    let resources = controller.resources(app).await?;
    let Some(resource) =
        resources.into_iter().find(|resource| name.is_some() && resource.env.get("PGDATABASE") == name)
    else {
        return Err(Failure::new("No postgres database found. Provision one with `flynn resource add postgres`"));
    };

    match controller.database_usage(app, &resource.id).await {
        Err(err) if err.status() == Some(404) => {
            Err(Failure::new("this cluster has no limits for databases").hint("update it"))
        }
        usage => Ok((resource, usage?)),
    }
}

fn apply(limits: &mut DatabaseLimits, setting: &str) -> Result<(), Failure> {
    let (name, value) = setting.split_once('=').unwrap_or((setting, ""));
    let as_size = parse_value(ResourceType::Memory, value).ok().map(i64::unsigned_abs);
    let (limit, number, example) = match name {
        "connections" => (&mut limits.connections, value.parse().ok(), "200"),
        "size" => (&mut limits.size_bytes, as_size, "20GB"),
        "temp_files" => (&mut limits.temp_bytes, as_size, "20GB"),
        _ => return Err(Failure::new(format!("there is no limit {name:?}: use connections, size or temp_files"))),
    };

    *limit = match (value, number) {
        ("default", _) => None,
        ("none", _) => Some(0),
        (_, Some(number @ 1..)) => Some(number),
        _ => {
            return Err(Failure::new(format!(
                "{name} cannot be {value:?}: use a value such as {example}, none or default"
            )));
        }
    };
    Ok(())
}

fn print(app: &str, usage: &DatabaseUsage) -> Result<(), Failure> {
    let limits = &usage.limits;
    let memory = format!(
        "{} for each connection, {} for the whole server",
        size(usage.query_memory_bytes),
        size(usage.server_memory_bytes)
    );
    for (label, text) in [
        ("Size:", share(usage.size_bytes, limits.size_bytes, size)),
        ("Connections:", share(usage.connections, limits.connections, |count| count.to_string())),
        ("Temporary files:", share(usage.temp_bytes, limits.temp_bytes, size)),
        ("Memory:", memory),
    ] {
        output::print_line(&format!("{label:17}{text}"))?;
    }

    for limit in &usage.reached_limits {
        output::print_line(&format!("warning: the database {}", limit.problem()))?;
        output::print_line(&format!("  to fix it: {}", limit.remedy(app)))?;
    }
    Ok(())
}

fn share(used: u64, limit: Option<u64>, format: fn(u64) -> String) -> String {
    match limit {
        None | Some(0) => format!("{} (no limit of its own)", format(used)),
        Some(limit) => format!("{} of {}", format(used), format(limit)),
    }
}

fn size(bytes: u64) -> String {
    format_value(ResourceType::Memory, bytes.cast_signed())
}
