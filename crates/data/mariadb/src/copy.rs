//! Copies the whole database from a peer to its downstream, with `mariadb-backup`.

use std::io::ErrorKind;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Method};
use flynn_http::{Authorization, Failure};
use flynn_identity::{Allow, Endpoints};
use flynn_sirenia::log_archive::ArchivedLog as _;
use flynn_sirenia::process::User;
use flynn_types::error::{ApiError, ErrorCode};
use futures_util::StreamExt as _;
use sha2::{Digest as _, Sha256};
use tokio::io::AsyncWriteExt as _;
use tracing::info;

use crate::database::{MariaDb, Mode, replica_user};
use crate::error::{MariaDbError, Result};
use crate::server::check_output;
use crate::settings::{DATA_DIR, NEW_DATA_DIR};
use crate::sql::{Sql, sequence_number};
use crate::standby::Upstream;

/// In a copy, this file has the name of a binary log, an offset and a GTID.
const POSITION_FILE: &str = "mariadb_backup_binlog_info";
/// The upstream may have to restart first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// Peers prove themselves with the password, as they do for replication.
pub(crate) fn endpoints() -> Endpoints<Arc<MariaDb>> {
    Endpoints::default().route(Method::GET, "/copies/{user}", Allow::Anyone, send)
}

async fn send(
    State(database): State<Arc<MariaDb>>,
    Path(user): Path<String>,
    headers: HeaderMap,
) -> Result<Body, Failure> {
    let settings = &database.settings;
    // Comparing digests reveals nothing about the password through its duration.
    if Authorization::basic_password(&headers).map(Sha256::digest)
        != Some(Sha256::digest(settings.admin_password.expose()))
    {
        return Err(ApiError::new(ErrorCode::Unauthorized, "only the peers of this instance may copy it").into());
    }

    let downstream = database.changing.lock().await;
    if downstream.as_ref() != Some(&user) || database.mode() == Mode::Unassigned {
        return Err(ApiError::conflict("the caller is not the downstream of this peer").into());
    }
    if matches!(database.mode(), Mode::Primary { .. }) {
        // The copy would wait for commits, which wait for the sync, which waits for the copy.
        database.end_writes().await;
        database.start().await.map_err(ApiError::from)?;
    }

    flynn_sirenia::tenants::stream_output(database.base_command())
}

impl MariaDb {
    /// Puts a consistent copy beside the current database.
    pub(crate) async fn download_copy(&self, upstream: &Upstream) -> Result<()> {
        info!(upstream = upstream.api_url, "copying the database");
        self.clear_new_database().await?;
        let client = flynn_http::Client::new(&upstream.api_url).with_basic_auth(self.settings.admin_password.expose());
        let path = format!("/copies/{}", replica_user(&upstream.id, &self.id));
        let mut download = client.with_timeout(RESPONSE_TIMEOUT).open(&path, &HeaderMap::new()).await?;

        let mut unpack = User::SERVER.command("mbstream");
        unpack.arg("--extract").arg(self.settings.path_option("directory", NEW_DATA_DIR));
        let mut child = unpack.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let mut input = child.stdin.take().expect("it is piped");
        let feeding = async move {
            while let Some(chunk) = download.bytes.next().await {
                input.write_all(&chunk?).await?;
            }
            Ok::<_, MariaDbError>(())
        };
        let (fed, unpacked) = tokio::join!(feeding, child.wait_with_output());
        check_output("unpack the copy", unpacked).and(fed)?;

        let mut prepare = User::SERVER.command("mariadb-backup");
        prepare
            .args(["--no-defaults", "--prepare", "--use-memory=64M"])
            .arg(self.settings.path_option("target-dir", NEW_DATA_DIR));
        check_output("prepare the copy", prepare.output().await)?;
        std::fs::metadata(self.settings.path(NEW_DATA_DIR).join(POSITION_FILE))?; // a copy is useless without its position

        // A standby prepares transactions that wait for earlier ones. They come after the copy's position, and the server
        // refuses to start with them.
        let mut recover = User::SERVER.command("mariadbd");
        recover.args([
            "--no-defaults",
            "--bootstrap",
            "--tc-heuristic-recover=ROLLBACK",
            "--innodb-buffer-pool-size=32M",
        ]);
        recover.arg(self.settings.path_option("datadir", NEW_DATA_DIR));
        match recover.output().await {
            // The exit status is 1 after a success too.
            Ok(output) if String::from_utf8_lossy(&output.stderr).contains("Please restart without") => Ok(()),
            output => check_output("roll back the copy's unfinished transactions", output),
        }
    }

    /// A copy has no binary log. At its first start, this makes a new log begin where the copy ends.
    pub(crate) async fn adopt_position_of_copy(&self, sql: &mut Sql) -> Result<()> {
        let file = self.settings.path(DATA_DIR).join(POSITION_FILE);
        let text = match std::fs::read_to_string(&file) {
            Err(err) if err.kind() == ErrorKind::NotFound => return Ok(()),
            text => text?,
        };
        let gtid = text.split_whitespace().nth(2).unwrap_or_default();
        info!(transaction = sequence_number(gtid)?, "starting from a copy");
        sql.execute(&format!("RESET MASTER; SET GLOBAL gtid_binlog_state = '{gtid}'")).await?;

        std::fs::remove_file(&file)?;
        Ok(flynn_durable::sync_parent(&file)?)
    }
}
