//! Takes one preview from its request to a running app or project, one step in each pass.

use chrono::Utc;
use flynn_core::ApiState;
use flynn_core::operations::request_error;
use flynn_core::schedule_times::Times;
use flynn_project_file::app_name;
use flynn_projects::StoredProject;
use flynn_store::{self as store, AppUuid, Change, HasUuid as _, Result};
use flynn_types::controller::{App, Schedule};
use flynn_types::operation::OperationState;
use flynn_types::preview::{PreviewState, SEED_HAS_FAILED};
use flynn_types::source::{BuildState, Source, SourceKind};
use uuid::Uuid;

use crate::parent::Parent;
use crate::routes::{Routes, is_public};
use crate::seeds::Seeds;
use crate::set_up::{self, Notes};
use crate::table::{Progress, StoredPreview};
use crate::{child, project, project_plan};

const READING_FILES: &str = "the project's files are being read";

/// A preview that is wanted.
pub(crate) struct Lifecycle<'a> {
    pub(crate) api: &'a ApiState,
    pub(crate) parent: &'a Parent,
    pub(crate) seeds: &'a Seeds,
    /// The parent has fewer previews with an app than it may have.
    pub(crate) has_room: bool,
    pub(crate) preview: StoredPreview,
}

impl Lifecycle<'_> {
    /// Returns the preview with its new state, which the caller has to save.
    pub(crate) async fn advance(mut self) -> Result<StoredPreview> {
        let progress = &mut self.preview.progress;
        if progress.version != self.preview.version {
            progress.version = self.preview.version;
            progress.build_id = None;
            progress.plan_id = None;
        } else if matches!(progress.state, PreviewState::Ready | PreviewState::Failed) {
            return Ok(self.preview);
        }

        let request = &self.preview.request;
        if request.is_fork && request.commit != self.preview.approved_commit {
            let command = format!(
                "flynn -a {} preview approve {} {}",
                self.parent.owned.app.name, self.preview.name, request.commit
            );
            self.set(PreviewState::NeedsApproval, format!("read the commit, and then type `{command}`"));
        } else if let Some(reason) = self.reason_to_wait() {
            self.set(PreviewState::Waiting, reason);
        } else {
            self.take_next_step().await?;
        }
        Ok(self.preview)
    }

    fn set(&mut self, state: PreviewState, detail: String) {
        self.preview.progress.state = state;
        self.preview.progress.detail = detail;
    }

    fn reason_to_wait(&self) -> Option<String> {
        if let Some(reason) = self.parent.missing_consent() {
            return Some(reason.to_owned());
        }
        if self.preview.app_id.is_none() && !self.has_room {
            return Some(format!("the app has its {} previews: delete one, or raise max", self.parent.settings.max));
        }

        let needs_seed =
            self.preview.progress.operation_id.is_none() && self.parent.gives_data(self.preview.request.is_fork);
        if !needs_seed || self.seeds.usable().is_some() {
            None
        } else if self.seeds.describe(self.parent).is_refreshing {
            Some("the seed is being copied".to_owned())
        } else {
            Some(SEED_HAS_FAILED.to_owned())
        }
    }

    async fn take_next_step(&mut self) -> Result<()> {
        let Progress { operation_id, is_set_up, build_id, project_id, plan_id, .. } = self.preview.progress;
        let Some((app_id, operation_id)) = self.preview.app_id.zip(operation_id) else {
            return self.begin_set_up().await;
        };
        if !is_set_up {
            self.watch_set_up(app_id, operation_id).await?;
        }
        if !self.preview.progress.is_set_up {
            return Ok(());
        }

        match (project_id, plan_id, build_id) {
            (Some(project_id), None, _) => self.begin_apply(app_id, project_id).await,
            (Some(project_id), Some(id), _) => self.watch_apply(app_id, project_id, id).await,
            (None, _, None) => self.begin_build(app_id).await,
            (None, _, Some(id)) => self.watch_build(app_id, id).await,
        }
    }

    /// Begins the creation of the parent's copy, and of that copy's project if it needs one.
    async fn begin_app(&mut self) -> Result<(Change, App)> {
        let routes = Routes { api: self.api, parent: self.parent, is_fork: self.preview.request.is_fork };
        if let Some((original, service)) = &self.parent.origin.project {
            let name = project::free_name(&mut *self.api.sql().await?, original, &self.preview.name).await?;
            let mut copy = StoredProject::new(name, self.preview.team.clone());
            self.preview.progress.project_id = Some(copy.id);
            let (mut change, app) = project::begin_app(&routes, original, &mut copy, service).await?;
            if let Some(linked) = project::linked_service(change.sql(), original, service).await? {
                self.preview.progress.url = routes.url_of(change.sql(), &app_name(&copy.name, &linked)).await?;
            }
            return Ok((change, app));
        }

        let (mut change, app) = child::begin(self.api, self.parent, &self.preview.name, routes.is_fork).await?;
        if is_public(change.sql(), &self.parent.owned.app).await? {
            routes.add(&mut change, &self.parent.owned.app, &app).await?;
            self.preview.progress.url = routes.url_of(change.sql(), &app.name).await?;
        }
        Ok((change, app))
    }

    async fn begin_set_up(&mut self) -> Result<()> {
        let request = self.preview.request.clone();
        let (mut change, app_id) = if let Some(app_id) = self.preview.app_id {
            (self.api.change().await?, app_id)
        } else {
            let (change, app) = self.begin_app().await?;
            self.preview.app_name.clone_from(&app.name);
            (change, app.uuid()?)
        };

        let seed = self.seeds.usable().filter(|_| self.parent.gives_data(request.is_fork));
        let notes = Notes {
            parent_id: self.parent.owned.id.0,
            is_fork: request.is_fork,
            data_from: seed.and_then(|seed| seed.app_id).map(|id| id.0),
            env: self.preview.own_variables(),
            is_in_project: self.preview.progress.project_id.is_some(),
            ..Notes::default()
        };
        self.preview.app_id = Some(app_id);
        self.preview.progress.operation_id = Some(set_up::start(change.sql(), app_id, &notes).await?);
        self.set(PreviewState::Preparing, String::new());
        self.preview.save(change.sql()).await?;
        change.commit().await?;

        self.api.wakeups.operations.wake();
        Ok(())
    }

    async fn watch_set_up(&mut self, app_id: AppUuid, id: Uuid) -> Result<()> {
        let outcome = set_up::outcome(&mut *self.api.sql().await?, app_id, id).await?;
        match outcome {
            None => self.set(PreviewState::Preparing, String::new()),
            Some(Err(error)) => {
                self.preview.progress.operation_id = None;
                self.set(PreviewState::Failed, error);
            }
            Some(Ok(())) => self.preview.progress.is_set_up = true,
        }
        Ok(())
    }

    /// A new commit waits for the apply before it, because a database container may not survive the undoing of its first start.
    async fn begin_apply(&mut self, app_id: AppUuid, project_id: Uuid) -> Result<()> {
        let mut change = self.api.change().await?;
        for object in [self.preview.id, project_id] {
            if flynn_operations::holder_of(change.sql(), object).await?.is_some() {
                self.set(PreviewState::Building, "an earlier commit is still being applied".to_owned());
                return Ok(());
            }
        }

        let project = StoredProject::get(change.sql(), project_id).await?;
        let id = project_plan::start(change.sql(), self.parent, &self.preview, app_id, &project).await?;
        self.preview.progress.plan_id = Some(id);
        self.preview.progress.earlier_apply = project.operation;
        self.set(PreviewState::Building, READING_FILES.to_owned());
        self.preview.save(change.sql()).await?;
        change.commit().await?;

        self.api.wakeups.operations.wake();
        Ok(())
    }

    async fn watch_apply(&mut self, app_id: AppUuid, project_id: Uuid, plan_id: Uuid) -> Result<()> {
        let sql = &mut *self.api.sql().await?;
        let mut operation = flynn_operations::find(sql, app_id.0, plan_id).await.map_err(request_error)?;
        let warning = operation.messages.pop();
        let mut activity = READING_FILES.to_owned();

        let project = StoredProject::get(sql, project_id).await?;
        let own_apply = project.operation.filter(|_| project.operation != self.preview.progress.earlier_apply);
        if let Some((owner, id)) = own_apply {
            operation = flynn_operations::find(sql, owner, id).await.map_err(request_error)?;
            activity = format!("`flynn project wait {}` follows the apply", project.name);
        }

        match operation.state {
            OperationState::Running | OperationState::Undoing => self.set(PreviewState::Building, activity),
            OperationState::Succeeded => self.set(PreviewState::Ready, warning.unwrap_or_default()),
            OperationState::Failed | OperationState::Cancelled => match warning {
                Some(warning) => self.set(PreviewState::Failed, format!("{}\n{warning}", operation.error)),
                None => self.set(PreviewState::Failed, operation.error),
            },
        }
        Ok(())
    }

    async fn begin_build(&mut self, app_id: AppUuid) -> Result<()> {
        let request = &self.preview.request;
        let branch = self.preview.reference();
        let source = Source { kind: SourceKind::Git, location: self.preview.git_url.clone(), branch };

        let mut change = self.api.change().await?;
        child::copy_host_keys(change.sql(), self.parent, &[app_id]).await?;
        child::cancel_builds(change.sql(), app_id).await?;
        let build = flynn_builds::enqueue(&mut change, app_id, &source, &request.author).await?;

        self.preview.progress.build_id = Some(store::parse_uuid(&build.id)?);
        self.set(PreviewState::Building, String::new());
        self.preview.save(change.sql()).await?;
        change.commit().await?;

        self.api.wakeups.builds.wake();
        Ok(())
    }

    async fn watch_build(&mut self, app_id: AppUuid, id: Uuid) -> Result<()> {
        let build = store::build::get(&mut *self.api.sql().await?, app_id, id).await?;
        match build.state {
            BuildState::Queued | BuildState::Running => self.set(PreviewState::Building, String::new()),
            BuildState::Succeeded => {
                self.copy_schedules(app_id).await?;
                self.set(PreviewState::Ready, String::new());
            }
            BuildState::Cancelled => self.set(PreviewState::Failed, "the build was cancelled".to_owned()),
            BuildState::Failed => {
                let text = format!("the build has failed, as `flynn -a {} deploy log` shows", self.preview.app_name);
                self.set(PreviewState::Failed, format!("{text}: {}", build.error));
            }
        }
        Ok(())
    }

    /// A schedule's command may have a secret, so a fork gets none.
    async fn copy_schedules(&self, app_id: AppUuid) -> Result<()> {
        let mut change = self.api.change().await?;
        let is_wanted = self.parent.settings.schedules && !self.preview.request.is_fork;
        if !is_wanted || !store::schedule::of_app(change.sql(), app_id).await?.is_empty() {
            return Ok(());
        }

        for schedule in store::schedule::of_app(change.sql(), self.parent.owned.id).await? {
            let next_at = Times::of(&schedule)?.next_after(Utc::now()).map(Into::into);
            store::schedule::insert(change.sql(), app_id, &Schedule { next_at, from_app_json: false, ..schedule })
                .await?;
        }
        change.commit().await?;
        self.api.wakeups.schedules.wake();
        Ok(())
    }
}
