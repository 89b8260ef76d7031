//! An action's view of the bootstrap.
//!
//! An action can read the outputs of finished steps and save its own plan. Only the runner marks a step as done.

use std::time::Duration;

use flynn_backup::BackupFile;
use flynn_controller_client::Client as Controller;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::backup::{self, OldApp, OldApps, RESTORE_STEP, RestoreOutput};
use crate::cluster::InitialHosts;
use crate::error::Result;
use crate::options::Options;
use crate::records::GeneratedSecret;
use crate::report::Report;
use crate::restore_plan::RestorePlan;
use crate::state::State;
use crate::step::Step;

/// How long to wait for a controller to register.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);

/// Looks up an environment variable.
pub(crate) type EnvLookup = dyn Fn(&str) -> Option<String> + Send + Sync;

/// The inputs of one step.
pub(crate) struct Context<'a> {
    pub(crate) options: &'a Options,
    pub(crate) cluster: &'a InitialHosts,
    pub(crate) backup: Option<&'a BackupFile>,
    /// `None` unless the backup comes from a bucket and goes to a time.
    pub(crate) restore_plan: Option<&'a RestorePlan>,
    pub(crate) env: &'a EnvLookup,
    /// The id of the step that generated the controller's key.
    pub(crate) key_step: &'a str,
    pub(crate) recorder: Recorder<'a>,
}

/// The state file and the report, bound to one step. Actions reach them only through the methods of [`Context`].
pub(crate) struct Recorder<'a> {
    step: &'a Step,
    state: &'a mut State,
    report: &'a mut Report,
}

impl<'a> Recorder<'a> {
    pub(crate) fn new(step: &'a Step, state: &'a mut State, report: &'a mut Report) -> Self {
        Self { step, state, report }
    }
}

impl Context<'_> {
    /// Whether an earlier run finished this step.
    pub(crate) fn is_done(&self) -> bool {
        self.recorder.state.is_done(&self.recorder.step.id)
    }

    /// Returns this step's output from an earlier run.
    pub(crate) fn own_output<T: DeserializeOwned>(&self) -> Result<T> {
        self.output_of(&self.recorder.step.id)
    }

    /// Returns the output of a finished step.
    pub(crate) fn output_of<T: DeserializeOwned>(&self, step: &str) -> Result<T> {
        self.recorder.state.output(step)
    }

    /// Returns this step's saved plan.
    pub(crate) fn planned<T: DeserializeOwned>(&self) -> Result<Option<T>> {
        self.recorder.state.planned(&self.recorder.step.id)
    }

    /// Saves ids and secrets to disk. Call this before using them: after a crash, the next run must find the same ones.
    pub(crate) fn save_plan(&mut self, plan: &impl Serialize) -> Result<()> {
        self.recorder.state.save_plan(&self.recorder.step.id, plan)
    }

    /// Returns this step's saved plan. The first call creates and saves it.
    pub(crate) fn plan_once<T: Serialize + DeserializeOwned>(&mut self, plan: impl FnOnce() -> T) -> Result<T> {
        self.recorder.state.plan_once(&self.recorder.step.id, plan)
    }

    /// Makes later steps reuse these apps' secrets. This is the only way to write the plan of another step.
    pub(crate) fn restore_secrets(&mut self, apps: &OldApps) -> Result<()> {
        backup::restore_secrets(self.recorder.state, apps)
    }

    /// Reports this step's progress.
    pub(crate) fn info(&mut self, text: &str) {
        self.recorder.report.info(self.recorder.step, text);
    }

    /// Prints text without a timestamp.
    pub(crate) fn print(&mut self, text: &str) {
        self.recorder.report.plain(text);
    }

    /// Returns an environment variable, unless it is empty.
    pub(crate) fn env_var(&self, name: &str) -> Option<String> {
        (self.env)(name).filter(|value| !value.is_empty())
    }

    /// Returns a system app from the backup that is being restored.
    pub(crate) fn old_app(&self, name: &str) -> Option<OldApp> {
        let backup = self.backup?;
        let restored = self.output_of::<RestoreOutput>(RESTORE_STEP).ok();
        restored.and_then(|mut it| it.apps.remove(name)).or_else(|| backup::old_apps(backup).remove(name))
    }

    /// Waits until a controller is registered, and returns a client for it.
    pub(crate) async fn controller(&self) -> Result<Controller> {
        let key: GeneratedSecret = self.output_of(self.key_step)?;
        let base = self.cluster.resolve("http://controller.discoverd", CONTROLLER_TIMEOUT).await?;
        Ok(Controller::new(&base, key.data.expose()))
    }
}
