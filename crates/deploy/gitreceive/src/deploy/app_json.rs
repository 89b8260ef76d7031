//! Heroku's `app.json`. The first push sets the app up by it, and every push applies its `cron` entries, as Dokku does.

use std::collections::BTreeMap;

use flynn_controller_client::{Client, ClientError};
use flynn_types::controller::{Processes, Release, Schedule};
use flynn_types::source::SCHEDULES_DIGEST;
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::progress_output::Output;

/// Keys that only describe the app, or that other tools keep in a file of this name.
const DESCRIPTIVE_KEYS: [&str; 10] = [
    "$schema",
    "description",
    "displayName",
    "expo",
    "keywords",
    "logo",
    "name",
    "repository",
    "success_url",
    "website",
];

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AppJson {
    /// Each is a value, or an object with `value`, `generator` and `required`.
    env: BTreeMap<String, Value>,
    /// Each is a plan, or an object with `plan` and `as`.
    addons: Vec<Value>,
    formation: BTreeMap<String, Formation>,
    scripts: BTreeMap<String, Value>,
    cron: Vec<CronEntry>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

#[derive(Debug, Deserialize)]
struct Formation {
    quantity: Option<u16>,
    size: Option<String>,
}

#[derive(Debug, Deserialize)]
struct CronEntry {
    schedule: String,
    command: String,
    #[serde(default)]
    time_zone: String,
    #[serde(default)]
    concurrency_policy: String,
}

fn warn(out: &Output, text: &str) {
    out.print_line(&format!(" !     app.json: {}", text.replace(char::is_control, " ")));
}

impl AppJson {
    /// Returns `None`, after a warning, for a file that cannot be read. A missing file is an empty one.
    pub(crate) fn parse(text: Option<Result<String, String>>, out: &Output) -> Option<Self> {
        let Some(text) = text else { return Some(Self::default()) };
        let parsed = text.and_then(|text| serde_json::from_str(&text).map_err(|err| err.to_string()));
        parsed
            .inspect_err(|reason| warn(out, &format!("nothing of it is used, because it cannot be read: {reason}")))
            .ok()
    }

    /// A pull request does not decide which databases, jobs and schedules its preview gets.
    pub(crate) fn for_preview(self) -> Self {
        Self { env: self.env, scripts: self.scripts, ..Self::default() }
    }

    /// Attaches the add-ons that the app lacks. Returns the variables that `existing` lacks, for the build and the release.
    pub(crate) async fn set_up(
        &self,
        controller: &Client,
        app: &str,
        existing: &BTreeMap<String, String>,
        out: &Output,
    ) -> Result<BTreeMap<String, String>, ClientError> {
        let scripts = self.scripts.keys().filter(|name| *name != "postdeploy").map(|name| format!("scripts.{name}"));
        let others = self.others.keys().filter(|key| !DESCRIPTIVE_KEYS.contains(&key.as_str())).cloned();
        for key in others.chain(scripts) {
            let remedy = if key == "buildpacks" { ": list them in a file .buildpacks" } else { "" };
            warn(out, &format!("{key} has no effect{remedy}"));
        }

        let mut env = BTreeMap::new();
        for addon in &self.addons {
            env.extend(attach(controller, app, addon, out).await?);
        }
        env.retain(|name, _| !existing.contains_key(name));
        for (name, setting) in &self.env {
            if !existing.contains_key(name) && !env.contains_key(name) {
                env.extend(value_of(name, setting, out).map(|value| (name.clone(), value)));
            }
        }
        Ok(env)
    }

    /// Returns the counts of the process types that the release has.
    pub(crate) fn counts(&self, release: &Release, out: &Output) -> Processes {
        let mut counts = Processes::new();
        for (kind, formation) in &self.formation {
            if !release.processes.contains_key(kind) || kind == flynn_next_release::RELEASE_PHASE {
                warn(out, &format!("the formation names {kind}, which is not a process type that keeps running"));
                continue;
            }
            if let Some(size) = &formation.size {
                warn(
                    out,
                    &format!("the size {size} has no effect: `flynn limit set {kind} memory=2GB` changes a limit"),
                );
            }
            counts.insert(kind.clone(), formation.quantity.unwrap_or(1).into());
        }
        counts
    }

    pub(crate) fn postdeploy(&self) -> Option<&str> {
        let script = self.scripts.get("postdeploy")?;
        script.as_str().or(script["command"].as_str())
    }

    /// Records a digest of the schedules, by which a rollback notices that its release had other ones.
    pub(crate) fn record_cron(&self, release: &mut Release) {
        if self.cron.is_empty() {
            release.meta.remove(SCHEDULES_DIGEST);
        } else {
            release.meta.insert(SCHEDULES_DIGEST.to_owned(), hex::encode(Sha256::digest(format!("{:?}", self.cron))));
        }
    }

    /// Whether a schedule runs this process type.
    pub(crate) fn is_scheduled(&self, kind: &str) -> bool {
        self.cron.iter().any(|entry| entry.command.split_whitespace().next() == Some(kind))
    }

    /// Makes the schedules that come from this file equal to its entries. Unchanged ones keep their history.
    pub(crate) async fn apply_cron(
        &self,
        controller: &Client,
        app: &str,
        release: &Release,
        out: &Output,
    ) -> Result<(), ClientError> {
        let mut missing: Vec<_> = self.cron.iter().map(|entry| entry.schedule(release)).collect();
        for existing in controller.schedules(app).await?.into_iter().filter(|schedule| schedule.from_app_json) {
            let number = existing.number;
            let existing = Schedule { number: 0, next_at: None, ..existing };
            if let Some(position) = missing.iter().position(|wanted| *wanted == existing) {
                missing.remove(position);
            } else {
                controller.delete_schedule(app, &number.to_string()).await?;
                out.print_line(&format!("-----> app.json: removed schedule {number}"));
            }
        }

        for schedule in missing {
            match controller.create_schedule(app, &schedule).await {
                Ok(added) => {
                    out.print_line(&format!("-----> app.json: added schedule {}, {}", added.number, added.expression))
                }
                Err(ClientError::Status { status: 400, error }) => {
                    warn(out, &format!("a cron entry will not run: {}", error.message))
                }
                Err(err) => return Err(err),
            }
        }
        Ok(())
    }
}

impl CronEntry {
    fn schedule(&self, release: &Release) -> Schedule {
        // A shell knows no process types, so a command that begins with one is passed on as `flynn cron add` does it.
        let words: Vec<_> = self.command.split_whitespace().map(str::to_owned).collect();
        let is_plain = self.command.chars().all(|c| c.is_alphanumeric() || " -_.,:/=".contains(c));
        let is_process_type = is_plain && words.first().is_some_and(|word| release.processes.contains_key(word));

        Schedule {
            expression: self.schedule.clone(),
            time_zone: self.time_zone.clone(),
            args: if is_process_type { words } else { vec!["sh".to_owned(), "-c".to_owned(), self.command.clone()] },
            allow_overlap: self.concurrency_policy == "allow",
            from_app_json: true,
            ..Schedule::default()
        }
    }
}

fn value_of(name: &str, setting: &Value, out: &Output) -> Option<String> {
    let value = match if setting.is_object() { &setting["value"] } else { setting } {
        _ if setting["generator"] == "secret" => {
            format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>())
        }
        Value::String(text) => text.clone(),
        Value::Null if setting["required"] == false => return None,
        Value::Null => {
            warn(out, &format!("{name} has no value: flynn env set {name}=VALUE"));
            return None;
        }
        other => other.to_string(),
    };
    out.print_line(&format!("-----> app.json: set {name}"));
    Some(value)
}

/// Returns the add-on's variables. An earlier push that failed may have attached it already.
async fn attach(
    controller: &Client,
    app: &str,
    addon: &Value,
    out: &Output,
) -> Result<BTreeMap<String, String>, ClientError> {
    let plan = addon.as_str().or(addon["plan"].as_str()).unwrap_or_default();
    let provider =
        flynn_types::engine::provider_of_addon(plan).or(plan.split(':').next()).unwrap_or_default().to_owned();
    let name = addon["as"].as_str().filter(|name| !["DATABASE", "REDIS", "JAWSDB"].contains(name)).unwrap_or_default();
    if !controller.providers().await?.iter().any(|known| known.name == provider) {
        warn(out, &format!("this cluster cannot provide the add-on {plan}: set its variables with `flynn env set`"));
        return Ok(BTreeMap::new());
    }

    let find = async || {
        let mut all = controller.attachments(app).await?.unwrap_or_default().into_iter();
        let found = all.find(|it| {
            if name.is_empty() {
                it.is_main && it.provider_name == provider
            } else {
                it.name.eq_ignore_ascii_case(name)
            }
        });
        Ok::<_, ClientError>(found.map(|attachment| attachment.variables()))
    };
    if let Some(variables) = find().await? {
        return Ok(variables);
    }
    let resource = controller.add_resource(app, &provider, name).await?;
    out.print_line(&format!("-----> app.json: added a {provider} resource"));
    Ok(find().await?.unwrap_or(resource.env))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_schedule_may_name_a_process_type() {
        let release: Release = serde_json::from_value(json!({ "processes": { "tidy": {} } })).unwrap();
        for (command, expected) in [
            ("tidy", &["tidy"][..]),
            ("tidy --days=7", &["tidy", "--days=7"]),
            ("tidy $FILE", &["sh", "-c", "tidy $FILE"]),
            ("rake tidy", &["sh", "-c", "rake tidy"]),
        ] {
            let entry: CronEntry = serde_json::from_value(json!({ "schedule": "@daily", "command": command })).unwrap();
            assert_eq!(entry.schedule(&release).args, expected);
        }
    }
}
