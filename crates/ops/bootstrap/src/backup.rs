//! What a cluster was, by its backup.
//!
//! A restore takes the steps of a new cluster. They find the ids, secrets and settings of the old one where they would
//! make new ones, and one more step loads the databases before a controller starts.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use flynn_archive::{Archive, Member};
use flynn_types::controller::ExpandedFormation;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::action::{AppState, Certificate, GeneratedSecret, pin};
use crate::error::{Doing as _, Result, wrong};
use crate::manifest::{Manifest, Step};
use crate::state::State;

/// The step that loads the databases.
pub(crate) const STEP: &str = "restore-postgres";
/// The step of the manifest after which there is a place for them.
const DATABASE: &str = "postgres";
/// The step that makes the cluster's certificate.
const CERTIFICATE: &str = "controller-cert";
const DUMP: &str = "postgres.sql.gz";

/// Steps that make secrets, and the app and variable that have them.
const SECRETS: [(&str, &str, &str); 7] = [
    ("pg-password", "postgres", "PGPASSWORD"),
    ("controller-key", "controller", "AUTH_KEY"),
    ("blobstore-key", "controller", "BLOBSTORE_KEY"),
    ("bootstrap-id", "controller", "TELEMETRY_BOOTSTRAP_ID"),
    ("name-seed", "controller", "NAME_SEED"),
    ("router-sticky-key", "router", "COOKIE_KEY"),
    ("status-key", "status", "AUTH_KEY"),
];

/// How far the step came, when it is not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Progress {
    Begun,
    /// The database may have a part of the dump.
    Loading,
}

/// An app of the platform, as it was.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Old {
    pub(crate) id: String,
    pub(crate) env: BTreeMap<String, String>,
}

pub(crate) type OldApps = BTreeMap<String, Old>;

impl Old {
    /// Gives a new release its place in the old app, with the settings and the databases that this had.
    pub(crate) fn keep(self, known: &mut AppState) {
        known.resources.retain(|it| !self.env.contains_key(&format!("FLYNN_{}", it.provider.name.to_uppercase())));
        known.app.id.clone_from(&self.id);
        known.release.app_id = self.id;
        // These are of the hosts and images that there are now.
        let is_new = |name: &str| ["SINGLETON", "TELEMETRY_CLUSTER_ID"].contains(&name) || name.contains("_IMAGE_");
        known.release.env.extend(self.env.into_iter().filter(|(name, _)| !is_new(name)));
    }
}

/// The file.
#[derive(Debug)]
pub(crate) struct Backup {
    archive: Archive,
    /// Those that the file names; all others are in the database.
    pub(crate) apps: OldApps,
}

impl Backup {
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let of_file = || format!("read the backup {}", path.display());
        let archive = Archive::open(File::open(path).doing(of_file)?).doing(of_file)?;
        let missing = |name: &str| wrong(format!("error finding {name} in backup file: {} lacks it", path.display()));
        let apps: Option<BTreeMap<String, ExpandedFormation>> = archive.json("flynn.json").doing(of_file)?;
        let apps = apps
            .ok_or_else(|| missing("flynn.json"))?
            .into_iter()
            .filter_map(|(name, it)| Some((name, Old { id: it.app?.id, env: it.release?.env })));
        let backup = Self { archive, apps: apps.collect() };
        for name in [DATABASE, "controller"] {
            if !backup.apps.contains_key(name) {
                return Err(missing(&format!("app {name}")));
            }
        }
        backup.archive.member(DUMP).ok_or_else(|| missing(DUMP)).map(drop)?;
        Ok(backup)
    }

    pub(crate) fn dump(&self) -> Option<Member> {
        self.archive.member(DUMP)
    }

    /// A variable of the old controller.
    pub(crate) fn of_controller(&self, variable: &str) -> Option<String> {
        self.apps.get("controller")?.env.get(variable).cloned()
    }

    /// Prepares a state and the steps for a restore.
    pub(crate) fn begin(&self, state: &mut State, manifest: &mut Manifest) -> Result<()> {
        if !state.is_new() && state.planned::<Progress>(STEP)?.is_none() {
            return Err(wrong("these hosts are a cluster already: a backup is restored on new hosts"));
        }
        state.plan_once(STEP, || Progress::Begun)?;
        keep_secrets(state, &self.apps)?;
        let at = manifest.steps.iter().position(|step| step.id == DATABASE);
        let at =
            at.ok_or_else(|| wrong(format!("the manifest has no step {DATABASE:?}, so nothing can be restored")))?;
        let fields = Map::from_iter([("images".to_owned(), Value::Object(images(manifest)))]);
        let step = Step { id: STEP.into(), action: "restore".into(), fields };
        manifest.steps.insert(at + 1, step);
        Ok(())
    }
}

/// The images in which pushed code is built and run, by the variables that name their artifacts to the receiver of code.
fn images(manifest: &Manifest) -> Map<String, Value> {
    let made = manifest.steps.iter().filter(|step| step.action == "create-artifact");
    let made: Vec<_> = made.filter_map(|step| Some((format!("{:?}", step.id), step.fields.get("artifact")?))).collect();
    let environments = manifest.steps.iter().filter_map(|step| step.fields.get("release")?.get("env")?.as_object());
    let named = environments.flatten().filter_map(|(name, text)| {
        let (_, image) = made.iter().find(|(step, _)| text.as_str().is_some_and(|text| text.contains(step)))?;
        Some((name.clone(), (*image).clone()))
    });
    named.collect()
}

/// A restore that was interrupted must not end as a new cluster.
pub(crate) fn refuse_half(state: &State) -> Result<()> {
    match state.planned::<Progress>(STEP)? {
        Some(_) if !state.is_done(STEP) => Err(wrong("a restore was begun here: go on with --from-backup")),
        _ => Ok(()),
    }
}

/// Steps that would make secrets find those of these apps.
pub(crate) fn keep_secrets(state: &mut State, apps: &OldApps) -> Result<()> {
    let value = |app: &str, name: &str| apps.get(app)?.env.get(name).filter(|value| !value.is_empty()).cloned();
    for (step, app, name) in SECRETS {
        if let Some(value) = value(app, name) {
            // While keys are changed there are several; the first is the one to use.
            let data = value.split(',').next().unwrap_or_default().to_owned();
            state.plan_once(step, || GeneratedSecret { data })?;
        }
    }
    if let (Some(cert), Some(key)) = (value("router", "TLSCERT"), value("router", "TLSKEY")) {
        let ca_cert = value("controller", "CA_CERT").unwrap_or_default();
        let certificate = Certificate { pin: pin(&cert)?, ca_cert, cert, key };
        state.plan_once(CERTIFICATE, || certificate)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use flynn_types::controller::Provider;

    use super::*;
    use crate::action::Provisioned;

    #[test]
    fn images_are_found_by_the_variables_that_name_them() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("slugrunner.json"), r#"{"type":"flynn","uri":"new"}"#).unwrap();
        let text = r#"[{"id": "runner", "action": "create-artifact", "artifact": "$image_artifact[slugrunner]"},
            {"id": "receiver", "action": "deploy-app", "release": {"env": {"KEY": "runner",
             "SLUGRUNNER_24_IMAGE_ID": "{{ (index .StepData \"runner\").ID }}"}}}]"#;
        let manifest = Manifest::parse(text, folder.path()).unwrap();
        let expected = r#"{"SLUGRUNNER_24_IMAGE_ID":{"type":"flynn","uri":"new"}}"#;
        assert_eq!(Value::Object(images(&manifest)).to_string(), expected);
    }

    #[test]
    fn a_new_release_has_the_settings_of_the_old_one() {
        let env = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let mut known = AppState::default();
        known.release.env = env(&[("SINGLETON", "false"), ("AUTH_KEY", "new"), ("ADDED", "since")]);
        known.resources = vec![Provisioned::planned(Provider { name: "postgres".into(), ..Provider::default() })];
        let old = env(&[("SINGLETON", "true"), ("AUTH_KEY", "old"), ("FLYNN_POSTGRES", "postgres"), ("X", "1")]);
        Old { id: "id".into(), env: old }.keep(&mut known);
        assert!(known.resources.is_empty(), "it has its database");
        let kept = [
            ("SINGLETON", "false"),
            ("AUTH_KEY", "old"),
            ("ADDED", "since"),
            ("FLYNN_POSTGRES", "postgres"),
            ("X", "1"),
        ];
        assert_eq!((known.app.id.as_str(), known.release.env), ("id", env(&kept)));
    }
}
