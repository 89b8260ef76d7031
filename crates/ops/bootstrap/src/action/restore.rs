//! Loads the databases of a backup.

use std::collections::BTreeMap;
use std::io::Read;

use flynn_types::host::attach::{self, Frame};
use flynn_types::host::{AttachRequest, ContainerConfig, Job};
use flynn_types::id::JobId;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::outcome::Outcome;
use super::wait::SireniaWait;
use crate::backup::{OldApps, Progress, RestoreOutput};
use crate::cluster::Host;
use crate::context::Context;
use crate::error::{Result, ResultExt as _, failure};
use crate::records::AppState;

/// Bytes of a dump that are sent at once.
const CHUNK_SIZE: usize = 64 * 1024;
/// Bytes captured from each output stream of the job.
const MAX_OUTPUT: usize = 1 << 20;

/// Removes the old cluster's jobs and volumes from its database, and scales its system apps to zero.
const CLEANUP_SQL: &str = include_str!("restore/forget.sql");
/// Keeps the blob store from deleting the old cluster's files in a bucket.
const INHERIT_SQL: &str = include_str!("restore/inherit.sql");
/// Adapts the owners, images and providers in a backup of Go Flynn.
const FROM_GO_SQL: &str = include_str!("restore/from_go.sql");
/// Lists the old cluster's system apps.
const SYSTEM_APPS_SQL: &str = include_str!("restore/apps.sql");

/// Lists the keys of the secrets in the old cluster's database.
const KEYS_SQL: &str = include_str!("restore/keys.sql");

/// Standbys may lag while the dump loads. The next transaction waits for them, which also covers all earlier writes.
const SCRIPT: &str = r#"
set -eo pipefail
gzip --decompress | PGOPTIONS="-c synchronous_commit=off" psql --quiet --output=/dev/null --dbname=postgres
psql --quiet --output=/dev/null --set=ON_ERROR_STOP=1 --single-transaction --dbname="$CONTROLLER" \
  --set=images="$IMAGES" --set=hold_apps="$HOLD_APPS" --file=- <<< "$FORGET"
psql --quiet --output=/dev/null --set=ON_ERROR_STOP=1 --dbname="$CONTROLLER" --set=images="$IMAGES" --file=- <<< "$FROM_GO"
psql --quiet --output=/dev/null --set=ON_ERROR_STOP=1 --dbname="$CONTROLLER" --file=- <<< "$INHERIT"
psql --quiet --tuples-only --no-align --set=ON_ERROR_STOP=1 --dbname="$CONTROLLER" --command="$APPS"
psql --quiet --tuples-only --no-align --set=ON_ERROR_STOP=1 --dbname="$CONTROLLER" --file=- <<< "$KEYS"
"#;

/// Harmless errors that every dump causes in a new database.
const EXPECTED_ERRORS: [&str; 5] = [
    "current user cannot be dropped",
    "required by the database system",
    "already exists",
    "is being accessed by other users",
    "cannot drop the currently open",
];

/// Loads the databases of a backup into the new cluster's.
#[derive(Deserialize)]
pub(crate) struct Restore {
    /// Replacements for the old build and run images, by the gitreceive environment variable that names each.
    images: Value,
}

impl Restore {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        if context.is_done() {
            return Outcome::secret(&context.own_output::<RestoreOutput>()?);
        }
        if context.planned()? == Some(Progress::Loading) {
            // The earlier load may still be running, and two loads would mix their data.
            let text = "a restore was interrupted while loading the databases and cannot resume: clean the hosts \
                        (`flynn-host daemon --clean-up`), remove the state file, and start again";
            return Err(failure(text));
        }
        SireniaWait::new("postgres").run(context).await?;
        context.save_plan(&Progress::Loading)?;
        let backup = context.backup.ok_or_else(|| failure("there is no backup to restore"))?;
        let dump = backup.platform_dump().with_context(|| "read the backup".into())?;
        let database = crate::backup::controller_env(backup, "PGDATABASE");
        let database = database.ok_or_else(|| failure("the backup does not name the controller's database"))?;
        let host = context.cluster.hosts.first().ok_or_else(|| failure("there is no host"))?;
        let job = load_job(
            host,
            &context.output_of("postgres")?,
            [
                ("CONTROLLER", database),
                ("IMAGES", self.images.to_string()),
                ("HOLD_APPS", backup.contents.is_some().to_string()),
            ],
        );
        let result = run_with_input(host, &job, dump).await.with_context(|| "load the databases".into())?;
        let errors = result.errors();
        if result.status != 0 {
            let last = errors.last().map_or("", String::as_str);
            return Err(failure(format!("the databases cannot be loaded (exit status {}): {last}", result.status)));
        }
        let apps = decrypt_apps(&String::from_utf8_lossy(&result.stdout))?;
        for error in &errors {
            context.info(error);
        }
        for warning in String::from_utf8_lossy(&result.stderr).lines().filter(|line| line.starts_with("Warning: ")) {
            context.info(warning);
        }
        context.restore_secrets(&apps)?;
        Outcome::secret(&RestoreOutput { apps })
    }
}

/// Parses the job's output: the apps as one line of JSON, then a line for each key.
fn decrypt_apps(output: &str) -> Result<OldApps> {
    let reading = || "read the old system components".to_owned();
    let (apps, keys) = output.split_once('\n').unwrap_or((output, ""));
    let others =
        keys.split_whitespace().map(str::parse).collect::<std::result::Result<_, _>>().with_context(reading)?;
    let mut apps = serde_json::from_str(apps).with_context(reading)?;
    flynn_keyring::Keyring { current: None, others }.decrypt_json("", &mut apps).with_context(reading)?;
    serde_json::from_value(apps).with_context(reading)
}

fn load_job(host: &Host, postgres: &AppState, extra_env: [(&str, String); 3]) -> Job {
    let image = postgres.artifacts.first();
    let entrypoint = image.and_then(|it| it.manifest.as_ref()?.entrypoint("")).cloned().unwrap_or_default();
    let mut env: BTreeMap<String, String> = entrypoint.env;
    env.extend(
        postgres.release.env.iter().filter(|(name, _)| name.starts_with("PG")).map(|(k, v)| (k.clone(), v.clone())),
    );
    let own = [
        ("FORGET", CLEANUP_SQL.to_owned()),
        ("FROM_GO", FROM_GO_SQL.to_owned()),
        ("INHERIT", INHERIT_SQL.to_owned()),
        ("APPS", SYSTEM_APPS_SQL.to_owned()),
        ("KEYS", KEYS_SQL.to_owned()),
    ];
    env.extend(own.into_iter().chain(extra_env).map(|(name, value)| (name.to_owned(), value)));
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
struct JobResult {
    status: i32,
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

impl JobResult {
    /// Returns the unexpected errors.
    fn errors(&self) -> Vec<String> {
        let stderr = String::from_utf8_lossy(&self.stderr);
        let errors =
            stderr.lines().filter(|line| ["ERROR:", "FATAL:", "error:"].iter().any(|word| line.contains(word)));
        errors.filter(|line| !EXPECTED_ERRORS.iter().any(|text| line.contains(text))).map(str::to_owned).collect()
    }
}

/// Runs a job with `input` on its stdin and waits until it exits.
async fn run_with_input(host: &Host, job: &Job, mut input: impl Read + Send + 'static) -> Result<JobResult> {
    let flags = attach::FLAG_STDOUT | attach::FLAG_STDERR | attach::FLAG_STDIN | attach::FLAG_STREAM;
    let request = AttachRequest { job_id: job.id.clone(), flags, height: 0, width: 0 };
    let (mut sender, mut receiver) = host.client.attach(&request).await.with_context(|| "attach to a job".into())?;
    host.client.add_job(job).await.with_context(|| format!("start a job on host {}", host.id))?;
    let (chunks, mut read) = mpsc::channel::<Vec<u8>>(4);
    let reading = tokio::task::spawn_blocking(move || {
        let mut buffer = vec![0; CHUNK_SIZE];
        loop {
            let length = input.read(&mut buffer)?;
            // An empty chunk signals EOF. The channel closes when the job exits.
            if chunks.blocking_send(buffer[..length].to_vec()).is_err() || length == 0 {
                return Ok::<_, std::io::Error>(());
            }
        }
    });
    let feeding = async move {
        while let Some(payload) = read.recv().await {
            if sender.send(Frame::Data { stream: attach::STREAM_STDIN, payload }).await.is_err() {
                break; // the exit status reports the reason
            }
        }
        std::future::pending::<()>().await;
    };
    let listening = async {
        let mut result = JobResult::default();
        loop {
            match receiver.next().await.with_context(|| "listen to the job".into())? {
                Some(Frame::Data { stream, payload }) => {
                    let captured =
                        if stream == attach::STREAM_STDOUT { &mut result.stdout } else { &mut result.stderr };
                    captured.extend(payload.into_iter().take(MAX_OUTPUT.saturating_sub(captured.len())));
                }
                Some(Frame::Exit(status)) => return Ok(JobResult { status, ..result }),
                Some(Frame::Error(reason)) => return Err(failure(reason)),
                Some(_) => {}
                None => return Err(failure("the host ended the connection before the job did")),
            }
        }
    };
    let result = tokio::select! {
        result = listening => result?,
        () = feeding => return Err(failure("the job takes no input")),
    };
    reading.await.with_context(|| "read the backup".into())?.with_context(|| "read the backup".into())?;
    Ok(result)
}
