//! Runs a private controller or blob store on a database of the backup.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use flynn_http::Client;
use flynn_types::secret::Secret;
use http::Method;
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::time::Instant;
use uuid::Uuid;

use crate::error::{Result, ResultExt as _, failure};

/// Includes the schema migrations.
const START_TIMEOUT: Duration = Duration::from_secs(300);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Bytes of a log's end that are quoted.
const MAX_QUOTED_BYTES: usize = 1000;

pub(crate) struct Service {
    pub(crate) url: String,
    pub(crate) key: Secret,
    /// Killed on drop.
    _process: Child,
}

impl Service {
    /// Starts a subcommand of `program` that reads its key from the variable `key`, and waits until it is healthy.
    pub(crate) async fn start(
        program: &Path,
        component: &str,
        key: &str,
        dir: &Path,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self> {
        let starting = || format!("start the {component} of the backup");
        let free = TcpListener::bind("127.0.0.1:0").await.with_context(starting)?;
        let port = free.local_addr().with_context(starting)?.port();
        drop(free);
        let url = format!("http://127.0.0.1:{port}");
        let secret = Uuid::new_v4().simple().to_string();
        let log = dir.join(format!("{component}.log"));
        let output = std::fs::File::create(&log).with_context(starting)?;
        let mut command = Command::new(program);
        command.arg(component).env_clear().envs(environment).env("PORT", port.to_string()).env(key, &secret);
        command
            .stdin(Stdio::null())
            .stdout(output.try_clone().with_context(starting)?)
            .stderr(output)
            .kill_on_drop(true);
        let mut process = command.spawn().with_context(starting)?;
        let client = Client::new(&url).with_timeout(REQUEST_TIMEOUT).with_basic_auth(&secret);
        let deadline = Instant::now() + START_TIMEOUT;
        while let Err(err) = client.send(Method::GET, "/.well-known/status").await {
            let exit_status = process.try_wait().with_context(starting)?;
            if exit_status.is_some() || Instant::now() > deadline {
                let log_bytes = std::fs::read(&log).unwrap_or_default();
                let end = String::from_utf8_lossy(&log_bytes[log_bytes.len().saturating_sub(MAX_QUOTED_BYTES)..])
                    .trim()
                    .to_owned();
                return Err(failure(format!("the {component} of the backup does not start: {err}; {end}")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(Self { url, key: secret.into(), _process: process })
    }
}
