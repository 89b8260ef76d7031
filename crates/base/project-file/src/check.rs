//! The rules for a description, whichever kind of file it comes from.

use std::collections::BTreeMap;
use std::net::IpAddr;

use flynn_types::controller::check_app_name;
use flynn_types::resource::Resources;

use crate::description::{AppSpec, DATABASE_MARK, Description, Process, app_name, referenced_databases};
use crate::reader::{Position, Reader};
use crate::units;

const MAX_APPS: usize = 100;
/// A label in DNS.
const MAX_NAME_LEN: usize = 63;
/// Only secrets of this length are searched for in other texts, where a shorter one could occur by chance.
pub const MIN_SECRET_LEN: usize = 8;
const MAX_ALIASES: usize = 10;
const MAX_ADDRESSES: usize = 50;
const MAX_SCHEDULES: usize = 100;
/// A restore sends the description as one text, which may have 1 MB.
const MAX_DESCRIPTION_BYTES: usize = 960 << 10;
/// As for `flynn volume add`.
const VOLUME_SIZES: std::ops::RangeInclusive<i64> = (16 << 20)..=(15 << 40);

pub(crate) fn app_count(count: usize, at: &Position) -> crate::reader::Result<()> {
    if (1..=MAX_APPS).contains(&count) {
        return Ok(());
    }
    Err(at.says(format!("a project has from 1 to {MAX_APPS} apps or services, but this file has {count}")))
}

pub(crate) fn all(reader: &mut Reader<'_>) {
    let secrets = reader.out.description.secrets.keys().filter_map(|name| reader.variable(name));
    let secrets: Vec<_> = secrets.filter(|value| value.len() >= MIN_SECRET_LEN).cloned().collect();

    let out = &mut reader.out;
    for (name, app) in &mut out.description.apps {
        if app.app.is_empty() {
            app.app = app_name(reader.input.project, name);
        }
        app.public |= !app.domains.is_empty();
        app.depends_on.extend(app.restart_with.iter().cloned());
        for value in app.env.values() {
            app.databases.extend(referenced_databases(value).map(str::to_owned));
        }
    }

    let order = out.description.start_order();
    let mut services_by_app = BTreeMap::new();
    let mut bytes = 0;
    for (name, app) in &out.description.apps {
        bytes += serde_json::json!(app).to_string().len();
        let problem = if let Err(problem) = check_app(&out.description, name, app) {
            problem
        } else if shows_a_secret(app, &secrets) {
            "viewers can read its commands: put the secret into a variable, and write $NAME without braces".to_owned()
        } else if let Some(other) = services_by_app.insert(&app.app, name) {
            format!("it would have the same app as {other}, {}: rename one of them", app.app)
        } else if !order.contains(&name.as_str()) {
            "it can never start, because its depends_on leads into a circle or to an unknown name".to_owned()
        } else if bytes > MAX_DESCRIPTION_BYTES {
            "the project's settings and mounted files have more than 700 KB: build large files into the image"
                .to_owned()
        } else {
            continue;
        };
        let refusal = out.about(name, &problem);
        out.refusals.push(refusal);
    }

    for name in out.description.databases.keys() {
        if out.description.apps.values().all(|app| !app.databases.contains(name)) {
            let refusal = out.about(name, "no app uses this database");
            out.refusals.push(refusal);
        }
    }
}

/// Only the commands of Compose services are stored among an app's secrets.
fn shows_a_secret(app: &AppSpec, secrets: &[String]) -> bool {
    let processes = app.processes.values().filter(|_| !app.like_docker || !app.has_source());
    let commands: Vec<_> = processes.map(|process| (&process.command, &process.entrypoint)).collect();
    let visible = serde_json::json!((commands, &app.schedules, &app.previews)).to_string();
    secrets.iter().any(|secret| visible.contains(secret))
}

/// Fails with this sentence unless the condition holds.
macro_rules! require {
    ($condition:expr, $($sentence:tt)*) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($sentence)*));
        }
    };
}

fn is_word(text: &str, punctuation: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || punctuation.contains(letter))
}

fn is_plain_path(path: &str) -> bool {
    let is_normal = path.split('/').skip(1).all(|part| !["", ".", ".."].contains(&part));
    path.starts_with('/') && is_normal && !path.contains(char::is_control)
}

fn check_app(description: &Description, name: &str, app: &AppSpec) -> Result<(), String> {
    let hostname = Some(&app.hostname).filter(|hostname| !hostname.is_empty());
    for name in app.aliases.iter().chain(app.extra_hosts.keys()).chain(hostname).map(String::as_str).chain([name]) {
        require!(is_word(name, "._-") && name.len() <= MAX_NAME_LEN, "{name:?} is not a valid host name");
    }
    require!(check_app_name(&app.app).is_ok(), "{:?} is not a valid name for an app", app.app);
    require!(app.app.len() <= MAX_NAME_LEN, "the app {} needs a name of at most {MAX_NAME_LEN} characters", app.app);
    require!(app.aliases.len() <= MAX_ALIASES, "it has more than {MAX_ALIASES} further names");
    require!(
        app.domains.len() + app.tcp_ports.len() + app.udp_ports.len() <= MAX_ADDRESSES,
        "it has more than {MAX_ADDRESSES} domains and ports"
    );
    require!(app.schedules.len() <= MAX_SCHEDULES, "it has more than {MAX_SCHEDULES} schedules");

    require!(app.image.is_empty() || is_word(&app.image, "._-/:@"), "{:?} is not the name of an image", app.image);
    require!(app.image.is_empty() || app.build.is_none(), "give either an image or a build");
    require!(
        app.stop_signal.is_empty() || units::signal(&app.stop_signal).is_some(),
        "{} is no signal",
        app.stop_signal
    );
    require!(
        !app.run_once || (app.has_source() && app.processes.len() <= 1),
        "to run once, it needs code and one process type"
    );
    require!(
        !app.run_once || (!app.public && app.tcp_ports.is_empty() && app.udp_ports.is_empty()),
        "it runs once, so it cannot have an address"
    );

    if let Some(previews) = &app.previews {
        previews.check()?;
        let count = description.apps.values().filter(|other| other.has_source() && other.previews.is_some()).count();
        require!(
            !app.has_source() || count == 1,
            "a preview has the whole project, so turn previews on for only one app"
        );
    }
    if let Some(sleep) = &app.sleep {
        sleep.check()?;
    }

    for other in &app.depends_on {
        require!(description.apps.contains_key(other), "it depends on {other}, which the file does not have");
        let needed = &description.apps[other];
        require!(
            needed.sleep.is_none() || !needed.public,
            "it depends on {other}, which sleeps, and which only requests to its public address wake"
        );
    }
    for database in &app.databases {
        require!(
            description.databases.contains_key(database),
            "it uses the database {database}, which the file does not have"
        );
    }
    for (variable, value) in &app.env {
        require!(!variable.is_empty() && !variable.contains(['=', '\0']), "{variable:?} is not the name of a variable");
        require!(!value.contains('\0'), "the variable {variable} has the character U+0000");
    }
    for address in app.extra_hosts.values() {
        require!(address.parse::<IpAddr>().is_ok(), "{address:?} is not an IP address");
    }
    for path in
        app.files.keys().chain(&app.tmpfs).chain(app.processes.values().flat_map(|process| process.volumes.keys()))
    {
        require!(is_plain_path(path), "{path:?} is not an absolute path such as /data");
    }

    let others = serde_json::json!((&app.processes, &app.schedules, &app.build)).to_string();
    require!(!others.contains(DATABASE_MARK), "only variables can refer to a database");
    app.processes.iter().try_for_each(|(kind, process)| check_process(app, kind, process))
}

fn check_process(app: &AppSpec, kind: &str, process: &Process) -> Result<(), String> {
    require!(is_word(kind, "_-"), "{kind:?} is not the name of a process type");
    for (name, value) in &process.limits {
        Resources::parse(&format!("{name}={value}")).map_err(|err| err.to_string())?;
    }

    if let Some(rule) = &process.autoscale {
        rule.check()?;
        require!(process.count.is_none(), "give {kind} either a count or autoscale");
        require!(process.volumes.is_empty(), "{kind} has a volume, so it cannot scale by itself");
        require!(!app.run_once, "it runs once, so it cannot scale by itself");
    }

    for (path, volume) in &process.volumes {
        let has_valid_size =
            volume.size.is_empty() || units::bytes(&volume.size).is_some_and(|size| VOLUME_SIZES.contains(&size));
        require!(has_valid_size, "the size of the volume at {path} must be between 16MB and 15TB");
        if volume.name.is_empty() {
            require!(!volume.read_only && !app.run_once, "the volume at {path} needs a name");
        } else {
            require!(is_word(&volume.name, "._-"), "{:?} is not the name of a volume", volume.name);
            require!(kind == app.main_type(), "only its process type {} can have named volumes", app.main_type());
        }
    }
    Ok(())
}
