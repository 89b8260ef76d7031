//! The state file that lets a bootstrap resume.

use std::collections::BTreeMap;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use flynn_durable::AtomicFile;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::{Result, ResultExt as _, failure};

/// Version of the file's format.
const VERSION: u32 = 1;

/// The plan and output of every step, including ids and secrets. Only the file's owner can read it.
#[derive(Debug)]
pub struct State {
    path: PathBuf,
    contents: Contents,
    /// Held until the end: two bootstraps over one file would start everything twice.
    _lock: std::fs::File,
}

#[derive(Debug, Serialize, Deserialize)]
struct Contents {
    version: u32,
    steps: BTreeMap<String, StepState>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct StepState {
    done: bool,
    /// The ids and secrets that the step chose, saved before it uses them.
    plan: Value,
    /// The output that later steps read.
    data: Value,
}

impl State {
    /// Opens the file, or starts with an empty state.
    ///
    /// # Errors
    /// Fails if the file is unreadable, has another format version, or is locked by another process.
    pub fn open(path: &Path) -> Result<Self> {
        if let Some(dir) = path.parent() {
            std::fs::create_dir_all(dir).with_context(|| format!("create {}", dir.display()))?;
        }
        let lock_path = path.with_extension("lock");
        let lock = std::fs::OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&lock_path);
        let lock = lock.with_context(|| format!("open {}", lock_path.display()))?;
        lock.try_lock()
            .map_err(|_| failure(format!("another bootstrap is running (it holds {})", lock_path.display())))?;
        let contents = match std::fs::read_to_string(path) {
            Ok(text) => {
                let saved: Contents =
                    serde_json::from_str(&text).with_context(|| format!("read {}", path.display()))?;
                if saved.version != VERSION {
                    let version = saved.version;
                    return Err(failure(format!("{} is of version {version}, not {VERSION}", path.display())));
                }
                saved
            }
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => {
                Contents { version: VERSION, steps: BTreeMap::new() }
            }
            Err(err) => return Err(err).with_context(|| format!("read {}", path.display())),
        };
        Ok(Self { path: path.to_owned(), contents, _lock: lock })
    }

    /// Whether no step has saved anything yet.
    pub fn is_new(&self) -> bool {
        self.contents.steps.is_empty()
    }

    pub(crate) fn is_done(&self, step: &str) -> bool {
        self.contents.steps.get(step).is_some_and(|it| it.done)
    }

    /// Returns the output of a finished step.
    pub(crate) fn output<T: DeserializeOwned>(&self, step: &str) -> Result<T> {
        let saved = self.contents.steps.get(step).filter(|it| it.done);
        let saved = saved.ok_or_else(|| failure(format!("step {step} has not run yet")))?;
        serde_json::from_value(saved.data.clone()).with_context(|| format!("read the output of step {step}"))
    }

    /// Returns the outputs of all finished steps, for templates.
    pub(crate) fn all_outputs(&self) -> Value {
        let done = self.contents.steps.iter().filter(|(_, it)| it.done);
        Value::Object(done.map(|(id, it)| (id.clone(), it.data.clone())).collect())
    }

    /// Returns the step's saved plan.
    pub(crate) fn planned<T: DeserializeOwned>(&self, step: &str) -> Result<Option<T>> {
        match self.contents.steps.get(step).map(|it| &it.plan) {
            None | Some(Value::Null) => Ok(None),
            Some(plan) => {
                serde_json::from_value(plan.clone()).with_context(|| format!("read the plan of step {step}")).map(Some)
            }
        }
    }

    /// Saves the step's plan to disk.
    pub(crate) fn save_plan<T: Serialize>(&mut self, step: &str, plan: &T) -> Result<()> {
        let plan = serde_json::to_value(plan).with_context(|| format!("serialize the plan of step {step}"))?;
        self.contents.steps.entry(step.to_owned()).or_default().plan = plan;
        self.save()
    }

    /// Returns the step's saved plan, which the first call creates and saves.
    pub(crate) fn plan_once<T: Serialize + DeserializeOwned>(
        &mut self,
        step: &str,
        plan: impl FnOnce() -> T,
    ) -> Result<T> {
        if let Some(planned) = self.planned(step)? {
            return Ok(planned);
        }
        let plan = plan();
        self.save_plan(step, &plan)?;
        Ok(plan)
    }

    pub(crate) fn finish(&mut self, step: &str, data: Value) -> Result<()> {
        let state = self.contents.steps.entry(step.to_owned()).or_default();
        if state.done && state.data == data {
            return Ok(());
        }
        (state.done, state.data) = (true, data);
        self.save()
    }

    fn save(&self) -> Result<()> {
        let text = serde_json::to_vec_pretty(&self.contents).with_context(|| "write the state".into())?;
        AtomicFile::new(&self.path).private().write(text).with_context(|| format!("write {}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::error_chain;

    fn open(path: &Path) -> Result<State, String> {
        State::open(path).map_err(|err| error_chain(&err))
    }

    #[test]
    fn plans_and_outputs_survive_reopening() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("deep/state.json");
        let mut state = open(&path).unwrap();
        assert!(state.is_new());
        assert_eq!(state.plan_once("a", || 1).map_err(|err| error_chain(&err)), Ok(1));
        drop(state);
        let mut state = open(&path).unwrap();
        assert_eq!(state.plan_once("a", || 2).map_err(|err| error_chain(&err)), Ok(1), "the first plan counts");
        assert!(!state.is_done("a") && state.output::<Value>("a").is_err());
        state.finish("a", serde_json::json!({"data": "x"})).map_err(|err| error_chain(&err)).unwrap();
        drop(state);
        let state = open(&path).unwrap();
        assert!(state.is_done("a"));
        assert_eq!(state.all_outputs(), serde_json::json!({"a": {"data": "x"}}));
        let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&path).unwrap());
        assert_eq!(mode & 0o777, 0o600, "it holds secrets");
    }

    #[test]
    fn a_second_bootstrap_and_a_foreign_file_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.json");
        let first = open(&path).unwrap();
        assert!(open(&path).unwrap_err().contains("another bootstrap is running"));
        drop(first);
        std::fs::write(&path, r#"{"version":9,"steps":{}}"#).unwrap();
        assert!(open(&path).unwrap_err().contains("is of version 9"));
        std::fs::write(&path, "{").unwrap();
        assert!(open(&path).unwrap_err().contains("state.json"));
    }
}
