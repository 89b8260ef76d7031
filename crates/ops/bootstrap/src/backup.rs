//! Reads a cluster backup and prepares the bootstrap to restore it.
//!
//! A restore runs the same steps as a new cluster. They reuse the old cluster's ids, secrets and settings, and one
//! extra step loads the databases before a controller starts.

use std::collections::BTreeMap;
use std::path::Path;

use flynn_backup::{BackupError, BackupFile};
use flynn_types::engine::IMAGE_OVERRIDE;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::error::{Result, ResultExt as _, failure};
use crate::records::{AppState, Certificate, GeneratedSecret, pin};
use crate::state::State;
use crate::step::Step;

/// The step that loads the databases.
pub(crate) const RESTORE_STEP: &str = "restore-postgres";
/// The step that restores the databases in instances, the volumes and the network rules, and then starts the apps.
const DATA_STEP: &str = "restore-data";
/// The step that starts PostgreSQL. The databases are loaded right after it.
const POSTGRES_STEP: &str = "postgres";
/// The step that makes the cluster's certificate.
const CERTIFICATE_STEP: &str = "controller-cert";

/// Each step that generates a secret, with the app and environment variable that hold the secret.
const SECRETS: [(&str, &str, &str); 7] = [
    ("pg-password", "postgres", "PGPASSWORD"),
    ("controller-key", "controller", "AUTH_KEY"),
    ("blobstore-key", "controller", "BLOBSTORE_KEY"),
    ("bootstrap-id", "controller", "TELEMETRY_BOOTSTRAP_ID"),
    ("name-seed", "controller", "NAME_SEED"),
    ("router-sticky-key", "router", "COOKIE_KEY"),
    ("status-key", "status", "AUTH_KEY"),
];

/// The progress of an unfinished restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Progress {
    Begun,
    /// The database may have a part of the dump.
    Loading,
}

/// The output of the restore step.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RestoreOutput {
    pub(crate) apps: OldApps,
}

/// A system app of the old cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OldApp {
    pub(crate) id: String,
    pub(crate) env: BTreeMap<String, String>,
}

pub(crate) type OldApps = BTreeMap<String, OldApp>;

impl OldApp {
    /// Moves a new release into the old app, keeping the old settings and databases.
    pub(crate) fn apply_to(self, app_state: &mut AppState) {
        app_state.resources.retain(|it| !self.env.contains_key(&format!("FLYNN_{}", it.provider.name.to_uppercase())));
        app_state.app.id.clone_from(&self.id);
        app_state.release.app_id = self.id;
        // A router of an earlier release has trusted every private address. As after an update, its clients keep working, and
        // the status asks for a list.
        app_state.release.env.retain(|name, value| name != "PRIVATE_CLIENTS" || value != "none");
        // The platform's server of an earlier release may have the databases of apps.
        app_state.release.env.remove("SMALL_SERVER");
        // These describe the new cluster's hosts and images.
        let is_new = |name: &str| ["SINGLETON", "TELEMETRY_CLUSTER_ID"].contains(&name) || name.contains("_IMAGE_");
        let has_address = app_state.release.env.contains_key("DASHBOARD_ADDRESS");
        let is_new = |name: &str| is_new(name) || (has_address && name == "DASHBOARD_ADDRESS");
        // Components of earlier releases held the cluster's key.
        let is_obsolete = |name: &str| name == "CONTROLLER_KEY";
        app_state.release.env.extend(self.env.into_iter().filter(|(name, _)| !is_new(name) && !is_obsolete(name)));
    }
}

/// Opens a backup. Fails unless it has all that a new cluster needs.
pub(crate) fn open(path: &Path, identity: Option<&Path>) -> Result<BackupFile> {
    let checked = BackupFile::open(path, identity).and_then(|backup| {
        check_required_parts(&backup)?;
        Ok(backup)
    });
    match checked {
        Err(err @ BackupError::Missing(_)) => Err(failure(format!("{err}: {} lacks it", path.display()))),
        checked => checked.with_context(|| format!("read the backup {}", path.display())),
    }
}

fn check_required_parts(backup: &BackupFile) -> Result<(), BackupError> {
    let apps = old_apps(backup);
    apps.get(POSTGRES_STEP).ok_or(BackupError::Missing("app postgres"))?;
    apps.get("controller").ok_or(BackupError::Missing("app controller"))?;
    backup.platform_dump().map(drop)
}

/// Returns the apps in `flynn.json`. All others are only in the database dump.
pub(crate) fn old_apps(backup: &BackupFile) -> OldApps {
    let mut apps = OldApps::new();
    for (name, formation) in &backup.apps {
        let Some(app) = &formation.app else { continue };
        let Some(release) = &formation.release else { continue };
        apps.insert(name.clone(), OldApp { id: app.id.clone(), env: release.env.clone() });
    }
    apps
}

/// Returns an environment variable of the old controller.
pub(crate) fn controller_env(backup: &BackupFile, variable: &str) -> Option<String> {
    backup.env_of("controller")?.get(variable).cloned()
}

/// Saves the old secrets to the state and inserts the steps that load the data.
pub(crate) fn prepare_restore(backup: &BackupFile, state: &mut State, steps: &mut Vec<Step>) -> Result<()> {
    if !state.is_new() && state.planned::<Progress>(RESTORE_STEP)?.is_none() {
        return Err(failure("these hosts are a cluster already: a backup is restored on new hosts"));
    }
    state.plan_once(RESTORE_STEP, || Progress::Begun)?;
    let apps = old_apps(backup);
    restore_secrets(state, &apps)?;

    let Some(postgres) = steps.iter().position(|step| step.id == POSTGRES_STEP) else {
        return Err(failure(format!("the manifest has no step {POSTGRES_STEP:?}, so nothing can be restored")));
    };
    // The dump of a server that was upgraded loads only into that major version.
    if let Some(name) = apps[POSTGRES_STEP].env.get(IMAGE_OVERRIDE) {
        let image = image_named(steps, name)?;
        steps[postgres].fields.insert("artifacts".to_owned(), vec![image].into());
    }

    let fields = Map::from_iter([("images".to_owned(), Value::Object(images(steps)))]);
    steps.insert(postgres + 1, Step { id: RESTORE_STEP.into(), action: "restore".into(), fields });
    // The apps may depend on each other, and only a complete backup has their links.
    steps.retain(|step| step.action != "isolate-apps");

    if backup.contents.is_some() {
        // Scheduled backups start with the cluster monitor, and must find all data.
        let monitor = steps.iter().position(|step| step.action == "cluster-monitor").unwrap_or(steps.len());
        steps.insert(monitor, Step { id: DATA_STEP.into(), action: DATA_STEP.into(), fields: Map::new() });
        plan_data_step(state)?;
    }
    Ok(())
}

/// Keeps the plan of an interrupted run, which is a list if that run was of an earlier release.
fn plan_data_step(state: &mut State) -> Result<()> {
    state.plan_once(DATA_STEP, || Value::Object(Map::new())).map(drop)
}

fn image_named(steps: &[Step], name: &str) -> Result<Value> {
    let step = steps.iter().find(|step| step.id == format!("{name}-image"));
    let image = step.and_then(|step| step.fields.get("artifact"));
    image.cloned().ok_or_else(|| failure(format!("the backup needs the image {name}, which this release lacks")))
}

/// Returns the images that build and run pushed code, by the gitreceive environment variable that names each.
fn images(steps: &[Step]) -> Map<String, Value> {
    let artifacts = steps.iter().filter(|step| step.action == "create-artifact");
    let artifacts: Vec<_> =
        artifacts.filter_map(|step| Some((format!("{:?}", step.id), step.fields.get("artifact")?))).collect();
    let environments = steps.iter().filter_map(|step| step.fields.get("release")?.get("env")?.as_object());
    let named = environments.flatten().filter_map(|(name, text)| {
        let (_, image) = artifacts.iter().find(|(step, _)| text.as_str().is_some_and(|text| text.contains(step)))?;
        Some((name.clone(), (*image).clone()))
    });
    named.collect()
}

/// A restore that was interrupted must not end as a new cluster.
pub(crate) fn refuse_unfinished_restore(state: &State) -> Result<()> {
    let lacks_data = state.planned::<Value>(DATA_STEP)?.is_some() && !state.is_done(DATA_STEP);
    match state.planned::<Progress>(RESTORE_STEP)? {
        Some(_) if lacks_data || !state.is_done(RESTORE_STEP) => {
            Err(failure("a restore was interrupted here: resume it with --from-backup"))
        }
        _ => Ok(()),
    }
}

/// Saves these apps' secrets as the plans of the steps that would generate new ones.
pub(crate) fn restore_secrets(state: &mut State, apps: &OldApps) -> Result<()> {
    let value = |app: &str, name: &str| apps.get(app)?.env.get(name).filter(|value| !value.is_empty()).cloned();
    for (step, app, name) in SECRETS {
        if let Some(value) = value(app, name) {
            // During key rotation there are several keys; the first is current.
            let data = value.split(',').next().unwrap_or_default().into();
            state.plan_once(step, || GeneratedSecret { data })?;
        }
    }
    if let (Some(cert), Some(key)) = (value("router", "TLSCERT"), value("router", "TLSKEY")) {
        let ca_cert = value("controller", "CA_CERT").unwrap_or_default();
        let certificate = Certificate { pin: pin(&cert)?, ca_cert, cert, key: key.into() };
        state.plan_once(CERTIFICATE_STEP, || certificate)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use flynn_types::controller::Provider;

    use super::*;
    use crate::manifest::Manifest;
    use crate::records::AppResource;

    #[test]
    fn the_progress_of_an_earlier_release_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = State::open(&dir.path().join("state.json")).unwrap();
        state.save_plan(DATA_STEP, &["postgres-a"]).unwrap();

        plan_data_step(&mut state).unwrap();

        assert_eq!(state.planned(DATA_STEP).unwrap(), Some(serde_json::json!(["postgres-a"])));
    }

    #[test]
    fn images_are_found_by_the_variables_that_name_them() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("slugrunner.json"), r#"{"type":"flynn","uri":"new"}"#).unwrap();
        let text = r#"[{"id": "runner", "action": "create-artifact", "artifact": "$image_artifact[slugrunner]"},
            {"id": "receiver", "action": "deploy-app", "release": {"env": {"KEY": "runner",
             "SLUGRUNNER_24_IMAGE_ID": "{{ (index .StepData \"runner\").ID }}"}}}]"#;
        let manifest = Manifest::parse(text, dir.path()).unwrap();
        let expected = r#"{"SLUGRUNNER_24_IMAGE_ID":{"type":"flynn","uri":"new"}}"#;
        assert_eq!(Value::Object(images(&manifest.steps)).to_string(), expected);
    }

    #[test]
    fn a_new_release_has_the_settings_of_the_old_one() {
        let env = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let mut app_state = AppState::default();
        app_state.release.env =
            env(&[("SINGLETON", "false"), ("AUTH_KEY", "new"), ("ADDED", "since"), ("SMALL_SERVER", "true")]);
        app_state.resources = vec![AppResource::planned(Provider { name: "postgres".into(), ..Provider::default() })];
        let old = env(&[("SINGLETON", "true"), ("AUTH_KEY", "old"), ("FLYNN_POSTGRES", "postgres"), ("X", "1")]);
        OldApp { id: "id".into(), env: old }.apply_to(&mut app_state);
        assert!(app_state.resources.is_empty(), "it has its database");
        let expected = [
            ("SINGLETON", "false"),
            ("AUTH_KEY", "old"),
            ("ADDED", "since"),
            ("FLYNN_POSTGRES", "postgres"),
            ("X", "1"),
        ];
        assert_eq!((app_state.app.id.as_str(), app_state.release.env), ("id", env(&expected)));
    }
}
