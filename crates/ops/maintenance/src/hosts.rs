//! Drains, removals and patches.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use flynn_http::Failure;
use flynn_lifecycle::{Outcome, Progress};
use flynn_types::maintenance::{
    Activity, ActivityState, DatabaseServer, Maintenance, NewPatch, NewRemoval, RemovalPreview,
};
use flynn_types::roster::Absence;

use crate::state::{Shared, failure, refused, unavailable};

pub(crate) async fn progress(shared: &Shared) -> Result<Maintenance, Failure> {
    let mut roster = shared.lifecycle.roster().await.map_err(failure)?;
    let hosts = shared.cluster.hosts().await.map_err(unavailable)?;
    let mut maintenance = Maintenance::default();

    for host in hosts.iter().filter(|host| host.is_draining()) {
        let waiting = Activity { state: ActivityState::Running, text: "the drain begins".to_owned() };
        let progress = roster.drains.remove(host.id.as_str());
        maintenance.drains.insert(host.id.to_string(), progress.map_or(waiting, activity));
    }

    for (id, absence) in roster.absences.absent {
        let is_registered = hosts.iter().any(|host| host.id.as_str() == id);
        let (state, text) = match absence {
            Absence::Down | Absence::Lost => continue,
            Absence::Removed if !is_registered => (ActivityState::Done, format!("{id} is removed")),
            Absence::Removing | Absence::Removed => (ActivityState::Running, format!("removing {id}")),
        };
        maintenance.removals.insert(id, Activity { state, text });
    }

    maintenance.patch = roster.patch.map(|patch| activity(patch.progress));
    Ok(maintenance)
}

fn activity(progress: Progress) -> Activity {
    let state = match progress.outcome {
        Outcome::Running => ActivityState::Running,
        Outcome::Done => ActivityState::Done,
        Outcome::Blocked => ActivityState::Blocked,
        Outcome::Failed => ActivityState::Failed,
    };
    Activity { state, text: progress.text }
}

pub(crate) async fn databases(State(shared): State<Arc<Shared>>) -> Result<Json<Vec<DatabaseServer>>, Failure> {
    shared.lifecycle.describe_database_servers().await.map(Json).map_err(failure)
}

pub(crate) async fn drain(State(shared): State<Arc<Shared>>, Path(id): Path<String>) -> Result<(), Failure> {
    // In its own task: a client that disconnects must not leave a database handed over without the drain.
    let started = tokio::spawn(async move { shared.lifecycle.start_drain(&id, "an administrator's request").await });
    started.await.map_err(unavailable)?.map(drop).map_err(failure)
}

pub(crate) async fn undo_drain(State(shared): State<Arc<Shared>>, Path(id): Path<String>) -> Result<(), Failure> {
    let host = shared.cluster.host(&id).await.map_err(|err| refused(err.to_string()))?;
    host.client.undrain().await.map(drop).map_err(unavailable)
}

pub(crate) async fn preview_removal(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<String>,
) -> Result<Json<RemovalPreview>, Failure> {
    shared.lifecycle.preview_removal(&id).await.map(Json).map_err(failure)
}

pub(crate) async fn remove(
    State(shared): State<Arc<Shared>>,
    Path(id): Path<String>,
    flynn_http::Json(request): flynn_http::Json<NewRemoval>,
) -> Result<(), Failure> {
    shared.lifecycle.start_removal(&id, &request).await.map_err(failure)
}

pub(crate) async fn patch(
    State(shared): State<Arc<Shared>>,
    flynn_http::Json(request): flynn_http::Json<NewPatch>,
) -> Result<(), Failure> {
    let hosts = shared.lifecycle.hosts_to_patch(&request.hosts).await.map_err(failure)?;
    let written = shared.lifecycle.start_patch(hosts, request.reboot).await.map_err(failure)?;
    written.map(drop).ok_or_else(|| refused("a patch is running already"))
}

pub(crate) async fn cancel_patch(State(shared): State<Arc<Shared>>) -> Result<(), Failure> {
    shared.lifecycle.cancel_patch().await.map_err(failure)
}
