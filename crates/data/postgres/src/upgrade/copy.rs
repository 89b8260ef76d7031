//! Copies a whole server into the staging directory of a volume, as a database of another major version.

use sqlx::postgres::PgConnectOptions;
use tokio::sync::watch;

use crate::server::Server;
use crate::sql::{History, Sql};
use crate::volume_dir::VolumeDir;
use crate::{Account, PostgresError, Programs, setup};

const SCRIPT: &str = include_str!("copy.sh");
/// Covers the write-ahead log of the load.
const SPARE_BYTES: u64 = 512 << 20;
/// Nobody else uses this server, and its files are synced at the end.
const LOAD_SETTINGS: &str = "listen_addresses = ''
fsync = off
full_page_writes = off
autovacuum = off
max_wal_size = 256MB
shared_buffers = 32MB
max_locks_per_transaction = 1024
max_parallel_maintenance_workers = 0
default_toast_compression = lz4
jit = off
log_min_messages = fatal
log_min_error_statement = panic
";

pub(super) struct Copy<'a> {
    /// Connects as a superuser.
    pub(super) source: PgConnectOptions,
    pub(super) password: &'a str,
    pub(super) version: u32,
    pub(super) volume_dir: &'a VolumeDir,
    pub(super) account: Option<Account>,
}

impl Copy<'_> {
    /// Leaves a stopped database whose log is ahead of the source's, so that standbys give up their data for it.
    pub(super) async fn run(&self) -> Result<(), PostgresError> {
        let programs = Programs::of_version(self.version, self.account)?;
        let history = self.inspect_source().await?;
        let dir = self.volume_dir.staging_dir();
        setup::create_staging_database(&programs, self.volume_dir).await?;

        // A file name has the timeline, the 4 GB range, and the segment within it.
        let first_file = format!("--next-wal-file=00000001{:08X}00000001", (history.end.0 >> 32) + 2);
        programs
            .run("pg_resetwal", |command| {
                command.arg(first_file).arg(&dir);
            })
            .await?;

        let settings = format!("{LOAD_SETTINGS}unix_socket_directories = '{}'\n", dir.display());
        self.volume_dir.write_unsynced(&dir.join("postgresql.conf"), &settings)?;
        let server = Server::spawn(&programs, self.volume_dir, &dir, watch::Sender::default())?;
        let loaded = self.load(&server, &history).await;
        server.stop().await?;
        loaded?;

        programs
            .run("initdb", |command| {
                command.arg("--sync-only").arg(&dir);
            })
            .await?;
        Ok(())
    }

    async fn inspect_source(&self) -> Result<History, PostgresError> {
        let mut sql = Sql::connect(&self.source).await?;
        let needed = sql.query_number("SELECT sum(pg_database_size(oid))::text FROM pg_database").await? + SPARE_BYTES;
        let history = sql.history().await?;
        sql.close().await;

        let free = self.volume_dir.free_bytes()?;
        if free < needed {
            return Err(PostgresError::NoRoomForCopy { free_mb: free >> 20, needed_mb: needed >> 20 });
        }
        Ok(history)
    }

    async fn load(&self, server: &Server, history: &History) -> Result<(), PostgresError> {
        server.wait_until_ready().await?;
        let (tools, dir, source) = (Programs::newest(self.account)?, self.volume_dir.staging_dir(), &self.source);
        let (host, port, user) = (source.get_host(), source.get_port(), source.get_username());

        let script = tools.run("/bin/bash", |command| {
            command.args(["-c", SCRIPT]).env("PATH", format!("{}:/usr/bin:/bin", tools.dir().display()));
            command.env("SOURCE", format!("host={host} port={port} user={user} sslmode=disable"));
            command.env("TARGET", format!("host={}", dir.display())).env("PGPASSWORD", self.password);
        });
        script.await?;

        // Dumps leave the generations out, and a peer without them would refuse to lead.
        let mut sql = Sql::connect(&crate::sql::options("", 5432).socket(dir).username("postgres")).await?;
        for (generation, start) in &history.generations {
            sql.record_generation(*generation, *start).await?;
        }
        sql.close().await;
        Ok(())
    }
}
