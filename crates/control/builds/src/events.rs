//! Turns the event of a repository into a queued build, or into a request for a preview.

use flynn_core::{ApiState, audit};
use flynn_store::access::OwnedApp;
use flynn_store::repository::Connection;
use flynn_store::{self as store, Change, Result};
use flynn_types::preview::PreviewSettings;
use flynn_types::source::{RepositorySettings, Source, SourceKind};
use uuid::Uuid;

use crate::delivery::Recipient;
use crate::pull_request::{self, PullRequest};
use crate::queue;
use crate::webhook::{Delivery, Event};

/// An app with a repository of its own.
pub(crate) struct ConnectedApp {
    connection: Connection,
    owned: OwnedApp,
}

impl Recipient for ConnectedApp {
    async fn load(api: &ApiState, id: Uuid) -> Result<Self> {
        let sql = &mut *api.sql().await?;
        let connection = store::repository::get(sql, id).await?;
        let owned = store::access::find(sql, &connection.app_id.to_string()).await?;
        audit::concerns_app(&owned, false);
        Ok(Self { connection, owned })
    }

    fn secret(&self) -> &str {
        self.connection.signing_key.expose()
    }

    async fn handle(self, api: &ApiState, event: &Event<'_>) -> Result<&'static str> {
        let Self { connection, owned } = self;
        let RepositorySettings { url, branch, .. } = connection.settings;

        let mut change = api.change().await?;
        let for_previews = update_previews(&mut change, &owned, &url, &branch, event).await?;
        let outcome = match Delivery::of(event, &branch) {
            Delivery::Ignored(reason) => for_previews.unwrap_or(reason),
            Delivery::Push { .. } if owned.is_protected && !connection.is_from_admin => {
                "Nothing was deployed: the app is protected, so an admin has to connect the repository again."
            }
            Delivery::Push { author } => {
                audit::describe(format!("Push to {branch}"));
                queue::enqueue(
                    &mut change,
                    owned.id,
                    &Source { kind: SourceKind::Git, location: url, branch },
                    &author,
                )
                .await?;
                audit::with(|draft| (draft.is_due, draft.entry.actor) = (true, author));
                "A build was queued."
            }
        };
        store::repository::record_delivery(change.sql(), connection.id, outcome).await?;
        change.commit().await?;

        api.wakeups.builds.wake();
        api.wakeups.previews.wake();
        Ok(outcome)
    }
}

/// Opens, updates or closes a preview of a parent that runs `branch`. Returns a sentence if the event is about a preview.
pub async fn update_previews(
    change: &mut Change,
    parent: &OwnedApp,
    url: &str,
    branch: &str,
    event: &Event<'_>,
) -> Result<Option<&'static str>> {
    if let Some(pull_request) = pull_request::read(event)? {
        return request_preview(change, parent, url, branch, pull_request).await.map(Some);
    }

    let Some(push) = &event.push else { return Ok(None) };
    let has_preview = store::preview::follow_branch(change.sql(), parent.id, &push.branch, push.is_deletion).await?;
    Ok(has_preview.then_some("The branch's preview follows this push."))
}

async fn request_preview(
    change: &mut Change,
    parent: &OwnedApp,
    url: &str,
    branch: &str,
    pull: PullRequest,
) -> Result<&'static str> {
    if PreviewSettings::of(&parent.app.meta).is_none() {
        return Ok("The app has no previews: `flynn preview on` turns them on.");
    }
    if !pull.is_closed && !pull.has_new_code {
        return Ok("The pull request has no new code.");
    }

    // A request that has got another base loses its preview.
    let is_closed = pull.is_closed || pull.base != branch;
    let name = format!("pr-{}", pull.request.number.unwrap_or_default());
    let is_new =
        store::preview::put(change.sql(), parent.id, url, &name, &pull.request, is_closed, Some(pull.updated_at))
            .await?;
    if pull.base != branch {
        return Ok("The pull request is for another branch.");
    }
    if !is_new {
        return Ok("This event is repeated, or a later one has come first.");
    }

    audit::describe(format!("{} the preview {name}", if is_closed { "Close" } else { "Ask for" }));
    audit::with(|draft| (draft.is_due, draft.entry.actor) = (true, pull.request.author));
    Ok(if is_closed { "The preview is being deleted." } else { "A preview was requested." })
}
