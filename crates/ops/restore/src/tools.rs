//! The controller's jobs that read the dump of the platform's server from standard input, and change nothing in the cluster.

use std::process::Stdio;

use flynn_backup::restore::RestoreRequest;
use flynn_postgres::dump_header;

use crate::error::{Result, ResultExt as _, failure};
use crate::saved::SavedCluster;
use crate::scratch::{Server, Strictness};
use crate::{Config, send_line};

/// Loads the dump with all its rows, and reads every app from it as a restore would. `database` is the controller's.
pub async fn prove(config: &Config, database: String) -> Result<()> {
    let server = Server::start(&config.work_dir).await?;
    server.load(tokio::io::stdin(), Strictness::Fail).await?;
    SavedCluster::open(config, &server, &RestoreRequest { database, ..RestoreRequest::default() }).await.map(drop)
}

/// Writes one app's database as the dump of a tenant.
pub async fn extract(config: &Config, user: &str, database: &str) -> Result<()> {
    let server = Server::start(&config.work_dir).await?;
    server.load(tokio::io::stdin(), Strictness::Warn).await?;

    let dumping = || format!("dump the database {database}");
    let header =
        dump_header::read(&mut server.connect("postgres").await?, user, database).await.with_context(dumping)?;
    send_line(&serde_json::json!(header).to_string())?;

    let mut dump = server.bash("pg_dump --format=custom --compress=1");
    let status =
        dump.envs(server.environment(database)).stdout(Stdio::inherit()).status().await.with_context(dumping)?;
    if status.success() { Ok(()) } else { Err(failure(format!("pg_dump has failed: {status}"))) }
}
