//! Carries out the steps of a patch, which takes one host after the other through drain, updates and reboot.

mod plan;

use std::time::Duration;

use flynn_http::ClientError;
use flynn_types::error::with_causes;
use http::Method;

use self::plan::{Action, Facts, Step};
use crate::patch_api::{PATCH_PATH, PatchStatus, REBOOT_PATH};
use crate::roster::Phase;
use crate::view::View;
use crate::{Lifecycle, LifecycleError, Patch};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(2 * 3600);

impl Lifecycle {
    /// Takes the next step and records its result. After an error, the next pass plans the same step again.
    pub(crate) async fn advance_patch(&self, patch: &Patch, view: &View) -> Result<(), LifecycleError> {
        let Step { action, mut next } = plan::step(patch, view, &self.patch_facts(patch).await?);

        // A reboot is recorded beforehand, because this daemon's own host may go down.
        if action == Some(Action::Reboot) {
            self.record_patch(patch, &next).await?;
        }
        if let Some(action) = action {
            match self.execute_patch_action(patch, action).await {
                Ok(None) => {}
                Ok(Some(detail)) => next.progress.text = detail,
                Err(LifecycleError::Refused(reason)) => next = patch.failed(&reason),
                Err(err) => return Err(err),
            }
        }

        self.record_patch(patch, &next).await
    }

    async fn patch_facts(&self, patch: &Patch) -> Result<Facts, LifecycleError> {
        let mut facts = Facts::default();
        match patch.phase {
            Phase::Check => facts.unhealthy = self.cluster.check_health().await.err(),
            Phase::Reboot => {
                let host = self.cluster.host(patch.current_host()).await?;
                facts.needs_reboot = host.api.get_json::<PatchStatus>(PATCH_PATH).await?.needs_reboot;
            }
            Phase::Drain | Phase::Run | Phase::Return => {}
        }
        Ok(facts)
    }

    /// Returns a message for the operator if the action did more than the plan's message says.
    async fn execute_patch_action(&self, patch: &Patch, action: Action) -> Result<Option<String>, LifecycleError> {
        let host = self.cluster.host(patch.current_host()).await?;
        match action {
            Action::BeginDrain => return self.begin_drain(host.id.as_str(), "patch").await,
            Action::RunCommand => {
                let path = format!("{PATCH_PATH}?reboot={}", patch.always_reboots);
                host.api.with_timeout(COMMAND_TIMEOUT).send(Method::POST, &path).await.map_err(classify)?;
            }
            Action::Reboot => host.api.send(Method::POST, REBOOT_PATH).await.map_err(classify)?,
            Action::Undrain => {
                host.client.undrain().await?;
            }
        }
        Ok(None)
    }

    async fn record_patch(&self, before: &Patch, next: &Patch) -> Result<(), LifecycleError> {
        let change = self.change_roster(|roster| {
            // Another leader may be further, and an operator may have cancelled.
            let Some(stored) = roster.running_patch() else { return };
            if stored.phase == before.phase && stored.remaining == before.remaining {
                roster.patch = Some(next.clone());
            }
        });
        change.await.map(drop)
    }
}

/// Only an answer of the host fails the patch. A broken connection is normal: updates restart the daemon.
fn classify(err: ClientError) -> LifecycleError {
    if err.status().is_some() { LifecycleError::Refused(with_causes(&err)) } else { err.into() }
}
