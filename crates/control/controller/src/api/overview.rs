//! Condensed views: the health of apps, an app's timeline, and the cluster's report.

use std::sync::Arc;

use axum::extract::State;
use axum::{Extension, Json};
use flynn_core::ApiState;
use flynn_core::auth::{Authorized, Caller, Permission};
use flynn_endpoints::{Endpoints, Page, QueryInput};
use flynn_monitoring::RecentRequests;
use flynn_store as store;
use flynn_store::access::OwnedApp;
use flynn_store::{Error, HasUuid, Result};
use flynn_types::access::Action;
use flynn_types::controller::{HistoryEntry, ReleaseStatus};
use flynn_types::overview::{AppSummary, TimelineEntry, TimelineKind};
use flynn_types::report::ClusterReport;
use flynn_types::source::{Build, BuildState};

const DEFAULT_ENTRIES: u16 = 50;
const MAX_ENTRIES: u16 = 1000;

pub(super) fn endpoints() -> Endpoints {
    Endpoints::new()
        .get("/app-summaries", Permission::AnyCaller, "All apps with their health, newest first", list)
        .query::<Page>()
        .get("/apps/{app}/summary", Permission::App(Action::Read), "An app with its health", read)
        .get(
            "/apps/{app}/timeline",
            Permission::App(Action::Read),
            "Deploys, crashes and changes, newest first",
            timeline,
        )
        .query::<TimelineQuery>()
        .get("/cluster/report", Permission::Cluster, "Hosts, database peers and advice", report)
}

async fn list(
    State(api): State<ApiState>,
    Extension(cache): Extension<Arc<RecentRequests>>,
    caller: Caller,
    QueryInput(page): QueryInput<Page>,
) -> Result<Json<Vec<AppSummary>>> {
    let apps = caller.apps(&mut *api.sql().await?, Action::Read).await?;
    Ok(Json(summarize(&api, &cache, &caller, page.of(apps, |owned| owned.app.id.clone())?).await?))
}

async fn read(
    State(api): State<ApiState>,
    Extension(cache): Extension<Arc<RecentRequests>>,
    caller: Caller,
    Authorized(app): Authorized,
) -> Result<Json<AppSummary>> {
    let owned = store::access::get(&mut *api.sql().await?, app.uuid()?).await?;
    Ok(Json(summarize(&api, &cache, &caller, vec![owned]).await?.pop().ok_or(Error::NotFound)?))
}

async fn summarize(
    api: &ApiState,
    cache: &Arc<RecentRequests>,
    caller: &Caller,
    apps: Vec<OwnedApp>,
) -> Result<Vec<AppSummary>> {
    let ids: Vec<_> = apps.iter().map(|owned| owned.id).collect();
    let reading =
        async { store::health::summaries(&mut *api.sql().await?, &ids, &api.config.default_route_domain).await };
    let (stored, requests) = tokio::join!(reading, flynn_monitoring::recent_requests(api, cache));
    let mut stored = stored?;

    let summaries = apps.iter().map(|owned| AppSummary {
        id: owned.app.id.clone(),
        name: owned.app.name.clone(),
        team: owned.team.clone(),
        is_system: owned.app.is_system(),
        is_protected: owned.is_protected,
        git_url: format!("https://git.{}/{}.git", api.config.default_route_domain, owned.app.name),
        requests: requests.get(&owned.app.id).cloned().unwrap_or_default(),
        actions: Action::ALL.iter().copied().filter(|action| caller.may(*action, owned)).collect(),
        ..stored.remove(&owned.app.id).unwrap_or_default()
    });
    Ok(summaries.collect())
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct TimelineQuery {
    /// The most entries to return, up to 1,000. The default is 50.
    count: Option<u16>,
}

async fn timeline(
    State(api): State<ApiState>,
    Authorized(app): Authorized,
    QueryInput(query): QueryInput<TimelineQuery>,
) -> Result<Json<Vec<TimelineEntry>>> {
    let count = query.count.unwrap_or(DEFAULT_ENTRIES).min(MAX_ENTRIES);
    let (sql, id) = (&mut *api.sql().await?, app.uuid()?);

    // A crash loop must not push out the deploy that has caused it.
    let mut entries = store::health::crashes(sql, id, count.div_ceil(4).into()).await?;
    entries.extend(store::health::changes(sql, id, count.into()).await?);
    entries.extend(store::history::list(sql, id, None).await?.into_iter().filter_map(release_entry));
    entries.extend(store::build::of_app(sql, id).await?.into_iter().filter_map(build_entry));

    entries.sort_by_key(|entry| std::cmp::Reverse(entry.time));
    // Clients repeat the request for a restart until the job has stopped.
    entries.dedup_by(|one, other| {
        one.kind == TimelineKind::Restart && (&one.text, &one.author) == (&other.text, &other.author)
    });
    entries.truncate(count.into());
    Ok(Json(entries))
}

fn release_entry(entry: HistoryEntry) -> Option<TimelineEntry> {
    (entry.status != ReleaseStatus::Created).then(|| TimelineEntry {
        time: entry.created_at.unwrap_or_default(),
        kind: TimelineKind::Release,
        text: entry.description,
        author: entry.author,
        is_failure: entry.status == ReleaseStatus::Failed,
        object_id: entry.number.to_string(),
    })
}

/// A build that has led to a release appears as that release.
fn build_entry(build: Build) -> Option<TimelineEntry> {
    build.release.is_empty().then(|| TimelineEntry {
        time: build.created_at,
        kind: TimelineKind::Build,
        text: format!("Build {}", build.state),
        author: build.author,
        is_failure: build.state == BuildState::Failed,
        object_id: build.id,
    })
}

async fn report(State(api): State<ApiState>) -> Result<Json<ClusterReport>> {
    Ok(Json(flynn_notifications::cluster_report(&api).await?))
}
