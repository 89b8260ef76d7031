//! Takes one host after the other through drain, updates and reboot.

use std::time::Duration;

use flynn_types::error::with_causes;
use http::Method;

use crate::patch_api::{PATCH_PATH, PatchStatus, REBOOT_PATH};
use crate::roster::Phase;
use crate::view::View;
use crate::{Cluster, LifecycleError, Outcome, Patch, Progress, plan};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(2 * 3600);

impl Patch {
    fn fail(&mut self, host: &str, reason: &str) -> (Phase, String) {
        self.failure = Some(format!("the patch stopped at {host}: {reason}"));
        (Phase::Return, format!("returning {host}"))
    }
}

impl Cluster {
    /// Does the current phase, and records the next one.
    pub(crate) async fn advance_patch(&self, before: &Patch, view: &View) -> Result<(), LifecycleError> {
        let mut after = before.clone();
        let host = before.remaining.first().cloned().unwrap_or_default();
        let (phase, text) = match before.phase {
            Phase::Check => self.check(&mut after, view).await,
            Phase::Drain => self.drain(&mut after, &host, view).await?,
            Phase::Run => self.run_command(&mut after, &host).await?,
            Phase::Reboot => self.reboot(&mut after, &host).await?,
            Phase::Return => {
                self.host(&host).await?.undrain().await?;
                after.remaining.remove(0);
                (Phase::Check, format!("{host} is back"))
            }
        };
        (after.phase, after.progress.text) = (phase, text);
        let record = |roster: &mut crate::Roster| {
            // Another leader may be further, and an operator may have cancelled.
            if roster.running_patch().is_some_and(|it| (it.phase, &it.remaining) == (before.phase, &before.remaining)) {
                roster.patch = Some(after.clone());
            }
        };
        self.change_roster(record).await.map(drop)
    }

    async fn check(&self, patch: &mut Patch, view: &View) -> (Phase, String) {
        let (outcome, text) = match (&patch.failure, self.check_whole(view).await, patch.remaining.first()) {
            (Some(failure), ..) => (Outcome::Failed, failure.clone()),
            (None, Err(reason), _) => (Outcome::Running, format!("waiting: {reason}")),
            (None, Ok(()), Some(host)) => return (Phase::Drain, format!("patching {host}")),
            (None, Ok(()), None) => (Outcome::Done, "The hosts are patched.".to_owned()),
        };
        patch.progress.outcome = outcome;
        (Phase::Check, text)
    }

    async fn check_whole(&self, view: &View) -> Result<(), String> {
        let absences = &view.roster.absences;
        if let Some(host) = absences.absent.keys().find(|host| !absences.is_removed(host)) {
            return Err(format!("{host} is down"));
        }
        view.databases.iter().try_for_each(crate::database::Database::check_whole)?;
        self.updates.check_health().await
    }

    async fn drain(&self, patch: &mut Patch, host: &str, view: &View) -> Result<(Phase, String), LifecycleError> {
        let run = (Phase::Run, format!("updating the system of {host}"));
        if view.hosts.keys().eq([host]) {
            return Ok(run);
        }
        let draining = (Phase::Drain, format!("draining {host}"));
        let Some(step) = plan::drain(view, host) else {
            return match self.begin_drain(host, "patch").await {
                Err(LifecycleError::Refused(obstacle)) => Ok(patch.fail(host, &obstacle)),
                begun => Ok(begun?.map_or(draining, |handover| (Phase::Drain, handover))),
            };
        };
        let Progress { text, outcome } = step.progress;
        Ok(match outcome {
            Outcome::Running => draining,
            Outcome::Done => run,
            Outcome::Blocked | Outcome::Failed => patch.fail(host, &text),
        })
    }

    async fn run_command(&self, patch: &mut Patch, host: &str) -> Result<(Phase, String), LifecycleError> {
        let path = format!("{PATCH_PATH}?reboot={}", patch.always_reboots);
        match self.api(host).await?.with_timeout(COMMAND_TIMEOUT).send(Method::POST, &path).await {
            Ok(()) => Ok((Phase::Reboot, patch.progress.text.clone())),
            Err(err) if err.status().is_some() => Ok(patch.fail(host, &with_causes(&err))),
            // The updates may have restarted the daemon.
            Err(err) => Err(err.into()),
        }
    }

    async fn reboot(&self, patch: &mut Patch, host: &str) -> Result<(Phase, String), LifecycleError> {
        let api = self.api(host).await?;
        if !api.get_json::<PatchStatus>(PATCH_PATH).await?.needs_reboot {
            return Ok((Phase::Return, format!("returning {host}")));
        }
        // Recorded first, because this daemon's own host may go down.
        let text = format!("rebooting {host}");
        self.change_roster(|roster| roster.patch.iter_mut().for_each(|patch| patch.progress.text.clone_from(&text)))
            .await?;
        match api.send(Method::POST, REBOOT_PATH).await {
            Err(err) if err.status().is_some() => Ok(patch.fail(host, &with_causes(&err))),
            // The next pass asks again if the request was lost.
            _ => Ok((Phase::Reboot, text)),
        }
    }

    async fn api(&self, host: &str) -> Result<flynn_http::Client, LifecycleError> {
        Ok(self.updates.host_api(&self.address(host).await?, ""))
    }
}
