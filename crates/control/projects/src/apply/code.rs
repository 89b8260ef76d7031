//! Has gitreceive fetch or build an app's code, through the queue of builds.

use flynn_project_types::receiver::{BUILD_SUFFIX, Code};
use flynn_store::{self as store, Result};
use flynn_types::error::ApiError;
use flynn_types::source::{BuildState, LOST_BUILD_ERROR, Source, SourceKind};
use sqlx::PgConnection;
use uuid::Uuid;

use super::step::{POLL_INTERVAL, Step, failure};
use crate::table;

const MAX_LOST_BUILDS: u8 = 3;

impl Step<'_> {
    pub(super) async fn build(&mut self, service: &str) -> Result<()> {
        let is_resumed = self.notes_of(service).build_id.is_some();
        let id = match self.notes_of(service).build_id {
            Some(id) => id,
            None => self.enqueue(service).await?,
        };

        let owned = self.project.member(service)?.owned.clone();
        loop {
            let build = store::build::get(&mut *self.api.sql().await?, owned.id, id).await?;

            // A build needs the controllers, so the death of one may be the cause of its failure.
            let is_lost = is_resumed || build.error == LOST_BUILD_ERROR || build.error.contains("controller.discoverd");
            match build.state {
                BuildState::Queued | BuildState::Running => tokio::time::sleep(POLL_INTERVAL).await,
                BuildState::Succeeded => return Ok(()),
                BuildState::Cancelled => return Err(failure(format!("the build of {service} was cancelled"))),
                BuildState::Failed if is_lost && self.notes.apps[service].lost_builds < MAX_LOST_BUILDS => {
                    self.notes_of(service).lost_builds += 1;
                    self.notes_of(service).build_id = None;
                    self.save().await?;
                    return Err(ApiError::unavailable(format!("the build of {service} was lost")).into());
                }
                BuildState::Failed => {
                    let advice = format!("`flynn -a {} deploy log` shows the whole log", owned.app.name);
                    return Err(failure(format!("cannot get the code of {service}: {}\n{advice}", build.error)));
                }
            }
        }
    }

    async fn enqueue(&mut self, service: &str) -> Result<Uuid> {
        let mut order = self.order.builds[service].clone();
        if order.image.is_empty() && order.dockerfile.is_empty() {
            // As in a push, the build gets the app's variables.
            let cluster = self.cluster().await?;
            let release = self.target(&cluster, service).state(&cluster.apps[service], None).release;
            let data = flynn_core::app_data::AppData::of(
                &mut *self.api.sql().await?,
                &self.project.member(service)?.owned.app,
            )
            .await?;
            order.env = data.add_to(release).env.into_iter().chain(order.env).collect();
        }

        let origin = self.order.goal.sources[service].trim_start_matches("image ");
        let source =
            Source { kind: SourceKind::Image, location: format!("{origin}{BUILD_SUFFIX}"), ..Source::default() };
        let mut change = self.api.change().await?;
        let build =
            store::build::insert(change.sql(), self.project.member(service)?.owned.id, &source, &self.attempt.author)
                .await?;
        let id = store::parse_uuid(&build.id)?;
        sqlx::query("INSERT INTO project_builds VALUES ($1, $2)")
            .bind(id)
            .bind(table::seal(&order))
            .execute(change.sql())
            .await?;

        self.notes_of(service).build_id = Some(id);
        self.commit(change).await?;
        self.api.wakeups.builds.wake();
        Ok(id)
    }

    pub(super) async fn cancel_build(&mut self, service: &str) -> Result<()> {
        let Some(id) = self.notes_of(service).build_id else { return Ok(()) };
        store::build::cancel(&mut *self.api.sql().await?, id).await
    }

    /// Returns the app's new code, if it gets any.
    pub(super) async fn code(&self, service: &str) -> Result<Option<Code>> {
        let Some(builder) = &self.notes.apps[service].built_by else { return Ok(None) };
        let select =
            sqlx::query("SELECT result FROM project_builds WHERE id = $1").bind(self.notes.apps[builder].build_id);
        let code: Option<Code> = table::unseal(&select.fetch_one(&mut *self.api.sql().await?).await?, "result")?;
        code.map(Some).ok_or_else(|| failure(format!("the build of {builder} has no result")))
    }

    pub(super) async fn delete_uploads(&self, sql: &mut PgConnection) -> Result<()> {
        let ids: Vec<Uuid> = self.order.builds.values().filter_map(|order| order.upload.parse().ok()).collect();
        sqlx::query("DELETE FROM project_uploads WHERE id = ANY($1)").bind(ids).execute(sql).await?;
        Ok(())
    }
}
