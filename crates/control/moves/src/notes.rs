//! The data of a move. It is a stored format, which the controllers of two versions read during an update.

use flynn_core::app_data::attachments;
use flynn_instances::tenant;
use flynn_store::{self as store, HasUuid as _, Result, invalid};
use flynn_types::controller::{App, Formation, ResourceAttachment, ScaleRequest};
use flynn_types::engine::ResourceOptions;
use flynn_types::error::ApiError;
use flynn_types::operation::MoveTarget;
use serde::{Deserialize, Serialize};
use sqlx::PgConnection;

use crate::own_variables;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notes {
    pub(crate) resource_id: String,
    pub(crate) target: MoveTarget,
    /// The memory for the team's quota. `None` if the author may exceed quotas.
    pub(crate) quota_memory_bytes: Option<i64>,
    /// Set from the scale to zero until the app has its counts again.
    pub(crate) pause: Option<Pause>,
    /// The requests for which the current step waits.
    pub(crate) scale_requests: Vec<ScaleRequest>,
    /// The id of the tenant that an attempt has begun to load.
    pub(crate) tenant: Option<String>,
    pub(crate) has_switched: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Pause {
    /// The app's current release when it was stopped.
    pub(crate) release_id: String,
    /// The formations that were scaled to zero, with their former counts. `flynn_store::team::usage` reads them too.
    pub(crate) before: Vec<Formation>,
    /// All formations right afterwards. Their `updated_at` also reveals a scale up and down again.
    pub(crate) after: Vec<Formation>,
}

impl Notes {
    pub(crate) fn options(&self) -> ResourceOptions {
        ResourceOptions {
            dedicated: self.target.dedicated,
            memory_bytes: self.target.memory_bytes,
            copy_of: Some(self.resource_id.clone()),
            ..ResourceOptions::default()
        }
    }

    /// Returns the resource's attachment, or the reason why it cannot be moved now. The caller holds the app's lock.
    pub(crate) async fn check_movable(&self, sql: &mut PgConnection, app: &App) -> Result<ResourceAttachment> {
        let attached = attachments::settle(sql, app).await?;
        let Some(attachment) = attached.into_iter().find(|it| it.resource.id == self.resource_id) else {
            return Err(ApiError::object_not_found(format!("{} has no resource {}", app.name, self.resource_id)).into());
        };

        if attachment.resource.apps.len() > 1 {
            return Err(invalid(
                "",
                "other apps use this resource too: detach it there, and attach the new one afterwards",
            ));
        }
        if store::deployment::has_unfinished(sql, app.uuid()?).await? {
            return Err(
                ApiError::conflict(format!("{} is being deployed: move the resource afterwards", app.name)).into()
            );
        }
        tenant::check_loaded(sql, &attachment.resource).await?;
        own_variables::check(sql, app, &attachment).await?;
        Ok(attachment)
    }
}
