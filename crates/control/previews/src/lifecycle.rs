//! Takes one preview from its request to a running app, one step in each pass.

use chrono::Utc;
use flynn_core::ApiState;
use flynn_core::schedule_times::Times;
use flynn_store::{self as store, AppUuid, HasUuid as _, Result};
use flynn_types::controller::Schedule;
use flynn_types::preview::PreviewState;
use flynn_types::source::{BuildState, Source, SourceKind};
use uuid::Uuid;

use crate::child;
use crate::parent::Parent;
use crate::seeds::Seeds;
use crate::set_up::{self, Notes};
use crate::table::{Progress, StoredPreview};

/// Closes a preview whose time is over, and purges the app of a closed one. Returns whether the preview is still wanted.
pub(crate) async fn remove_if_over(
    api: &ApiState,
    parent: Option<&Parent>,
    preview: &mut StoredPreview,
) -> Result<bool> {
    // People keep a preview's app by protecting it, or by moving it to another team.
    let mut is_lost = false;
    if let Some(id) = preview.app_id {
        let owned = store::access::get_all(&mut *api.sql().await?, &[id]).await?.pop();
        is_lost = owned.is_none_or(|owned| owned.is_protected || owned.team != preview.team);
    }

    // A request that is opened again during the deletion gets a new app afterwards.
    if preview.progress.state != PreviewState::Deleting {
        let is_valid = parent.is_some_and(|parent| {
            let has_same_origin =
                parent.owned.team == preview.team && parent.connection.settings.url == preview.git_url;
            has_same_origin && preview.expires_at(&parent.settings) > Utc::now()
        });
        if is_valid && !is_lost && !preview.is_closed {
            return Ok(true);
        }
        if !preview.close(&mut *api.sql().await?).await? {
            return Ok(false);
        }
        preview.progress.state = PreviewState::Deleting;
        preview.save(&mut *api.sql().await?).await?;
    }

    match preview.app_id {
        Some(id) if !is_lost => child::purge(api, id).await?,
        _ => {
            if let Some(id) = preview.app_id.take() {
                child::make_ordinary(api, id).await?;
            }
            preview.progress = Progress::default();
            preview.save(&mut *api.sql().await?).await?;
        }
    }
    Ok(false)
}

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
            Some("the seed has failed, and `flynn preview seed` tries again".to_owned())
        }
    }

    async fn take_next_step(&mut self) -> Result<()> {
        let Progress { operation_id, is_set_up, build_id, .. } = self.preview.progress;
        match (self.preview.app_id.zip(operation_id), build_id) {
            (None, _) => self.begin_set_up().await,
            (Some((app_id, id)), _) if !is_set_up => self.watch_set_up(app_id, id).await,
            (Some((app_id, _)), None) => self.begin_build(app_id).await,
            (Some((app_id, _)), Some(id)) => self.watch_build(app_id, id).await,
        }
    }

    async fn begin_set_up(&mut self) -> Result<()> {
        let request = self.preview.request.clone();
        let (mut change, app_id) = if let Some(app_id) = self.preview.app_id {
            (self.api.change().await?, app_id)
        } else {
            let (mut change, app) = child::begin(self.api, self.parent, &self.preview.name).await?;
            self.preview.progress.url =
                child::add_routes(self.api, &mut change, self.parent, &app, request.is_fork).await?;
            self.preview.app_name.clone_from(&app.name);
            (change, app.uuid()?)
        };

        let seed = self.seeds.usable().filter(|_| self.parent.gives_data(request.is_fork));
        let env = [
            ("FLYNN_PREVIEW", self.preview.name.clone()),
            ("FLYNN_PREVIEW_URL", self.preview.progress.url.clone()),
            ("FLYNN_PREVIEW_BRANCH", request.branch),
        ];
        let notes = Notes {
            parent_id: self.parent.owned.id.0,
            is_fork: request.is_fork,
            data_from: seed.and_then(|seed| seed.app_id).map(|id| id.0),
            env: env.map(|(name, value)| (name.to_owned(), value)).into(),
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
            Some(Ok(())) => {
                self.preview.progress.is_set_up = true;
                self.begin_build(app_id).await?;
            }
        }
        Ok(())
    }

    /// A pull request is fetched by its commit, because its branch may have moved since the approval.
    async fn begin_build(&mut self, app_id: AppUuid) -> Result<()> {
        let request = &self.preview.request;
        let branch =
            if request.number.is_some() { request.commit.clone() } else { format!("refs/heads/{}", request.branch) };
        let source = Source { kind: SourceKind::Git, location: self.preview.git_url.clone(), branch };

        let mut change = self.api.change().await?;
        for key in store::host_key::of_app(change.sql(), self.parent.owned.id).await? {
            store::host_key::insert(change.sql(), app_id, &key).await?;
        }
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
