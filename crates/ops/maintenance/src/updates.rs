//! Looks for a new release in the host's repository, downloads it, and starts the update.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use flynn_http::Failure;
use flynn_release::{Repository, Source, Stamp, Version};
use flynn_types::error::with_causes;
use flynn_types::maintenance::{Activity, ActivityState, NewUpdate, ReleaseOffer};
use flynn_update::{Progress, Selection, Update, Usage};

use crate::state::{Shared, refused, unavailable};

/// A page waits for this, and a firewall may drop the packets to the repository silently.
const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(20);
const NO_REPOSITORY: &str =
    "the hosts know no repository: copy the new bundle to one of them, and type there flynn-host update --tarball FILE";

pub(crate) async fn progress(shared: &Shared) -> Result<Option<Activity>, Failure> {
    // In this order, because the download's entry goes only after the update is recorded.
    let download = shared.download.lock().clone();
    let state = flynn_update::State::read(&shared.cluster).await.map_err(unavailable)?;
    if let Some((version, activity)) = download
        && state.running().is_none()
        && (activity.state == ActivityState::Running || state.completed < Some(version))
    {
        return Ok(Some(activity));
    }

    // A later update has overtaken the failure.
    shared
        .download
        .lock()
        .take_if(|(_, activity)| activity.state == ActivityState::Failed && state.running().is_some());
    // A new cluster records its first version as an update that has replaced no daemon.
    let is_news = |update: &Update| !update.is_finished || update.failure.is_some() || update.has_replaced_daemons();
    Ok(state.update.filter(is_news).map(activity))
}

fn activity(update: Update) -> Activity {
    let Update { version, progress, .. } = &update;
    let (state, text) = match (update.is_finished, &update.failure, &update.last_error) {
        (true, None, _) => (ActivityState::Done, format!("the cluster runs {version}")),
        (true, Some(reason), _) => {
            (ActivityState::Failed, format!("the update to {version} failed and was undone: {reason}"))
        }
        (false, Some(reason), _) => {
            (ActivityState::Running, format!("returning to the old version, because {reason}; {progress}"))
        }
        (false, None, Some(err)) => (ActivityState::Running, format!("{progress}; the last attempt failed: {err}")),
        (false, None, None) if progress.is_empty() => (ActivityState::Running, format!("updating to {version}")),
        (false, None, None) => (ActivityState::Running, progress.clone()),
    };
    Activity { state, text }
}

pub(crate) async fn offer(State(shared): State<Arc<Shared>>) -> Json<ReleaseOffer> {
    let mut offer = ReleaseOffer { running: Stamp::own().map(|stamp| stamp.version.to_string()), ..Default::default() };
    match find_update(&shared).await {
        Ok(found) => offer.available = found.map(|(_, version)| version.to_string()),
        Err(obstacle) => offer.obstacle = obstacle,
    }
    Json(offer)
}

/// Returns the version of the host's channel, unless the cluster runs it. The error is a sentence for the operator.
async fn find_update(shared: &Shared) -> Result<Option<(Repository, Version)>, String> {
    let store = &shared.store;
    let location = store.repository().map_err(|err| with_causes(&err))?.ok_or(NO_REPOSITORY)?;
    let asking = async {
        let repository = Repository::open(Source::parse(&location), &store.trust()).await?;
        let version = repository.channel(&store.channel()?).await?;
        Ok::<_, flynn_release::ReleaseError>((repository, version))
    };
    let answer = tokio::time::timeout(REPOSITORY_TIMEOUT, asking).await;
    let (repository, version) =
        answer.map_err(|_| "the repository does not answer")?.map_err(|err| with_causes(&err))?;

    // A cluster from a bundle may be ahead of its channel.
    if Stamp::own().is_some_and(|stamp| stamp.version > version) {
        return Ok(None);
    }
    let state = check_no_maintenance(shared).await?;
    shared.cluster.check_health().await?;
    if !state.needs_update(&shared.cluster, version, false).await? {
        return Ok(None);
    }

    shared.lifecycle.check_databases_can_be_updated().await.map_err(|err| with_causes(&err))?;
    Ok(Some((repository, version)))
}

/// Fails while an update or a patch runs. Otherwise returns the stored state of updates.
async fn check_no_maintenance(shared: &Shared) -> Result<flynn_update::State, String> {
    let state = flynn_update::State::read(&shared.cluster).await.map_err(|err| with_causes(&err))?;
    if let Some(update) = state.running() {
        return Err(format!("the update to {} is running", update.version));
    }
    if shared.lifecycle.roster().await.map_err(|err| with_causes(&err))?.running_patch().is_some() {
        return Err("a patch is running".to_owned());
    }
    Ok(state)
}

pub(crate) async fn start(
    State(shared): State<Arc<Shared>>,
    flynn_http::Json(request): flynn_http::Json<NewUpdate>,
) -> Result<(), Failure> {
    let found = find_update(&shared).await.map_err(|reason| refused(format!("nothing was updated: {reason}")))?;
    let (repository, version) = found.ok_or_else(|| refused("the cluster is up to date"))?;
    if version.to_string() != request.version {
        return Err(refused(format!("the repository offers {version}, not {:?}", request.version)));
    }

    {
        let mut download = shared.download.lock();
        if download.as_ref().is_some_and(|(_, activity)| activity.state == ActivityState::Running) {
            return Err(refused("a release is being downloaded already"));
        }
        *download = Some((version, Activity { state: ActivityState::Running, text: format!("downloading {version}") }));
    }

    // The download blocks on the disk, so it gets a thread.
    let runtime = tokio::runtime::Handle::current();
    tokio::spawn(flynn_tasks::blocking(move || {
        let result = runtime.block_on(download_and_start(&shared, &repository, version));
        let failed = |reason| Activity { state: ActivityState::Failed, text: format!("nothing was updated: {reason}") };
        *shared.download.lock() = result.err().map(|reason| (version, failed(reason)));
    }));
    Ok(())
}

async fn download_and_start(shared: &Shared, repository: &Repository, version: Version) -> Result<(), String> {
    let mut show = |Progress { done, total }| {
        let text = format!("downloading {version}: {} of {} MB", done >> 20, total >> 20);
        *shared.download.lock() = Some((version, Activity { state: ActivityState::Running, text }));
    };
    let controller = shared.cluster.controller().await.map_err(|err| with_causes(&err))?;
    let selection = Selection::InUse(Usage::read(&controller).await.map_err(|err| with_causes(&err))?);
    let mirrors = shared.cluster.mirrors(Some(version)).await;
    shared
        .store
        .download(repository, version, &selection, &mirrors, &mut show)
        .await
        .map_err(|err| with_causes(&err))?;

    // A download can take an hour, in which much may have changed. Health is no condition here: the download's own load
    // can make a small server miss a probe, and the update waits for health before it changes anything.
    let checked = check_no_maintenance(shared).await?;
    if !checked.needs_update(&shared.cluster, version, false).await? {
        return Ok(());
    }

    let begin = |stored: Option<flynn_update::State>| {
        let stored = stored.unwrap_or_default();
        (stored == checked).then(|| flynn_update::State { update: Some(Update::to(version)), ..stored })
    };
    let written = flynn_update::State::document(&shared.cluster).update(begin).await;
    written.map_err(|err| with_causes(&err))?.map(drop).ok_or_else(|| "another update has started".to_owned())
}
