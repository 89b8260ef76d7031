//! The repository whose pull requests get previews: that of the app, or else the one that its project follows.

use flynn_projects::{StoredBranch, StoredProject};
use flynn_store::access::OwnedApp;
use flynn_store::{self as store, AppUuid, Error, Result};
use flynn_types::preview::PreviewSettings;
use flynn_types::secret::Secret;
use sqlx::PgConnection;

pub(crate) struct Origin {
    app_id: AppUuid,
    /// The project that each preview copies, and the app's name in its file. `None` if a preview is a single app.
    pub(crate) project: Option<(StoredProject, String)>,
    pub(crate) url: String,
    pub(crate) is_from_admin: bool,
    /// The repository's web address. Empty without a token.
    pub(crate) status_url: String,
    pub(crate) status_token: Secret,
    /// The settings that an admin has last set.
    pub(crate) approved: PreviewSettings,
}

impl Origin {
    pub(crate) async fn of(sql: &mut PgConnection, app_id: AppUuid) -> Result<Option<Self>> {
        if let Some(connection) = store::repository::of_app(sql, app_id).await? {
            return Ok(Some(Self {
                app_id,
                project: None,
                url: connection.settings.url,
                is_from_admin: connection.is_from_admin,
                status_url: connection.status_url,
                status_token: connection.status_token,
                approved: connection.approved_previews,
            }));
        }

        let Some((project, service)) = flynn_projects::previews::project_of(sql, app_id).await? else {
            return Ok(None);
        };
        let Some(branch) = project.branch.clone() else { return Ok(None) };
        let approval = branch.approved_previews.filter(|(approved_service, _)| *approved_service == service);
        Ok(Some(Self {
            app_id,
            project: Some((project, service)),
            url: branch.url,
            is_from_admin: branch.is_from_admin,
            status_url: branch.status_url,
            status_token: branch.status_token.into(),
            approved: approval.map(|(_, settings)| settings).unwrap_or_default(),
        }))
    }

    /// Returns all apps that a preview copies. Rights and protection hold for them together.
    pub(crate) fn apps<'a>(&'a self, own: &'a OwnedApp) -> Vec<&'a OwnedApp> {
        match &self.project {
            Some((project, _)) => project.members.values().map(|member| &member.owned).collect(),
            None => vec![own],
        }
    }

    pub(crate) async fn approve(&self, sql: &mut PgConnection, settings: Option<&PreviewSettings>) -> Result<()> {
        let Some((project, service)) = &self.project else {
            return store::repository::approve_previews(sql, self.app_id, settings).await;
        };

        let mut branch = StoredBranch::lock(sql, project.id).await?.ok_or(Error::NotFound)?;
        match settings {
            Some(settings) => branch.approved_previews = Some((service.clone(), settings.clone())),
            None => _ = branch.approved_previews.take_if(|(approved_service, _)| approved_service == service),
        }
        branch.save(sql, project.id).await
    }

    pub(crate) async fn set_status_token(&self, sql: &mut PgConnection, url: &str, token: &str) -> Result<()> {
        let Some((project, _)) = &self.project else {
            return store::repository::set_status_token(sql, self.app_id, url, token).await;
        };

        let mut branch = StoredBranch::lock(sql, project.id).await?.ok_or(Error::NotFound)?;
        url.clone_into(&mut branch.status_url);
        token.clone_into(&mut branch.status_token);
        branch.save(sql, project.id).await
    }
}
