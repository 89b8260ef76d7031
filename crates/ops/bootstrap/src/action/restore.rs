//! Databases of a backup.

use std::collections::BTreeMap;
use std::io::Read;

use flynn_types::host::attach::{self, Frame};
use flynn_types::host::{AttachRequest, ContainerConfig, Job};
use flynn_types::id::JobId;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::Outcome;
use super::jobs::AppState;
use super::wait::SireniaWait;
use crate::backup::{self, OldApps, Progress};
use crate::cluster::Host;
use crate::error::{Doing as _, Result, wrong};
use crate::manifest::Step;
use crate::run::Run;

/// Bytes of a dump that are sent at once.
const CHUNK: usize = 64 * 1024;
/// What the database says is kept up to here.
const MAX_SAID: usize = 1 << 20;

/// Takes the old cluster's hosts, jobs and system components out of its database.
const FORGET: &str = include_str!("restore/forget.sql");
/// Tells the old system components.
const APPS: &str = include_str!("restore/apps.sql");

/// Standbys may fall behind while the dump is loaded; what follows it waits for them, and so for all before.
const SCRIPT: &str = r#"
set -eo pipefail
gzip --decompress | PGOPTIONS="-c synchronous_commit=off" psql --quiet --output=/dev/null --dbname=postgres
psql --quiet --output=/dev/null --set=ON_ERROR_STOP=1 --single-transaction --dbname="$CONTROLLER" \
  --set=images="$IMAGES" --file=- <<< "$FORGET"
psql --quiet --tuples-only --no-align --set=ON_ERROR_STOP=1 --dbname="$CONTROLLER" --command="$APPS"
"#;

/// Statements of every dump that find what they are about in a new database.
const EXPECTED: [&str; 5] = [
    "current user cannot be dropped",
    "required by the database system",
    "already exists",
    "is being accessed by other users",
    "cannot drop the currently open",
];

/// Loads the databases of a backup into the new cluster's.
#[derive(Deserialize)]
pub(crate) struct Restore {
    /// Images in the place of those that the old receiver of code knows under these variables.
    images: Value,
}

/// What the step found.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Restored {
    pub(crate) apps: OldApps,
}

impl Restore {
    pub(super) async fn run(self, step: &Step, run: &mut Run) -> Result<Outcome> {
        if run.state.is_done(&step.id) {
            return Outcome::secret(&run.state.data::<Restored>(&step.id)?);
        }
        if run.state.planned(&step.id)? == Some(Progress::Loading) {
            // Whoever loaded may do so still; two at once would mix their data.
            let text = "a restore ended while it loaded the databases, and cannot go on: clean the hosts \
                        (`flynn-host daemon --clean-up`), remove the state file, and begin again";
            return Err(wrong(text));
        }
        SireniaWait::of("postgres").run(step, run).await?;
        run.state.plan(&step.id, &Progress::Loading)?;
        let backup = run.backup.as_ref().ok_or_else(|| wrong("there is no backup to restore"))?;
        let dump = backup.dump().ok_or_else(|| wrong("the backup has no databases"))?;
        let database = backup.of_controller("PGDATABASE");
        let database = database.ok_or_else(|| wrong("the backup does not tell the controller's database"))?;
        let host = run.cluster.hosts.first().ok_or_else(|| wrong("there is no host"))?;
        let job =
            job(host, &run.state.data("postgres")?, [("CONTROLLER", database), ("IMAGES", self.images.to_string())]);
        let ended = work(host, &job, dump).await.doing(|| "load the databases".into())?;
        let errors = ended.errors();
        if ended.status != 0 {
            let last = errors.last().map_or("", String::as_str);
            return Err(wrong(format!("the databases cannot be loaded (exit status {}): {last}", ended.status)));
        }
        let apps: OldApps = serde_json::from_slice(&ended.output).doing(|| "read the old system components".into())?;
        for error in &errors {
            run.info(step, error);
        }
        backup::keep_secrets(&mut run.state, &apps)?;
        Outcome::secret(&Restored { apps })
    }
}

fn job(host: &Host, postgres: &AppState, told: [(&str, String); 2]) -> Job {
    let image = postgres.artifacts.first();
    let entrypoint = image.and_then(|it| it.manifest.as_ref()?.entrypoint("")).cloned().unwrap_or_default();
    let mut env: BTreeMap<String, String> = entrypoint.env;
    env.extend(
        postgres.release.env.iter().filter(|(name, _)| name.starts_with("PG")).map(|(k, v)| (k.clone(), v.clone())),
    );
    let own = [("FORGET", FORGET.to_owned()), ("APPS", APPS.to_owned())];
    env.extend(own.into_iter().chain(told).map(|(name, value)| (name.to_owned(), value)));
    Job {
        id: JobId::new(&host.id, Uuid::new_v4()).to_string(),
        mountspecs: postgres.artifacts.iter().flat_map(|it| it.mountspecs()).collect(),
        config: ContainerConfig {
            args: ["/bin/bash", "-c", SCRIPT].map(str::to_owned).to_vec(),
            env,
            stdin: true,
            disable_log: true,
            ..ContainerConfig::default()
        },
        ..Job::default()
    }
}

#[derive(Debug, Default)]
struct Ended {
    status: i32,
    output: Vec<u8>,
    said: Vec<u8>,
}

impl Ended {
    /// What went wrong and should not have.
    fn errors(&self) -> Vec<String> {
        let said = String::from_utf8_lossy(&self.said);
        let wrong = said.lines().filter(|line| ["ERROR:", "FATAL:", "error:"].iter().any(|word| line.contains(word)));
        wrong.filter(|line| !EXPECTED.iter().any(|text| line.contains(text))).map(str::to_owned).collect()
    }
}

/// Runs a job to its end over an input.
async fn work(host: &Host, job: &Job, mut input: impl Read + Send + 'static) -> Result<Ended> {
    let flags = attach::FLAG_STDOUT | attach::FLAG_STDERR | attach::FLAG_STDIN | attach::FLAG_STREAM;
    let request = AttachRequest { job_id: job.id.clone(), flags, height: 0, width: 0 };
    let (mut sender, mut receiver) = host.client.attach(&request).await.doing(|| "attach to a job".into())?;
    host.client.add_job(job).await.doing(|| format!("start a job on host {}", host.id))?;
    let (chunks, mut read) = mpsc::channel::<Vec<u8>>(4);
    let reading = tokio::task::spawn_blocking(move || {
        let mut buffer = vec![0; CHUNK];
        loop {
            let length = input.read(&mut buffer)?;
            // An empty one is the end; nobody takes more when the job is over.
            if chunks.blocking_send(buffer[..length].to_vec()).is_err() || length == 0 {
                return Ok::<_, std::io::Error>(());
            }
        }
    });
    let feeding = async move {
        while let Some(payload) = read.recv().await {
            if sender.send(Frame::Data { stream: attach::STREAM_STDIN, payload }).await.is_err() {
                break; // the job's end says why
            }
        }
        std::future::pending::<()>().await;
    };
    let listening = async {
        let mut ended = Ended::default();
        loop {
            match receiver.next().await.doing(|| "listen to the job".into())? {
                Some(Frame::Data { stream, payload }) => {
                    let kept = if stream == attach::STREAM_STDOUT { &mut ended.output } else { &mut ended.said };
                    kept.extend(payload.into_iter().take(MAX_SAID.saturating_sub(kept.len())));
                }
                Some(Frame::Exit(status)) => return Ok(Ended { status, ..ended }),
                Some(Frame::Error(reason)) => return Err(wrong(reason)),
                Some(_) => {}
                None => return Err(wrong("the host ended the connection before the job did")),
            }
        }
    };
    let ended = tokio::select! {
        ended = listening => ended?,
        () = feeding => return Err(wrong("the job takes no input")),
    };
    reading.await.doing(|| "read the backup".into())?.doing(|| "read the backup".into())?;
    Ok(ended)
}
