//! One-off jobs, with somebody at their terminal or without.

use std::time::Duration;

use axum::Json;
use axum::extract::{FromRequest as _, Path, Request, State};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use flynn_host_client::{AttachError, AttachReceiver, Client};
use flynn_http::Backoff;
use flynn_types::controller::{App, Job, NewJob, Release};
use flynn_types::error::ApiError;
use flynn_types::host::attach::{FLAG_STDERR, FLAG_STDIN, FLAG_STDOUT, FLAG_STREAM, Frame, PROTOCOL, STREAM_STDIN};
use flynn_types::host::{AttachRequest, VolumeBinding, VolumeInfo, VolumeType, lasting};
use flynn_types::image::Artifact;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};
use uuid::Uuid;

use super::{container, of_host};
use crate::api::attach::{self, Connection};
use crate::api::release;
use crate::auth::Identity;
use crate::error::{Error, Result, forbidden, invalid};
use crate::hosts::{self, Host};
use crate::input::Input;
use crate::shared::Shared;
use crate::store::{self, ArtifactUuid, HasUuid as _, ReleaseUuid};

/// How long hosts are asked before it is said that none takes the job.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest time from the host's acceptance until the job's process is about to run: layers are fetched in it.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// Provider of volumes on every host.
const VOLUMES: &str = "default";

/// Who is at a job's input and output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Audience {
    Nobody,
    /// Whoever has the connection, as long as that lasts.
    Connection,
    /// A client that comes back when its connection breaks, if the host can do that.
    Client,
}

impl Audience {
    fn of(request: &Request) -> Self {
        let wanted = request.headers().get(header::UPGRADE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        if wanted.contains(lasting::PROTOCOL) {
            Self::Client
        } else if wanted.contains(PROTOCOL) {
            Self::Connection
        } else {
            Self::Nobody
        }
    }
}

/// What a job is made of.
struct Plan {
    app: App,
    release: Release,
    artifacts: Vec<Artifact>,
    new: NewJob,
}

pub(super) async fn run(
    State(shared): State<Shared>,
    Path(app): Path<String>,
    mut request: Request,
) -> Result<Response> {
    let audience = Audience::of(&request);
    let upgrade = (audience != Audience::Nobody).then(|| hyper::upgrade::on(&mut request));
    let governs = request.extensions().get::<Identity>().is_some_and(Identity::governs);
    let Input(new) = Input::<NewJob>::from_request(request, &()).await?;
    if !new.profiles.is_empty() && !governs {
        return Err(forbidden("only a key of the cluster gives a job devices of its host"));
    }
    let plan = plan(&shared, &app, new).await?;
    let (job, connection) = plan.start_anywhere(&shared, audience).await?;
    Ok(match connection.zip(upgrade) {
        Some((connection, upgrade)) => attach::switch(&shared, &job.id, connection, upgrade),
        None => Json(job).into_response(),
    })
}

/// Runs a job without input for the API itself; returns what it says.
pub(in crate::api) async fn listen(shared: &Shared, app: &str, new: NewJob) -> Result<AttachReceiver> {
    let (_, connection) = plan(shared, app, new).await?.start_anywhere(shared, Audience::Connection).await?;
    let (mut sender, receiver) = connection.ok_or_else(|| ApiError::internal("the host has not attached"))?;
    let end = Frame::Data { stream: STREAM_STDIN, payload: Vec::new() };
    sender.send(end).await.map_err(|err| ApiError::unavailable(format!("the host takes no input: {err}")))?;
    Ok(receiver)
}

async fn plan(shared: &Shared, app: &str, new: NewJob) -> Result<Plan> {
    release::check_job(&new)?;
    let mut sql = shared.sql().await?;
    let app = store::app::get(&mut sql, app).await?;
    let release_id = ReleaseUuid::parse(&new.release_id)?;
    // Shells of databases run the release of the database's app for the app that uses it. What is secret in a release is
    // only for the app that it belongs to.
    if new.release_env && !store::release::belongs_to(&mut sql, release_id, app.uuid()?).await? {
        return Err(Error::NotFound);
    }
    let release = store::release::get(&mut sql, release_id).await?;
    let ids = if new.artifact_ids.is_empty() { &release.artifact_ids } else { &new.artifact_ids };
    if ids.is_empty() {
        return Err(invalid("release.ArtifactIDs", "cannot be empty"));
    }
    let uuids = ids.iter().map(|id| ArtifactUuid::parse(id)).collect::<Result<Vec<_>>>()?;
    let artifacts = store::artifact::get_all(&mut sql, &uuids).await?;
    if artifacts.len() < uuids.len() {
        return Err(invalid("artifacts", "name an artifact that does not exist"));
    }
    Ok(Plan { app, release, artifacts, new })
}

impl Plan {
    /// On the first host that takes it: those that end or do not answer are passed over.
    async fn start_anywhere(&self, shared: &Shared, audience: Audience) -> Result<(Job, Option<Connection>)> {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
        let deadline = Instant::now() + PLACEMENT_TIMEOUT;
        loop {
            let mut refused = ApiError::unavailable("there is no host to run the job");
            for host in hosts::all(shared).await? {
                match self.start(shared, &host, audience).await {
                    Err(Error::Api(error)) if error.retry => refused = error,
                    started => return started,
                }
            }
            let pause = backoff.pause();
            if Instant::now() + pause >= deadline {
                return Err(ApiError::internal(format!("no host takes the job: {refused}")).into());
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Whatever goes wrong, or when the client goes, nothing of the job goes on at the host.
    async fn start(&self, shared: &Shared, host: &Host, audience: Audience) -> Result<(Job, Option<Connection>)> {
        let uuid = Uuid::new_v4();
        let id = format!("{}-{uuid}", host.id);
        let attached = audience != Audience::Nobody;
        let mut job = container::job(&id, &self.app, &self.release, &self.artifacts, &self.new, attached);
        let mut connection = if attached { Some(self.attach(&host.client, &id, audience).await?) } else { None };
        let has_client = connection.as_ref().is_some_and(|(_, receiver)| receiver.lasts());
        job.config.client_absence = has_client.then_some(lasting::ABSENCE);
        let data = self.new.data.then(|| "/data".to_owned());
        for target in data.into_iter().chain(self.new.volumes.iter().map(|volume| volume.path.clone())) {
            let info = VolumeInfo { kind: VolumeType::Data, ..VolumeInfo::default() };
            let volume = host.client.create_volume(VOLUMES, Some(&info)).await.map_err(of_host)?.id;
            job.config.volumes.push(VolumeBinding { target, volume, writeable: true, delete_on_stop: true });
        }
        let mut started =
            Started { client: host.client.clone(), id: id.clone(), tasks: shared.tasks.clone(), kept: false };
        host.client.add_job(&job).await.map_err(of_host)?;
        if let Some((_, receiver)) = &mut connection {
            running(receiver).await?;
        }
        started.kept = true;
        let job = Job {
            id,
            uuid: uuid.to_string(),
            host_id: host.id.clone(),
            release_id: self.release.id.clone(),
            args: self.new.args.clone(),
            ..Job::default()
        };
        Ok((job, connection))
    }

    /// Before the job is there, so that nothing of its output is lost.
    async fn attach(&self, client: &Client, id: &str, audience: Audience) -> Result<Connection> {
        let request = AttachRequest {
            job_id: id.to_owned(),
            flags: FLAG_STDOUT | FLAG_STDERR | FLAG_STDIN | FLAG_STREAM,
            height: self.new.lines,
            width: self.new.columns,
        };
        let attached = match audience {
            Audience::Client => client.attach_for_client(&request).await,
            Audience::Nobody | Audience::Connection => client.attach(&request).await,
        };
        attached.map_err(of_host)
    }
}

/// Waits until the host says that the job is about to run.
async fn running(receiver: &mut AttachReceiver) -> Result<()> {
    let limit = START_TIMEOUT.as_secs();
    let late = |_| Error::from(ApiError::internal(format!("the job did not start within {limit} s")));
    let attached = tokio::time::timeout(START_TIMEOUT, receiver.attached()).await.map_err(late)?;
    Ok(attached.map_err(|err| match err {
        AttachError::Refused(reason) => ApiError::internal(format!("the job does not start: {reason}")),
        err => ApiError::unavailable(err.to_string()),
    })?)
}

/// A job on its host. Stopped unless it is kept: its answer may be lost, or its client gone.
struct Started {
    client: Client,
    id: String,
    tasks: TaskTracker,
    kept: bool,
}

impl Drop for Started {
    fn drop(&mut self) {
        if self.kept {
            return;
        }
        let (client, id) = (self.client.clone(), std::mem::take(&mut self.id));
        self.tasks.spawn(async move {
            match client.stop_job(&id).await {
                Ok(()) => debug!(id, "stopped a job that nobody waits for"),
                Err(err) if err.is_not_found() => {}
                Err(err) => warn!(id, %err, "cannot stop a job that nobody waits for"),
            }
        });
    }
}
