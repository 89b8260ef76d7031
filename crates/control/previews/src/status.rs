//! Shows the state of a preview at its pull request, as a status of the commit.
//!
//! The token goes only to the address that was stored with it, never to one from a webhook's payload.

use std::time::Duration;

use axum::http::{Request, StatusCode, header};
use chrono::{TimeDelta, Utc};
use flynn_core::ApiState;
use flynn_core::routes::dashboard;
use flynn_http::{Client, path_segment};
use flynn_types::error::with_causes;
use flynn_types::preview::PreviewState;
use serde_json::json;
use url::Url;

use crate::parent::Parent;
use crate::table::StoredPreview;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: TimeDelta = TimeDelta::minutes(2);

/// The news about one commit.
#[derive(Clone, Copy)]
enum Status {
    Preview(PreviewState),
    /// A newer commit has arrived before this one had a result.
    Superseded,
}

/// Sends the statuses of one parent in one pass.
pub(crate) struct Reporter<'a> {
    api: &'a ApiState,
    parent: &'a Parent,
    /// The newest commits of all previews.
    heads: Vec<String>,
    has_failed: bool,
}

impl<'a> Reporter<'a> {
    pub(crate) fn new(api: &'a ApiState, parent: &'a Parent, previews: &[StoredPreview]) -> Self {
        let heads = previews.iter().map(|preview| preview.request.commit.clone()).collect();
        Self { api, parent, heads, has_failed: false }
    }

    /// Sends the preview's state unless the provider has it. After a failure, the other previews wait for the next pass.
    pub(crate) async fn report(&mut self, preview: &mut StoredPreview) {
        if self.has_failed || self.parent.origin.status_url.is_empty() || preview.request.number.is_none() {
            return;
        }

        let progress = &preview.progress;
        let status = Status::Preview(progress.state);
        let subject = format!("{} {}", preview.request.commit, status.description());
        let is_retry_due = !progress.status_error.is_empty() && progress.reported_at + RETRY_DELAY < Utc::now();
        if subject == progress.reported && !is_retry_due {
            return;
        }

        if let Some(commit) = self.superseded_commit(preview) {
            // A forced push may have removed that commit, so a failure must not hold up the status of the new commit.
            _ = self.send(preview, commit, Status::Superseded).await;
        }

        let error = self.send(preview, &preview.request.commit, status).await.err();
        self.has_failed = error.is_some();
        preview.progress.status_error = error.unwrap_or_default();
        preview.progress.reported = subject;
        preview.progress.reported_at = Utc::now();
    }

    /// Returns the commit that was last reported, if it is still pending and no pull request will report its result.
    fn superseded_commit<'p>(&self, preview: &'p StoredPreview) -> Option<&'p str> {
        let (commit, description) = preview.progress.reported.split_once(' ')?;
        let results = [PreviewState::Ready, PreviewState::Failed].map(|state| Status::Preview(state).description());
        let is_head = self.heads.iter().any(|head| head == commit);
        (!is_head && !results.contains(&description)).then_some(commit)
    }

    async fn send(&self, preview: &StoredPreview, commit: &str, status: Status) -> Result<(), String> {
        let sent = tokio::time::timeout(REQUEST_TIMEOUT, self.post(preview, commit, status)).await;
        sent.map_err(|_| "the provider does not answer")?
    }

    async fn post(&self, preview: &StoredPreview, commit: &str, status: Status) -> Result<(), String> {
        let origin = &self.parent.origin;
        let provider = preview.request.provider.as_str();
        let repository = web_address(&origin.status_url).ok_or("the repository's address is invalid")?;
        let state = status.state_at(provider);

        let mut body = json!({
            "state": state,
            "context": format!("flynn/{}", self.parent.owned.app.name),
            "description": status.description(),
            "target_url": self.link(preview).await.map_err(|err| err.to_string())?,
        });
        // GitLab looks for a branch with the commit, and the commit of a fork is on none. Naming the branch of another request
        // could create a second pipeline, whose success would hide a failure of the first.
        if provider == "GitLab" && preview.request.is_fork {
            body["ref"] = json!(format!("refs/merge-requests/{}/head", preview.request.number.unwrap_or_default()));
        }

        let request = Request::post(endpoint(provider, &repository, commit))
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::AUTHORIZATION, format!("Bearer {}", origin.status_token.expose()));
        let request = request.body(body.to_string().into()).map_err(|err| err.to_string())?;
        let client = Client::with_egress("", &flynn_notifications::team_egress(self.api).await?);
        match client.open_as_is(request).await.map_err(|err| with_causes(&err))?.status() {
            status if status.is_success() => Ok(()),
            // GitLab refuses a status that does not move on from the previous one.
            StatusCode::BAD_REQUEST if provider == "GitLab" && ["pending", "running"].contains(&state) => Ok(()),
            status => {
                Err(format!("{provider} answered {status}: check the token and the address of `flynn preview token`"))
            }
        }
    }

    /// Until the preview runs, the link leads to the dashboard.
    async fn link(&self, preview: &StoredPreview) -> flynn_store::Result<Option<String>> {
        if preview.progress.state == PreviewState::Ready && !preview.progress.url.is_empty() {
            return Ok(Some(preview.progress.url.clone()));
        }
        let domain = dashboard::preferred(self.api, &mut *self.api.sql().await?).await?;
        Ok(domain.map(|domain| format!("https://{domain}/apps/{}/previews", self.parent.owned.app.name)))
    }
}

impl Status {
    fn state_at(self, provider: &str) -> &'static str {
        match (self, provider) {
            (Self::Preview(PreviewState::Ready), _) => "success",
            (Self::Preview(PreviewState::Failed), "GitLab") => "failed",
            (Self::Preview(PreviewState::Failed), _) => "failure",
            (Self::Preview(PreviewState::Preparing | PreviewState::Building), "GitLab") => "running",
            (Self::Preview(_), _) => "pending",
            (Self::Superseded, "GitLab") => "canceled",
            // GitHub has no neutral state, and a success would let a commit that never ran pass a required check.
            (Self::Superseded, _) => "error",
        }
    }

    /// Everybody who can see the repository reads this, so it has no details. `Progress::reported` stores it.
    fn description(self) -> &'static str {
        match self {
            Self::Preview(PreviewState::Waiting | PreviewState::Deleting) => "The preview is waiting",
            Self::Preview(PreviewState::NeedsApproval) => "A member of the team has to approve this commit",
            Self::Preview(PreviewState::Preparing | PreviewState::Building) => "The preview is being deployed",
            Self::Preview(PreviewState::Ready) => "The preview is ready",
            Self::Preview(PreviewState::Failed) => "The preview has failed",
            Self::Superseded => "A newer commit has replaced this one",
        }
    }
}

/// Returns the web address of the repository with this git or web address.
pub(crate) fn web_address(address: &str) -> Option<Url> {
    let address = address.trim_end_matches('/').trim_end_matches(".git");
    let url = Url::parse(address).or_else(|_| Url::parse(&format!("ssh://{}", address.replacen(':', "/", 1)))).ok()?;
    let origin = match url.scheme() {
        "http" | "https" => url.origin().ascii_serialization(),
        _ => format!("https://{}", url.host_str()?),
    };
    Url::parse(&format!("{origin}{}", url.path())).ok().filter(|url| url.path().matches('/').count() >= 2)
}

fn endpoint(provider: &str, repository: &Url, commit: &str) -> String {
    let origin = repository.origin().ascii_serialization();
    let path = repository.path();
    if provider == "GitLab" {
        return format!("{origin}/api/v4/projects/{}/statuses/{commit}", path_segment(&path[1..]));
    }

    // The last two segments are the owner and the name. Gitea may be installed below a path.
    let (root, name) = path.split_at(path.rmatch_indices('/').nth(1).map_or(0, |(position, _)| position));
    let host = repository.host_str().unwrap_or_default();
    let api = match provider {
        "GitHub" if host == "github.com" || host.ends_with(".ghe.com") => format!("https://api.{host}"),
        "GitHub" => format!("{origin}/api/v3"),
        _ => format!("{origin}{root}/api/v1"),
    };
    format!("{api}/repos{name}/statuses/{commit}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_provider_gets_its_status_where_its_api_is() {
        for (provider, address, expected) in [
            ("GitHub", "git@github.com:me/shop.git", "https://api.github.com/repos/me/shop"),
            ("GitHub", "https://git.example.com/me/shop/", "https://git.example.com/api/v3/repos/me/shop"),
            ("GitLab", "ssh://git@example.com:2222/a/b/shop.git", "https://example.com/api/v4/projects/a%2Fb%2Fshop"),
            ("Gitea", "http://example.com:3000/git/me/shop.git", "http://example.com:3000/git/api/v1/repos/me/shop"),
        ] {
            assert_eq!(endpoint(provider, &web_address(address).unwrap(), "c"), format!("{expected}/statuses/c"));
        }
        assert_eq!(web_address("https://example.com"), None);
    }
}
