//! The database of a peer.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use flynn_sirenia::{FenceFailure, LogHold};
use flynn_types::controller::TlsCert;
use flynn_types::error::with_causes;
use flynn_types::sirenia::{Config, DatabaseInfo, IdKey, PeerId, Role, Tunables};
use parking_lot::Mutex;
use sqlx::postgres::PgConnectOptions;
use tokio::sync::{MutexGuard, watch};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::account::Account;
use crate::configuration::{Configuration, Mode};
use crate::error::PostgresError;
use crate::limits::Limits;
use crate::lsn::WalPosition;
use crate::programs::Programs;
use crate::server::{Server, ServerError};
use crate::spare_sessions::SpareSessions;
use crate::sql::{POLL_INTERVAL, Passwords, Sql, options};
use crate::tunables;
use crate::volume_dir::{VolumeDir, VolumeDirError};

/// How long to wait for the previous server to release the volume. The backends of a killed server exit soon after it.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a running server may take to reload its configuration.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(15);
/// How often to retry starting a standby that exits because the primary's limits changed in the WAL it replays.
const MAX_START_RETRIES: u32 = 10;
/// Settings of administrative connections to the local server.
const ADMIN_SETTINGS: [(&str, &str); 3] =
    [("default_transaction_read_only", "off"), ("synchronous_commit", "local"), ("statement_timeout", "120s")];
/// Settings of connections that must neither wait for an app nor run its code.
const BACKGROUND_SETTINGS: [(&str, &str); 7] = [
    ("search_path", "pg_catalog"),
    ("role", "none"),
    ("synchronous_commit", "local"),
    ("lock_timeout", "300ms"),
    ("statement_timeout", "5s"),
    ("idle_session_timeout", "0"),
    ("client_min_messages", "error"),
];
/// After a promotion, writes wait while the next sync receives the current segment of the log again, from its beginning. Ending
/// the segment sends its empty rest instead, which is less if the segment is more than half full.
const END_HALF_FULL_SEGMENT: &str = "
    SELECT pg_switch_wal() FROM pg_walfile_name_offset(pg_current_wal_insert_lsn())
    WHERE file_offset > pg_size_bytes(current_setting('wal_segment_size')) / 2 AND EXISTS (TABLE pg_stat_replication)";
/// How long a primary that is about to stop waits for its checkpoint.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(5);

/// Where a server runs, and as which user.
#[derive(Clone)]
pub struct Settings {
    /// The volume.
    pub volume: PathBuf,
    /// Address of the server; all addresses in a container of its own.
    pub listen: IpAddr,
    pub port: u16,
    /// Password of the role `flynn`.
    pub password: Passwords,
    /// The account that runs the server, if not the user of this process.
    pub account: Option<Account>,
    /// From the cluster's authority. Without it, the server signs its own.
    pub certificate: Option<TlsCert>,
    pub size: tunables::ServerSize,
}

/// A PostgreSQL server as a database that [`flynn_sirenia::Peer`] drives.
pub struct Postgres {
    pub(crate) settings: Settings,
    pub(crate) id: PeerId,
    pub(crate) key: IdKey,
    pub(crate) volume_dir: VolumeDir,
    /// The newest ones, which can also read from servers of older versions.
    pub(crate) programs: Programs,
    server: Mutex<Option<Arc<Server>>>,
    /// From [`Self::sql`].
    pub(crate) admin_sessions: SpareSessions,
    pub(crate) background_sessions: SpareSessions,
    status_sessions: SpareSessions,
    /// Locked by every operation that changes the server.
    pub(crate) state: tokio::sync::Mutex<ServerState>,
    /// The time since which commits wait for a new sync. It changes only while `state` is locked.
    pub(crate) held_since: watch::Sender<Option<Instant>>,
    /// Number of tasks that wait for `state`.
    waiters: watch::Sender<usize>,
    crashed: watch::Sender<Option<ExitStatus>>,
    /// Only a planned stop waits for transactions. A deposed primary could not commit them.
    is_stop_planned: AtomicBool,
    pub(crate) log_hold: LogHold,
    /// The archive's lower bound for `max_slot_wal_keep_size`. Changes only while `state` is locked.
    slot_limit_bytes: AtomicU64,
}

/// The configuration state of the running or next server.
#[derive(Default)]
pub(crate) struct ServerState {
    /// The last applied config, or `None` if it may no longer hold.
    pub(crate) applied: Option<Config>,
    /// The current mode, or `None` if it is uncertain.
    pub(crate) mode: Option<Mode>,
    /// Only this peer and its standby may connect.
    pub(crate) is_closed: bool,
    /// Whether the template was prepared when this process last became the primary.
    pub(crate) has_template: bool,
    tunables: Tunables,
    /// The primary's limits when the server started as a standby.
    limits: Limits,
    /// Whether the server has yet to load `tunables`.
    tunables_changed: bool,
    /// Revision of the last configuration file written.
    revision: u64,
}

struct WaiterGuard<'a>(&'a watch::Sender<usize>);

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|waiters| *waiters -= 1);
    }
}

impl Postgres {
    /// Locks the volume without starting the server. Waits for a previous peer to release the lock.
    ///
    /// # Errors
    /// Fails if the volume stays in use or PostgreSQL is not installed.
    pub async fn open(settings: Settings, id: PeerId, key: IdKey) -> Result<Self, PostgresError> {
        let deadline = Instant::now() + VOLUME_TIMEOUT;
        let volume_dir = loop {
            match VolumeDir::open(&settings.volume, settings.account) {
                Err(VolumeDirError::Busy { .. }) if Instant::now() < deadline => {
                    tokio::time::sleep(POLL_INTERVAL).await
                }
                other => break other?,
            }
        };
        let programs = Programs::newest(settings.account)?;
        // Start at a random revision, to avoid those of the previous process.
        let state = ServerState { revision: u64::from(rand::random::<u32>()) << 16, ..ServerState::default() };
        let ((crashed, _), (waiters, _)) = (watch::channel(None), watch::channel(0));
        let state = tokio::sync::Mutex::new(state);

        // The server's first checkpoint would already invalidate a slot that is beyond the limit.
        let log_hold = LogHold::new(&settings.volume);
        let slot_limit_bytes = if log_hold.position().is_some() { log_hold.limit_bytes(None)? } else { 0 };
        Ok(Self {
            settings,
            id,
            key,
            volume_dir,
            programs,
            server: Mutex::default(),
            admin_sessions: SpareSessions::default(),
            background_sessions: SpareSessions::default(),
            status_sessions: SpareSessions::default(),
            state,
            held_since: watch::Sender::new(None),
            waiters,
            crashed,
            is_stop_planned: AtomicBool::new(false),
            log_hold,
            slot_limit_bytes: slot_limit_bytes.into(),
        })
    }

    /// Whether the volume has, or had, a database.
    pub fn has_data(&self) -> bool {
        self.volume_dir.has_database() || self.volume_dir.had_database()
    }

    /// Waits until the server exits unexpectedly.
    pub async fn wait_until_crashed(&self) -> ExitStatus {
        let mut crashed = self.crashed.subscribe();
        let status = crashed.wait_for(Option::is_some).await.map(|status| *status);
        // The channel cannot close, because `self` holds the sender.
        status.ok().flatten().unwrap_or_default()
    }

    /// Locks the server's state. Preempts [`Self::monitor_standby`], which releases the lock when another task waits.
    pub(crate) async fn lock_state(&self) -> MutexGuard<'_, ServerState> {
        self.waiters.send_modify(|waiters| *waiters += 1);
        let _guard = WaiterGuard(&self.waiters);
        self.state.lock().await
    }

    /// Waits until another task is blocked in [`Self::lock_state`].
    pub(crate) async fn wait_until_contended(&self) {
        let _ = self.waiters.subscribe().wait_for(|waiters| *waiters > 0).await; // `self` holds the sender
    }

    pub(crate) fn running(&self) -> Option<Arc<Server>> {
        let server = self.server.lock().clone();
        server.filter(|server| server.is_running())
    }

    pub(crate) fn local_options(&self) -> PgConnectOptions {
        let any = self.settings.listen.is_unspecified();
        let host = if any { IpAddr::from([127, 0, 0, 1]) } else { self.settings.listen };
        options(&host.to_string(), self.settings.port).username("postgres")
    }

    /// Connects to the local server as an administrator. The session can always write, and its commits do not wait for
    /// the sync.
    pub(crate) async fn sql(&self) -> Result<Sql, PostgresError> {
        match self.admin_sessions.take().await {
            Some(sql) => Ok(sql),
            None => self.sql_in("postgres").await,
        }
    }

    pub(crate) async fn sql_in(&self, database: &str) -> Result<Sql, PostgresError> {
        Ok(Sql::connect(&self.local_options().database(database).options(ADMIN_SETTINGS)).await?)
    }

    /// Connects for work beside the apps. Fails unless clients may write, and stops writing when they must.
    pub(crate) async fn sql_if_writable(&self) -> Result<Sql, PostgresError> {
        let mut sql = match self.background_sessions.take().await {
            Some(sql) => sql,
            None => Sql::connect(&self.local_options().options(BACKGROUND_SETTINGS)).await?,
        };
        if !self.is_open(&mut sql).await? {
            sql.close().await;
            return Err(PostgresError::NotPrimary);
        }
        Ok(sql)
    }

    /// Whether the server accepts the writes of this session, and is not waiting for a new sync.
    async fn is_open(&self, sql: &mut Sql) -> Result<bool, PostgresError> {
        Ok(!self.holds_writes() && sql.query_text("SHOW transaction_read_only").await?.as_deref() == Some("off"))
    }

    /// Connects to a database whose owner may have changed its settings and redefined functions.
    pub(crate) async fn sql_in_app_database(&self, database: &str) -> Result<Sql, PostgresError> {
        let options = self.local_options().database(database).options(ADMIN_SETTINGS).options(BACKGROUND_SETTINGS);
        Ok(Sql::connect(&options).await?)
    }

    /// Puts the server into `mode` by starting it or reloading its configuration.
    pub(crate) async fn run_as(&self, state: &mut ServerState, mode: &Mode) -> Result<(), PostgresError> {
        if let Some(server) = self.running() {
            server.wait_until_ready().await?; // an earlier start may have been cancelled
            if state.mode.as_ref() == Some(mode) && !state.tunables_changed {
                return Ok(());
            }
            return self.reload_all_processes(state, mode).await;
        }
        state.mode = None;
        state.limits = self.limits().await?.unwrap_or_default();
        let mut retries = 0;
        while let Err(err) = self.start_server(state, mode).await {
            // Replay may have reached higher limits of the primary and recorded them in the control file.
            let limits = self.limits().await?.unwrap_or_default();
            let exited = matches!(err, PostgresError::Server(ServerError::Exited(_)));
            if !exited || retries >= MAX_START_RETRIES || limits == state.limits {
                return Err(err);
            }
            retries += 1;
            state.limits = limits;
        }
        (state.mode, state.tunables_changed) = (Some(mode.clone()), false);
        Ok(())
    }

    fn programs_of_data(&self) -> Result<Programs, PostgresError> {
        let version = self.volume_dir.version().ok_or(PostgresError::DatabaseLost)?;
        Ok(Programs::of_version(version, self.settings.account)?)
    }

    async fn start_server(&self, state: &mut ServerState, mode: &Mode) -> Result<(), PostgresError> {
        self.write_configuration(state, mode)?;
        crate::tls::write_certificate(&self.volume_dir, self.settings.certificate.as_ref())?;
        let server = Arc::new(Server::spawn(
            &self.programs_of_data()?,
            &self.volume_dir,
            &self.volume_dir.database(),
            self.crashed.clone(),
        )?);
        *self.server.lock() = Some(server.clone());
        Ok(server.wait_until_ready().await?)
    }

    /// Reads the primary's limits from the local control file. Returns `None` if the server was writing the file.
    async fn limits(&self) -> Result<Option<Limits>, PostgresError> {
        let programs = self.programs_of_data()?;
        let read = programs.run("pg_controldata", |command| {
            command.arg(self.volume_dir.database());
        });
        let output = read.await?;
        Ok(Limits::read(&output))
    }

    /// Restarts a standby after its primary's limits changed. With lower limits than the primary it stops replaying;
    /// limits that were raised above the configured values may no longer be needed.
    pub(crate) async fn restart_if_limits_changed(
        &self,
        state: &mut ServerState,
        paused: bool,
    ) -> Result<(), PostgresError> {
        let Some(mode) = state.mode.clone() else { return Ok(()) };
        let raised = self.raised(state, &mode, &state.limits);
        if raised.is_empty() && !paused {
            return Ok(());
        }
        let Some(limits) = self.limits().await? else { return Ok(()) };
        let needed = self.raised(state, &mode, &limits);
        if needed == raised {
            return Ok(());
        }
        info!(?raised, ?needed, "the primary's limits have changed: starting the server again");
        state.mode = None;
        self.stop_server().await?;
        self.run_as(state, &mode).await
    }

    pub(crate) async fn stop_server(&self) -> Result<(), PostgresError> {
        self.held_since.send_replace(None);
        if let Some(server) = self.running() {
            server.stop().await?;
        }
        Ok(())
    }

    fn configuration<'a>(&'a self, state: &'a ServerState, mode: &'a Mode, limits: &'a Limits) -> Configuration<'a> {
        Configuration {
            listen: self.settings.listen,
            port: self.settings.port,
            id: &self.id,
            mode,
            tunables: &state.tunables.data,
            size: self.settings.size,
            limits,
            slot_limit_bytes: self.slot_limit_bytes.load(Ordering::Relaxed),
            revision: state.revision,
        }
    }

    fn raised(&self, state: &ServerState, mode: &Mode, limits: &Limits) -> BTreeMap<&'static str, u64> {
        self.configuration(state, mode, limits).raised()
    }

    /// Writes the server's configuration files. They need not survive a power cut: every start writes them again.
    fn write_configuration(&self, state: &mut ServerState, mode: &Mode) -> Result<(), PostgresError> {
        state.revision += 1;
        let configuration = self.configuration(state, mode, &state.limits);
        let at = |name: &str| self.volume_dir.database().join(name);
        self.volume_dir.write_unsynced(&at("pg_hba.conf"), &configuration.pg_hba_conf(state.is_closed))?;
        // This file overrides ours, so an `ALTER SYSTEM` could disable the settings that protect commits.
        self.volume_dir.write_unsynced(&at("postgresql.auto.conf"), "")?;
        self.volume_dir.write_unsynced(&at("postgresql.conf"), &configuration.postgresql_conf())?;
        Ok(())
    }

    /// Reloads the configuration of a running server. On return, it applies at least to new server processes.
    pub(crate) async fn reload(&self, state: &mut ServerState, mode: &Mode) -> Result<(), PostgresError> {
        state.mode = None;
        self.write_configuration(state, mode)?;
        let mut sql = self.sql().await?;
        let expected = state.revision.to_string();
        let deadline = Instant::now() + RELOAD_TIMEOUT;
        sql.execute("SELECT pg_reload_conf()").await?;
        while sql.query_text("SHOW flynn.edition").await?.as_ref() != Some(&expected) {
            if Instant::now() > deadline {
                return Err(PostgresError::ReloadTimeout);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.admin_sessions.put(sql);
        (state.mode, state.tunables_changed) = (Some(mode.clone()), false);
        Ok(())
    }

    /// Reloads twice, which ensures that all server processes have been signalled: the server handles the second signal
    /// only after the first.
    pub(crate) async fn reload_all_processes(&self, state: &mut ServerState, mode: &Mode) -> Result<(), PostgresError> {
        self.reload(state, mode).await?;
        self.reload(state, mode).await
    }

    pub(crate) fn has_raised_slot_limit(&self) -> bool {
        self.slot_limit_bytes.load(Ordering::Relaxed) > 0
    }

    /// Lets slots keep at least this much log. Unlike [`Self::reload`], a failure leaves the server's mode certain.
    pub(crate) async fn raise_slot_limit(&self, sql: &mut Sql, bytes: u64) -> Result<(), PostgresError> {
        // The size of a file system of ZFS changes all the time.
        let former = self.slot_limit_bytes.load(Ordering::Relaxed);
        if former.abs_diff(bytes) <= bytes / 8 {
            return Ok(());
        }
        let mut state = self.state.lock().await;
        let Some(mode) = state.mode.clone() else { return Ok(()) };

        self.slot_limit_bytes.store(bytes, Ordering::Relaxed);
        let reloading = async {
            self.write_configuration(&mut state, &mode)?;
            Ok::<_, PostgresError>(sql.execute("SELECT pg_reload_conf()").await?)
        };
        reloading.await.inspect_err(|_| self.slot_limit_bytes.store(former, Ordering::Relaxed))
    }

    async fn apply(&self, config: &Config) -> Result<(), PostgresError> {
        let mut state = self.lock_state().await;
        let mut desired = config.tunables.clone().unwrap_or_default();
        let oversized = tunables::remove_oversized_buffers(&mut desired.data, flynn_sirenia::variables::memory_limit());
        for (name, value) in self.settings.size.tunables() {
            desired.data.entry(name).or_insert(value);
        }
        let tunables_changed = desired != state.tunables;
        if tunables_changed {
            if let Some(value) = oversized {
                warn!(value, "ignoring shared_buffers, which would fill this server's memory: using the default");
            }
            for (name, value) in tunables::invalid(&desired.data) {
                warn!(name, value, "ignoring an invalid tunable: using its default");
            }
            (state.tunables, state.applied, state.tunables_changed) = (desired, None, true);
        }
        self.apply_role(&mut state, config).await?;
        if tunables_changed && self.needs_restart().await? {
            self.stop_server().await?;
            (state.applied, state.mode) = (None, None);
            self.apply_role(&mut state, config).await?;
        }
        state.applied = Some(config.clone());
        Ok(())
    }

    async fn apply_role(&self, state: &mut ServerState, config: &Config) -> Result<(), PostgresError> {
        match config.role {
            Role::Primary => self.run_as_primary(state, config).await,
            Role::Sync | Role::Async => self.run_as_standby(state, config).await,
            _ => {
                let was_open = matches!(state.mode, Some(Mode::Primary { writable: true, .. }));
                (state.applied, state.mode) = (None, None);
                if was_open && self.is_stop_planned.load(Ordering::Relaxed) {
                    self.drain_connections().await;
                }
                self.stop_server().await
            }
        }
    }

    /// Whether a changed setting requires a restart.
    async fn needs_restart(&self) -> Result<bool, PostgresError> {
        if self.running().is_none() {
            return Ok(false);
        }
        let mut sql = self.sql().await?;
        let pending = sql.query_bool("SELECT EXISTS (SELECT FROM pg_settings WHERE pending_restart)").await?;
        self.admin_sessions.put(sql);
        Ok(pending)
    }

    async fn describe(&self) -> Result<DatabaseInfo, PostgresError> {
        // Connect as a normal client, because an administrative session can always write.
        let mut sql = match self.status_sessions.take().await {
            Some(sql) => sql,
            None => Sql::connect(&self.local_options()).await?,
        };
        let mut info = DatabaseInfo { xlog: sql.position().await?.to_string(), ..DatabaseInfo::default() };
        info.user_exists = sql.query_bool("SELECT EXISTS (SELECT FROM pg_roles WHERE rolname = 'flynn')").await?;
        info.read_write = self.is_open(&mut sql).await?;
        self.status_sessions.put(sql);
        Ok(info)
    }
}

#[async_trait]
impl flynn_sirenia::Database<WalPosition> for Postgres {
    async fn configure(&self, config: &Config) -> Result<(), String> {
        self.apply(config).await.map_err(|err| with_causes(&err))
    }

    async fn fence(&self, at_least: &WalPosition) -> Result<WalPosition, FenceFailure<WalPosition>> {
        if self.running().is_none() {
            return Err(FenceFailure::Offline);
        }
        self.fence_server(at_least).await
    }

    async fn caught_up(&self, config: &Config) -> Result<(), String> {
        self.wait_until_downstream_caught_up(config).await.map_err(|err| with_causes(&err))
    }

    async fn open(&self) -> Result<(), String> {
        self.accept_writes().await.map_err(|err| with_causes(&err))
    }

    /// The server's last checkpoint then has little left to write, and its successor has little log to send again.
    async fn prepare_to_stop(&self) {
        let checkpoint = async {
            let mut sql = self.sql().await?;
            if !sql.in_recovery().await? {
                sql.execute("CHECKPOINT").await?;
                if self.check_free_space().is_ok() {
                    sql.execute(END_HALF_FULL_SEGMENT).await?;
                }
            }
            self.admin_sessions.put(sql);
            Ok::<_, PostgresError>(())
        };
        let _ = tokio::time::timeout(CHECKPOINT_TIMEOUT, checkpoint).await; // the stop only takes longer without it
        self.is_stop_planned.store(true, Ordering::Relaxed);
    }

    async fn info(&self) -> DatabaseInfo {
        if self.running().is_none() {
            return DatabaseInfo::default();
        }
        let info = self.describe().await.unwrap_or_else(|err| {
            tracing::debug!(err = with_causes(&err), "cannot query the server's status");
            DatabaseInfo::default()
        });
        DatabaseInfo { running: true, ..info }
    }
}
