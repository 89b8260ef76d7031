//! One task of restic: its command, its input, its server and its result.

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::{StreamExt as _, TryStreamExt as _};
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use super::Repository;
use super::server::{self, Access, Server};
use crate::streams::{self, Chunks};

const SCRIPT: &str = include_str!("job.sh");
const USER: &str = "flynn";

#[derive(Clone, Debug)]
pub enum Task {
    Create,
    /// Waits until no other command excludes a backup, and reports damage that shows without reading the data.
    Prepare,
    /// Takes a tar file, and reports the new snapshot.
    Save {
        backup: String,
    },
    /// Reads everything, and reports damage.
    Prove,
    /// Fills the directory `PARENT/files`.
    Restore {
        snapshot: String,
        parent: String,
    },
    /// Writes a tar file.
    Export {
        snapshot: String,
    },
    /// Removes the snapshots of these backups, and the data that no other snapshot needs. Reports damage.
    Forget {
        backups: Vec<String>,
    },
}

impl Task {
    fn access(&self) -> Access {
        match self {
            Self::Create => Access::Create,
            Self::Prepare | Self::Save { .. } => Access::Append,
            Self::Prove | Self::Restore { .. } | Self::Export { .. } => Access::Read,
            Self::Forget { .. } => Access::Prune,
        }
    }

    fn words(&self) -> Vec<&str> {
        match self {
            Self::Create => vec!["create"],
            Self::Prepare => vec!["prepare"],
            Self::Save { backup } => vec!["save", backup],
            Self::Prove => vec!["prove"],
            Self::Restore { snapshot, parent } => vec!["restore", snapshot, parent],
            Self::Export { snapshot } => vec!["export_tar", snapshot],
            Self::Forget { backups } => ["forget"].into_iter().chain(backups.iter().map(String::as_str)).collect(),
        }
    }
}

/// Dropping it cuts the job off from the repository.
pub struct Session {
    task: Task,
    server: Arc<Server>,
    /// Hosts record the arguments and variables of a job, so the secrets come as the first line of its input.
    first_line: String,
    _listener: AbortOnDropHandle<()>,
    _connections: DropGuard,
}

/// The result of a task that has run to its end.
pub struct Report {
    output: String,
    pub uploaded_bytes: u64,
}

impl Session {
    /// Listens at an address that the job can reach.
    pub async fn start(repository: &Repository, task: Task, ip: IpAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((ip, 0)).await?;
        let token = uuid::Uuid::new_v4().simple().to_string();
        let first_line = format!("rest:http://{}/ {USER} {token} {}\n", listener.local_addr()?, repository.password);

        let server = Arc::new(Server {
            repository: repository.clone(),
            access: task.access(),
            authorization: format!("Basic {}", STANDARD.encode(format!("{USER}:{token}"))),
            closed: CancellationToken::new(),
            uploaded_bytes: AtomicU64::new(0),
            bucket_failure: OnceLock::new(),
        });
        let router = axum::Router::new().fallback(server::handle).with_state(server.clone());
        let serving = tokio::spawn(async move { drop(axum::serve(listener, router).await) });

        let connections = server.closed.clone().drop_guard();
        Ok(Self { task, server, first_line, _listener: AbortOnDropHandle::new(serving), _connections: connections })
    }

    /// Returns the job's command. `scratch` is an empty directory of that job.
    pub fn command(&self, scratch: &str) -> Vec<String> {
        let shell = ["bash", "-c", SCRIPT, "restic-job", scratch];
        shell.into_iter().chain(self.task.words()).map(str::to_owned).collect()
    }

    /// Returns the job's input. Only [`Task::Save`] has files.
    pub fn input(&self, files: Option<Chunks>) -> Chunks {
        let first_line = streams::from_bytes(self.first_line.clone());
        first_line.chain(futures_util::stream::iter(files).flatten()).boxed()
    }

    /// Takes the job's output, and keeps the session open for as long as that is read.
    pub fn stream(self, output: Chunks) -> Chunks {
        output.map_err(move |err| self.bucket_failure().unwrap_or(err)).boxed()
    }

    /// Takes the job's output, and waits for its end.
    pub async fn report(self, output: Chunks) -> io::Result<Report> {
        let output = output.try_collect::<Vec<_>>().await;

        // restic cannot tell a failure of the bucket from damage.
        if let Some(err) = self.bucket_failure() {
            return Err(err);
        }
        let output = String::from_utf8_lossy(&output?.concat()).trim().to_owned();
        Ok(Report { output, uploaded_bytes: self.server.uploaded_bytes.load(Ordering::Relaxed) })
    }

    fn bucket_failure(&self) -> Option<io::Error> {
        self.server.bucket_failure.get().map(|reason| io::Error::other(reason.clone()))
    }
}

impl Report {
    /// Returns restic's words if the task has found damage.
    pub fn damage(&self) -> Option<&str> {
        (!self.output.is_empty()).then_some(&self.output)
    }

    /// Returns the id of the snapshot that [`Task::Save`] has made.
    pub fn snapshot_id(&self) -> io::Result<String> {
        #[derive(Deserialize)]
        struct Summary {
            snapshot_id: String,
        }
        let summary = serde_json::from_str::<Summary>(self.output.lines().last().unwrap_or_default());
        summary.map(|it| it.snapshot_id).map_err(|err| io::Error::other(format!("restic has named no snapshot: {err}")))
    }
}
