//! The stream that schedulers follow.

use std::collections::VecDeque;

use axum::response::Response;
use flynn_core::{ApiState, formations};
use flynn_store as store;
use flynn_store::event::{Filter, StoredEvent};
use flynn_store::{AppUuid, ReleaseUuid, Result};
use flynn_types::controller::{App, EventType, ExpandedFormation, ScaleRequest};

use crate::api::watch::{self, Watchable};

pub(super) fn stream(api: ApiState, since: Option<String>) -> Response {
    watch::stream::<Formations>(api, since)
}

struct Formations;

impl Watchable for Formations {
    type Object = ExpandedFormation;

    fn filter() -> Filter {
        Filter::of_kinds(&[EventType::ScaleRequest, EventType::App])
    }

    async fn initial(api: &ApiState, since: chrono::DateTime<chrono::Utc>) -> Result<VecDeque<Self::Object>> {
        let mut sql = api.sql().await?;
        let formations = store::formation::since(&mut sql, since).await?;
        Ok(formations::expand(&mut sql, formations).await?.into())
    }

    /// Returns the current formation, so that duplicate or late events are harmless.
    async fn changed(api: &ApiState, event: &StoredEvent) -> Result<Option<Self::Object>> {
        if event.kind == EventType::App.as_str() {
            return with_new_settings(api, event).await;
        }

        let Some(request) = event.data::<ScaleRequest>() else { return Ok(None) };
        let mut sql = api.sql().await?;
        let app_id = AppUuid::parse(&request.app_id)?;
        let release_id = ReleaseUuid::parse(&request.release_id)?;
        let found = store::formation::find(&mut sql, app_id, release_id).await?;
        let Some(found) = found else { return Ok(None) };
        Ok(formations::expand(&mut sql, vec![found]).await?.pop())
    }
}

/// A change of an app that concerns schedulers also touches the app's formation.
async fn with_new_settings(api: &ApiState, event: &StoredEvent) -> Result<Option<ExpandedFormation>> {
    let Some(app) = event.data::<App>() else { return Ok(None) };
    let Ok(release_id) = ReleaseUuid::parse(&app.release_id) else { return Ok(None) };

    let mut sql = api.sql().await?;
    match store::formation::find(&mut sql, AppUuid::parse(&app.id)?, release_id).await? {
        Some(found) if found.formation.updated_at >= app.updated_at => {
            Ok(formations::expand(&mut sql, vec![found]).await?.pop())
        }
        _ => Ok(None),
    }
}
