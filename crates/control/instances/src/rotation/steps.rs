//! The steps of a rotation. Each can begin again at any point.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use flynn_core::app_data::owner::replace_credential;
use flynn_core::operations::run_step;
use flynn_core::{ApiState, resources};
use flynn_operations::{Attempt, Kind, StepError};
use flynn_store::credentials::Credentials;
use flynn_store::{self as store, Result};
use flynn_types::controller::EventType;
use flynn_types::rotation::{DatabaseLogin, RESOURCE_ROTATION};
use futures_util::FutureExt as _;

use super::apps::{self, Round};
use super::notes::{CHANGE, INTERIM, Notes, PREPARE, RESTART};
use crate::cluster::{random_name, request_error};
use crate::logins::Database;

/// Returns the rotation, for the controller's runner.
pub fn kind(api: &ApiState) -> Arc<dyn Kind> {
    Arc::new(RotationKind(api.clone()))
}

struct RotationKind(ApiState);

#[async_trait]
impl Kind for RotationKind {
    fn name(&self) -> &'static str {
        RESOURCE_ROTATION
    }

    async fn run(&self, attempt: &Attempt) -> Result<(), StepError> {
        let mut rotation = Rotation { api: &self.0, attempt, notes: attempt.data()? };
        let step = match attempt.step.as_str() {
            PREPARE => rotation.prepare().boxed(),
            INTERIM => rotation.switch_to_interim().boxed(),
            CHANGE => rotation.change_password().boxed(),
            RESTART => rotation.restart().boxed(),
            _ => rotation.retire().boxed(),
        };
        run_step(attempt, step).await
    }

    async fn undo(&self, attempt: &Attempt) -> Result<(), StepError> {
        let mut rotation = Rotation { api: &self.0, attempt, notes: attempt.data()? };
        match attempt.step.as_str() {
            PREPARE => run_step(attempt, rotation.undo_preparation().boxed()).await,
            INTERIM => run_step(attempt, rotation.switch_back().boxed()).await,
            // The change of the password begins by ruling out an undo.
            _ => Ok(()),
        }
    }
}

struct Rotation<'a> {
    api: &'a ApiState,
    attempt: &'a Attempt,
    notes: Notes,
}

impl<'a> Rotation<'a> {
    async fn database(&self) -> Result<Database> {
        Database::find(&mut *self.api.sql().await?, &self.notes.resource_id).await
    }

    /// Changes the stored passwords in one transaction, and returns the database with them.
    async fn edit(&self, edit: impl FnOnce(&mut Credentials) + Send) -> Result<Database> {
        let mut change = self.api.change().await?;
        let mut credentials = store::credentials::lock(change.sql(), &self.notes.resource_id).await?;
        edit(&mut credentials);
        store::credentials::save(change.sql(), &self.notes.resource_id, &credentials).await?;
        self.attempt.save(change.sql(), &self.notes).await?;
        change.commit().await?;

        // A Redis learns its passwords from the directory.
        self.api.wakeups.instances.wake();
        self.database().await
    }

    fn round(&self, name: &'a str, description: String) -> Round<'a> {
        Round { api: self.api, attempt: self.attempt, name, description }
    }

    async fn prepare(&self) -> Result<()> {
        let needs_interim = self.database().await?.has_further_users() && !self.notes.is_immediate;

        // After a rotation that has failed halfway, jobs may still run as the interim user, and the server may have `next`.
        let database = self
            .edit(|credentials| {
                if credentials.next.is_empty() {
                    credentials.next = random_name();
                }
                if needs_interim && credentials.interim.is_empty() {
                    credentials.interim = random_name();
                }
            })
            .await?;

        if needs_interim {
            database.ensure_login(self.api, DatabaseLogin::Interim, &database.credentials.interim).await
        } else if !database.has_further_users() {
            database.ensure_login(self.api, DatabaseLogin::Interim, &database.credentials.next).await
        } else {
            Ok(())
        }
    }

    async fn undo_preparation(&self) -> Result<()> {
        let database = self.database().await?;
        if !database.has_further_users() {
            return self.edit(|credentials| credentials.next.clear()).await.map(drop);
        }

        let interim = [database.credentials.interim.clone()];
        let is_in_use = !apps::jobs_with(self.api, &database.resource.apps, &interim).await?.is_empty();
        if is_in_use || database.credentials.is_on_interim { Ok(()) } else { self.remove_interim(&database).await }
    }

    async fn switch_to_interim(&mut self) -> Result<()> {
        let database = self.edit(|credentials| credentials.is_on_interim = true).await?;
        let round = self.round(INTERIM, format!("Begin to rotate the password of {}", database.engine.provider));
        round.restart(&mut self.notes, &database.resource.apps).await?;

        self.wait_until_unused(&database, &[database.password().to_owned()]).await
    }

    async fn switch_back(&mut self) -> Result<()> {
        let database = self.edit(|credentials| credentials.is_on_interim = false).await?;

        // A deployment of the step may still be starting jobs.
        let started = self.round(INTERIM, String::new()).started_apps(&self.notes, &database.resource.apps);
        let _ = self.round(INTERIM, String::new()).restart(&mut self.notes, &started).await; // only its end matters

        let interim = [database.credentials.interim.clone()];
        let mut switched = apps::apps_of(&apps::jobs_with(self.api, &database.resource.apps, &interim).await?);

        // A sleeping app has no job, but the scheduler would wake it with the interim user.
        switched.extend(self.round(INTERIM, String::new()).deployed_apps(&self.notes, &started).await?);
        switched.sort();
        switched.dedup();

        let round = self.round("undo", format!("Undo the rotation of the password of {}", database.engine.provider));
        round.restart(&mut self.notes, &switched).await
    }

    async fn change_password(&self) -> Result<()> {
        let mut change = self.api.change().await?;
        let messages = flynn_operations::find(change.sql(), self.attempt.app_id, self.attempt.operation_id).await;
        let messages = messages.map_err(flynn_core::operations::request_error)?.messages;
        self.attempt.make_irreversible(change.sql(), &BTreeMap::new(), &messages).await?;
        change.commit().await?;

        let database = self.database().await?;
        if !database.credentials.next.is_empty() {
            if database.has_further_users() {
                let tenant = crate::tenant::client(self.api, &database.resource).await?;
                tenant.ensure(&database.credentials.next).await.map_err(request_error)?;
            }
            self.record_new_password().await?;
        }

        // The read-only user has no overlap, because no second user could stand in for it.
        let database = self.database().await?;
        if !database.credentials.read_only.is_empty() {
            database.remove_login(self.api, DatabaseLogin::ReadOnly).await?;
            database.ensure_login(self.api, DatabaseLogin::ReadOnly, &database.credentials.read_only).await?;
        }
        Ok(())
    }

    async fn record_new_password(&self) -> Result<()> {
        let mut change = self.api.change().await?;
        store::credentials::lock(change.sql(), &self.notes.resource_id).await?;
        let database = Database::find(change.sql(), &self.notes.resource_id).await?;
        let old = database.password().to_owned();
        let has_overlap = !database.has_further_users();
        let Database { mut resource, mut credentials, .. } = database;

        replace_credential(&mut resource, &old, &std::mem::take(&mut credentials.next));
        credentials.overlapping.extend(has_overlap.then(|| old.clone()));
        credentials.retired.push(old);
        credentials.is_on_interim = false;
        if !credentials.read_only.is_empty() {
            credentials.retired_read_only.push(std::mem::replace(&mut credentials.read_only, random_name()));
        }

        let [id, provider_id] = [store::parse_uuid(&resource.id)?, store::parse_uuid(&resource.provider_id)?];
        store::resource::upsert(change.sql(), id, provider_id, &resource).await?;
        store::credentials::save(change.sql(), &resource.id, &credentials).await?;
        resources::emit(&mut change, EventType::Resource, &resource, &resource.apps);
        self.attempt.save(change.sql(), &self.notes).await?;
        change.commit().await
    }

    async fn restart(&mut self) -> Result<()> {
        let database = self.database().await?;
        let round = self.round(RESTART, format!("Rotate the password of {}", database.engine.provider));
        round.restart(&mut self.notes, &database.resource.apps).await?;

        let mut ending = database.credentials.overlapping.clone();
        ending.push(database.credentials.interim.clone());
        self.wait_until_unused(&database, &ending).await?;
        if database.has_further_users() {
            return Ok(());
        }

        // A Redis cannot tell which password a connection has used, so only the end of its job surely closes it.
        let stopped = apps::stop_jobs_with(self.api, &database.resource.apps, &database.credentials.retired).await?;
        if !stopped.is_empty() {
            let message = format!("These jobs had an earlier password, and were stopped: {}.", stopped.join(", "));
            self.attempt.add_message(&mut *self.api.sql().await?, &message).await?;
        }
        Ok(())
    }

    async fn retire(&self) -> Result<()> {
        let database = self.edit(|credentials| credentials.overlapping.clear()).await?;
        self.remove_interim(&database).await
    }

    async fn remove_interim(&self, database: &Database) -> Result<()> {
        database.remove_login(self.api, DatabaseLogin::Interim).await?;
        let retire = |credentials: &mut Credentials| {
            let interim = std::mem::take(&mut credentials.interim);
            credentials.retired.extend((!interim.is_empty()).then_some(interim));
        };
        self.edit(retire).await.map(drop)
    }

    async fn wait_until_unused(&self, database: &Database, passwords: &[String]) -> Result<()> {
        if let Some(message) = apps::wait_until_unused(self.api, &database.resource.apps, passwords).await? {
            self.attempt.add_message(&mut *self.api.sql().await?, &message).await?;
        }
        Ok(())
    }
}
