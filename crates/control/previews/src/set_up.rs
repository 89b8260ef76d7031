//! The operation that gives a new preview or seed its databases and variables, and that masks a seed.
//!
//! It undoes nothing. A failed seed is purged as a whole, and a failed preview goes on from where it was.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use flynn_core::app_data::{AppData, attachments};
use flynn_core::jobs::{self, JobPlan};
use flynn_core::operations::{request_error, run_step};
use flynn_core::{ApiState, releases, resources};
use flynn_job_options::NO_DEFAULT_ROUTE;
use flynn_operations::{Attempt, Kind, NewOperation, StepError};
use flynn_store::attachment::Link;
use flynn_store::{self as store, AppUuid, HasUuid as _, Result, invalid};
use flynn_types::controller::{App, Release, ResourceAttachment, ResourceReq};
use flynn_types::engine::ResourceOptions;
use flynn_types::init::FAIL_IF_STOPPED;
use flynn_types::operation::OperationState;
use flynn_types::project::BORROWED_VOLUMES;
use flynn_types::resource::SHM_SIZE;
use serde::{Deserialize, Serialize};
use sqlx::PgConnection;
use uuid::Uuid;

use crate::parent::{AUTHOR, Parent};
use crate::variables;

const KIND: &str = "preview-set-up";
const DATABASES_STEP: &str = "databases";
const RELEASE_STEP: &str = "release";
const MASK_STEP: &str = "mask";
const MASK_TIMEOUT: Duration = Duration::from_secs(3600);
/// A Redis is never copied, because its queues have real work such as mails to customers.
const COPIED_PROVIDERS: [&str; 3] = ["postgres", "mysql", "mongodb"];

/// The operation's data.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notes {
    pub(crate) parent_id: Uuid,
    pub(crate) is_seed: bool,
    pub(crate) is_fork: bool,
    /// The apply of a project makes the app's releases.
    pub(crate) is_in_project: bool,
    /// The app whose databases are copied: the parent for a seed, and a seed for a preview.
    pub(crate) data_from: Option<Uuid>,
    /// The variables that tell a preview about itself.
    pub(crate) env: BTreeMap<String, String>,
    pub(crate) mask: String,
    pub(crate) job_id: Option<String>,
}

/// Returns the operation's id.
pub(crate) async fn start(sql: &mut PgConnection, app_id: AppUuid, notes: &Notes) -> Result<Uuid> {
    let mut steps = vec![(DATABASES_STEP, "Create the databases")];
    steps.extend((!notes.is_in_project).then_some((RELEASE_STEP, "Set the variables")));
    steps.extend((!notes.mask.is_empty()).then_some((MASK_STEP, "Mask the data")));
    let new = NewOperation {
        kind: KIND,
        app_id: app_id.0,
        objects: Vec::new(),
        description: format!("Set up the {}", if notes.is_seed { "seed" } else { "preview" }),
        author: AUTHOR.to_owned(),
        steps: steps.into_iter().map(|(name, description)| (name.to_owned(), description.to_owned())).collect(),
        data: serde_json::json!(notes),
    };
    store::parse_uuid(&flynn_operations::start(sql, new).await.map_err(request_error)?.id)
}

/// Returns `None` while the operation runs, and then its error if it has one.
pub(crate) async fn outcome(sql: &mut PgConnection, app_id: AppUuid, id: Uuid) -> Result<Option<Result<(), String>>> {
    let operation = flynn_operations::find(sql, app_id.0, id).await.map_err(request_error)?;
    Ok(match operation.state {
        OperationState::Running | OperationState::Undoing => None,
        OperationState::Succeeded => Some(Ok(())),
        OperationState::Failed | OperationState::Cancelled => Some(Err(operation.error)),
    })
}

pub(crate) fn kind(api: &ApiState) -> Arc<dyn Kind> {
    Arc::new(SetUp(api.clone()))
}

struct SetUp(ApiState);

#[async_trait]
impl Kind for SetUp {
    fn name(&self) -> &'static str {
        KIND
    }

    async fn run(&self, attempt: &Attempt) -> Result<(), StepError> {
        let notes: Notes = attempt.data()?;
        let work = Box::pin(async {
            let api = &self.0;
            let child = store::access::find(&mut *api.sql().await?, &attempt.app_id.to_string()).await?;
            let parent = Parent::load_for_child(&mut *api.sql().await?, AppUuid(notes.parent_id), &child.team).await?;

            let mut step = Step { api, attempt, notes, parent, app: child.app };
            match attempt.step.as_str() {
                DATABASES_STEP => step.create_databases().await,
                RELEASE_STEP => step.create_release().await,
                _ => step.mask().await,
            }
        });
        run_step(attempt, work).await
    }

    async fn undo(&self, attempt: &Attempt) -> Result<(), StepError> {
        if let Some(id) = attempt.data::<Notes>()?.job_id.filter(|_| attempt.step == MASK_STEP) {
            jobs::stop_command(&self.0, &id).await;
        }
        Ok(())
    }
}

struct Step<'a> {
    api: &'a ApiState,
    attempt: &'a Attempt,
    notes: Notes,
    parent: Parent,
    app: App,
}

/// Moves and restores leave the database that is no longer used attached, under a name from its id.
fn is_left_over(database: &ResourceAttachment) -> bool {
    let id = database.name.strip_prefix("OLD_").or(database.name.strip_prefix("RESTORED_"));
    !database.is_main && id.is_some_and(|id| id.len() == 8 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// A further database may be a copy of the real data that the masking command does not know, so the command has to name it.
fn is_copied(database: &ResourceAttachment, mask: &str) -> bool {
    let variables = database.variables();
    let is_named =
        mask.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').any(|word| variables.contains_key(word));
    COPIED_PROVIDERS.contains(&database.provider_name.as_str()) && (database.is_main || mask.is_empty() || is_named)
}

/// Finds the database that plays the same role in another app.
fn counterpart<'a>(original: &ResourceAttachment, others: &'a [ResourceAttachment]) -> Option<&'a ResourceAttachment> {
    let mut alike = others.iter().filter(|other| other.provider_name == original.provider_name);
    let main = alike.clone().find(|other| other.is_main && original.is_main);
    main.or_else(|| alike.find(|other| other.name == original.name))
}

impl Step<'_> {
    async fn databases_of(&self, app_id: Uuid) -> Result<Vec<ResourceAttachment>> {
        let mut change = self.api.change().await?;
        let app = store::app::lock(change.sql(), &app_id.to_string()).await?;
        let attached = attachments::settle(change.sql(), &app).await?;
        self.attempt.save(change.sql(), &self.notes).await?;
        change.commit().await?;
        Ok(attached)
    }

    async fn create_databases(&self) -> Result<()> {
        let mut originals = self.databases_of(self.notes.parent_id).await?;
        originals.retain(|original| !is_left_over(original));
        originals.retain(|original| !self.notes.is_seed || is_copied(original, &self.notes.mask));
        if self.notes.is_seed && originals.is_empty() {
            return Err(invalid("", "the app has no PostgreSQL, MySQL or MongoDB resource to copy: set data=empty"));
        }

        // The first engine of an app gets this variable.
        originals.sort_by_key(|original| (!original.is_main, !original.resource.env.contains_key("DATABASE_URL")));

        let sources = match self.notes.data_from {
            Some(app_id) => self.databases_of(app_id).await?,
            None => Vec::new(),
        };
        let existing = self.databases_of(self.attempt.app_id).await?;
        for original in &originals {
            let id = match counterpart(original, &existing) {
                Some(own) => own.resource.id.clone(),
                None => self.provision(original, counterpart(original, &sources)).await?,
            };
            if original.is_main && !original.name.is_empty() {
                resources::attach(self.api, &self.parent.caller(), &self.app, &original.provider_name, &id, "", true)
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns the id of the new resource.
    async fn provision(&self, original: &ResourceAttachment, source: Option<&ResourceAttachment>) -> Result<String> {
        let options = source
            .map(|source| ResourceOptions { copy_of: Some(source.resource.id.clone()), ..ResourceOptions::default() });
        let request =
            ResourceReq { apps: vec![self.app.id.clone()], config: options.map(|options| serde_json::json!(options)) };
        let (caller, provider) = (self.parent.caller(), &original.provider_name);
        let provisioning =
            flynn_instances::provision(self.api, &caller, provider, request, &original.name, flynn_backups::dump_of);
        Ok(Box::pin(provisioning).await?.id)
    }

    /// A preview's first build keeps the limits of this release. A seed also gets the parent's code, for the masking command.
    async fn create_release(&self) -> Result<()> {
        let mut change = self.api.change().await?;
        let app = store::app::lock(change.sql(), &self.app.id).await?;
        let mut databases = store::attachment::of_apps(change.sql(), &[AppUuid(self.notes.parent_id)]).await?;
        databases.retain(|stored| stored.link != Link::Detached);

        let deployed = store::release::current_of(change.sql(), &self.parent.owned.app).await?.unwrap_or_default();
        let deployed = AppData::of(change.sql(), &self.parent.owned.app).await?.with_present_passwords(deployed);

        // An inherited variable may name a real database, which the masking command would destroy.
        let mut settings = self.parent.settings.clone();
        settings.inherit.retain(|_| !self.notes.is_seed);

        let mut release = Release::default();
        if let Some((project, service)) = self.parent.origin.project.as_ref().filter(|_| self.notes.is_seed) {
            release.env =
                flynn_projects::previews::variables_for_mask(change.sql(), project, service, app.uuid()?).await?;
        }
        release.env.extend(variables::inherited(&settings, &deployed.env, &databases, self.notes.is_fork));
        release.env.extend(self.notes.env.clone());
        release.processes.extend(variables::builder(&settings, &deployed, self.notes.is_fork));
        for (kind, mut process) in deployed.processes {
            let own = release.processes.entry(kind).or_default();
            own.resources = process.resources;
            // This limit is stored as a variable.
            own.env.extend(process.env.remove_entry(SHM_SIZE));
        }

        if self.notes.is_seed {
            // A masking command that somebody stops must not count as a success.
            release.env.insert(FAIL_IF_STOPPED.to_owned(), "true".to_owned());
            // The code itself may know a real server, so no choice of variables is enough. Hosts are updated before
            // controllers, so they know this variable.
            release.env.insert(NO_DEFAULT_ROUTE.to_owned(), "true".to_owned());
            release.artifact_ids = deployed.artifact_ids;
            release.meta = deployed.meta;
            release.meta.remove(BORROWED_VOLUMES);
        } else {
            for (_, mount) in store::volume_mount::of_apps(change.sql(), &[self.parent.owned.id]).await? {
                store::volume_mount::upsert(change.sql(), app.uuid()?, &mount).await?;
            }
        }

        releases::renew_stopped_as(&mut change, &app, release, "Set the variables for previews").await?;
        self.attempt.save(change.sql(), &self.notes).await?;
        change.commit().await
    }

    async fn mask(&mut self) -> Result<()> {
        let words = ["sh", "-ec", &self.notes.mask].map(str::to_owned);
        let plan = JobPlan::of_command(self.api, &self.app.id, "release", &words).await?;
        if self.notes.job_id.is_none() {
            self.notes.job_id = Some(plan.choose_id(self.api).await?);
            self.attempt.save(&mut *self.api.sql().await?, &self.notes).await?;
        }

        let id = self.notes.job_id.as_deref().unwrap_or_default();
        let Some(problem) = plan.run_once(self.api, id, MASK_TIMEOUT).await? else { return Ok(()) };
        let output = problem.to_lowercase();
        let was_blocked = output.contains("enetunreach") || output.contains("network is unreachable");
        let hint = if was_blocked { " (it cannot connect to anything outside of the cluster)" } else { "" };
        Err(invalid("", format!("the masking command has failed{hint}: {problem}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_database_is_copied_only_if_the_masking_command_names_it() {
        let mut database = ResourceAttachment {
            provider_name: "postgres".into(),
            name: "CRM".into(),
            ..ResourceAttachment::default()
        };
        database.resource.env.insert("DATABASE_URL".into(), "postgres://db".into());

        assert!(is_copied(&database, "bin/mask ${CRM_DATABASE_URL}"));
        assert!(!is_copied(&database, "bin/mask $DATABASE_URL $NEW_CRM_DATABASE_URL"));
    }
}
