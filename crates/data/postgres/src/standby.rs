//! Runs the server as a standby and keeps it attached to its upstream.

use std::time::Duration;

use flynn_types::discoverd::Instance;
use flynn_types::error::with_causes;
use flynn_types::sirenia::{Config, PeerId, Role};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::configuration::{Mode, Upstream, password_file};
use crate::database::{Postgres, ServerState};
use crate::divergence::{AttachDecision, decide_attach};
use crate::error::PostgresError;
use crate::lsn::{Lsn, WalPosition};
use crate::sql::{History, POLL_INTERVAL, Sql};

/// How often to check a standby's replication.
const STANDBY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Number of polls without streaming after which an attached standby compares its history with the upstream's again.
const MAX_STALLED_POLLS: u32 = 15;
/// How long a starting standby waits for its upstream. After that it starts detached.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for an upstream that changes its role at the same time. Commits wait too, if this is the sync.
const SLOT_TIMEOUT: Duration = Duration::from_secs(1);
/// Free space that a standby needs: three WAL segments.
const MIN_FREE_BYTES: u64 = 48 << 20;
/// How long the WAL receiver may take to exit before it gets SIGTERM.
const RECEIVER_TIMEOUT: Duration = Duration::from_millis(500);

impl Postgres {
    pub(crate) async fn run_as_standby(&self, state: &mut ServerState, config: &Config) -> Result<(), PostgresError> {
        let mode = Mode::Standby { source: Some(self.source(config)?) };
        if self.running().is_some() && state.mode.as_ref() == Some(&mode) {
            self.run_as(state, &mode).await?; // only reloads tunables; streaming continues
            return self.ensure_downstream_slot(config).await;
        }
        state.applied = None;
        if !matches!(state.mode, Some(Mode::Standby { .. })) {
            self.stop_server().await?; // it is a primary, or its mode is unknown
        }
        if !self.volume_dir.has_database() {
            self.attach(state, config).await?;
            return self.ensure_downstream_slot(config).await;
        }
        self.start_standby(state).await?;
        self.ensure_downstream_slot(config).await?;
        let attached = tokio::time::timeout(UPSTREAM_TIMEOUT, self.follow_if_compatible(state, config)).await;
        let reason = match attached {
            Ok(Ok(AttachDecision::Follow)) => return Ok(()),
            // No timeout: a copy may take hours.
            Ok(Ok(AttachDecision::Copy(_))) => {
                self.attach(state, config).await?;
                return self.ensure_downstream_slot(config).await;
            }
            Ok(Ok(AttachDecision::Wait(reason))) => reason,
            Ok(Err(err)) => with_causes(&err),
            Err(_) => format!("no response within {} s", UPSTREAM_TIMEOUT.as_secs()),
        };
        // A sync must run even if its upstream is unreachable; `monitor_standby` keeps retrying.
        info!(reason, "cannot follow the upstream yet");
        Ok(())
    }

    /// Runs the server as a standby without an upstream.
    async fn start_standby(&self, state: &mut ServerState) -> Result<(), PostgresError> {
        if self.running().is_none() && !self.volume_dir.is_standby() {
            self.volume_dir.make_standby()?;
        }
        let detached = Mode::Standby { source: None };
        if self.running().is_some() && state.mode.as_ref() == Some(&detached) {
            return Ok(());
        }
        self.run_as(state, &detached).await
    }

    /// Compares the local history with the upstream's, and starts streaming if they are compatible.
    async fn follow_if_compatible(
        &self,
        state: &mut ServerState,
        config: &Config,
    ) -> Result<AttachDecision, PostgresError> {
        let decision = self.compare(state, config).await?;
        if decision == AttachDecision::Follow {
            self.run_as(state, &Mode::Standby { source: Some(self.source(config)?) }).await?;
            info!(upstream = %self.upstream_id(config)?, "following");
        }
        Ok(decision)
    }

    async fn compare(&self, state: &mut ServerState, config: &Config) -> Result<AttachDecision, PostgresError> {
        let local = match self.volume_dir.has_database() {
            true => {
                self.start_standby(state).await?;
                let mut sql = self.sql().await?;
                self.drain_wal_receiver(&mut sql).await?;
                let local = sql.history().await?;
                self.admin_sessions.put(sql);
                Some(local)
            }
            false => None,
        };
        let (upstream, oldest) = self.query_upstream(config).await?;
        Ok(decide_attach(local.as_ref(), &upstream, oldest))
    }

    /// Follows the upstream, copying its data first if necessary.
    async fn attach(&self, state: &mut ServerState, config: &Config) -> Result<(), PostgresError> {
        match self.follow_if_compatible(state, config).await? {
            AttachDecision::Follow => Ok(()),
            AttachDecision::Wait(reason) => Err(PostgresError::Upstream(reason)),
            AttachDecision::Copy(reason) => {
                info!(reason, upstream = %self.upstream_id(config)?, "copying the upstream's data");
                self.copy_from_upstream(state, config).await
            }
        }
    }

    async fn copy_from_upstream(&self, state: &mut ServerState, config: &Config) -> Result<(), PostgresError> {
        let source = self.source(config)?;
        state.mode = None;
        self.stop_server().await?;
        self.volume_dir.remove_staging_dir()?;
        let staging_dir = self.volume_dir.staging_dir();
        // Use a different application name, so that WAL sent to the copy does not count as the sync's acknowledgement.
        let conninfo = source.conninfo(Some("flynn-copy"));
        self.programs
            .run("pg_basebackup", |command| {
                command.arg("--pgdata").arg(&staging_dir).arg("--dbname").arg(conninfo);
                command
                    .args(["--wal-method=stream", "--checkpoint=fast", "--no-password"])
                    .arg("--slot")
                    .arg(&source.slot);
            })
            .await?;
        self.volume_dir.install(true)?;
        self.run_as(state, &Mode::Standby { source: Some(source) }).await?;
        info!("the copy is complete");
        Ok(())
    }

    /// Connects to the upstream, and leaves the password that it accepted where the server reads it for replication.
    async fn connect_to_upstream(&self, config: &Config) -> Result<Sql, PostgresError> {
        let source = self.source(config)?;
        let id = self.upstream_id(config)?;
        let connected = Sql::connect_to_peer(&source.host, source.port, &self.settings.password).await;
        let (sql, password) = connected.map_err(|err| PostgresError::UpstreamOffline { id, err })?;

        self.volume_dir.write_unsynced(&source.password_file, &password_file(password))?;
        Ok(sql)
    }

    /// Verifies the upstream's identity. Returns its history and the start of the oldest WAL that it can send.
    async fn query_upstream(&self, config: &Config) -> Result<(History, Lsn), PostgresError> {
        let source = self.source(config)?;
        let expected = self.upstream_id(config)?;
        let offline = |err| PostgresError::UpstreamOffline { id: expected.clone(), err };
        let mut sql = self.connect_to_upstream(config).await?;
        let name = sql.query_text("SHOW cluster_name").await.map_err(offline)?.unwrap_or_default();
        if name != expected.0 {
            return Err(PostgresError::WrongUpstream { expected, found: name });
        }
        let slot = format!("SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '{}')", source.slot);
        let deadline = Instant::now() + SLOT_TIMEOUT;
        while !sql.query_bool(&slot).await.map_err(offline)? {
            if Instant::now() > deadline {
                let reason = format!("the upstream {expected} has no replication slot for this peer yet");
                return Err(PostgresError::Upstream(reason));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let upstream = sql.history().await.map_err(offline)?;
        let oldest = sql.oldest_wal().await.map_err(offline)?;
        sql.close().await;
        Ok((upstream, oldest))
    }

    /// Waits until the WAL receiver has exited and all received WAL is replayed. The configuration must have no
    /// upstream.
    pub(crate) async fn drain_wal_receiver(&self, sql: &mut Sql) -> Result<(), PostgresError> {
        // After this, the startup process has loaded the configuration and starts no new receiver.
        self.pause_and_resume_replay(sql).await?;
        let started = Instant::now();
        while let Some(pid) =
            sql.query_text("SELECT pid::text FROM pg_stat_activity WHERE backend_type = 'walreceiver'").await?
        {
            if started.elapsed() > RECEIVER_TIMEOUT
                && let Some(pid) = pid.parse().ok().and_then(Pid::from_raw)
            {
                let _ = kill_process(pid, Signal::TERM); // fails if it has already exited
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.pause_and_resume_replay(sql).await?;
        let idle = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup' AND \
                    wait_event = 'RecoveryRetrieveRetryInterval')";
        while !sql.query_bool(idle).await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Pauses and resumes replay. The startup process reloads its configuration before it pauses, and checks for more
    /// WAL before it waits again.
    async fn pause_and_resume_replay(&self, sql: &mut Sql) -> Result<(), PostgresError> {
        sql.execute("SELECT pg_wal_replay_pause()").await?;
        while sql.query_text("SELECT pg_get_wal_replay_pause_state()").await?.as_deref() != Some("paused") {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        sql.execute("SELECT pg_wal_replay_resume()").await?;
        Ok(())
    }

    pub(crate) async fn fence_standby(
        &self,
        state: &mut ServerState,
        sql: &mut Sql,
    ) -> Result<WalPosition, PostgresError> {
        self.run_as(state, &Mode::Standby { source: None }).await?;
        self.drain_wal_receiver(sql).await?;
        Ok(sql.position().await?)
    }

    /// Creates the downstream's replication slot and drops those of other peers.
    pub(crate) async fn ensure_downstream_slot(&self, config: &Config) -> Result<(), PostgresError> {
        let slot_name = config.downstream.as_ref().map(|downstream| slot_name(&self.id, &self.key.peer(downstream)));
        let mut sql = self.sql().await?;
        sql.keep_only_slot(slot_name.as_deref()).await?;
        self.admin_sessions.put(sql);
        Ok(())
    }

    /// Keeps a standby attached to its upstream. Returns only when the volume is full. Run it concurrently with the
    /// peer.
    pub(crate) async fn monitor_standby(&self) -> PostgresError {
        let mut stalled_polls = 0;
        loop {
            tokio::time::sleep(STANDBY_POLL_INTERVAL).await;
            let Ok(mut state) = self.state.try_lock() else { continue };
            // Any other operation on the server preempts this one, even during a copy.
            let result = tokio::select! {
                () = self.wait_until_contended() => continue,
                result = self.check_standby(&mut state, &mut stalled_polls) => result,
            };
            match result {
                Ok(()) => {}
                Err(full @ PostgresError::Full { .. }) => return full,
                Err(err) => warn!(err = with_causes(&err), "cannot follow the upstream; retrying"),
            }
        }
    }

    /// Fails if a standby has no room for more WAL. A sync that cannot write but stays registered blocks every commit.
    pub(crate) fn check_free_space(&self) -> Result<(), PostgresError> {
        let free = self.volume_dir.free_bytes()?;
        if free < MIN_FREE_BYTES {
            return Err(PostgresError::Full { free_mb: free >> 20, needed_mb: MIN_FREE_BYTES >> 20 });
        }
        Ok(())
    }

    async fn check_standby(&self, state: &mut ServerState, stalled_polls: &mut u32) -> Result<(), PostgresError> {
        let standby = |config: &&Config| matches!(config.role, Role::Sync | Role::Async);
        let Some(config) = state.applied.as_ref().filter(standby).cloned() else { return Ok(()) };
        self.check_free_space()?;
        if self.running().is_some() && matches!(state.mode, Some(Mode::Standby { source: Some(_) })) {
            let mut sql = self.sql().await?;
            let is_streaming =
                sql.query_bool("SELECT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')").await?;
            // No other task pauses replay while we hold the lock.
            let paused = sql.query_bool("SELECT pg_is_wal_replay_paused()").await?;
            self.admin_sessions.put(sql);
            self.restart_if_limits_changed(state, paused).await?;
            *stalled_polls = if is_streaming { 0 } else { *stalled_polls + 1 };
            // The primary may have changed the password since this standby attached.
            if !is_streaming && self.settings.password.fallback.is_some() {
                self.connect_to_upstream(&config).await?.close().await;
            }
            if *stalled_polls < MAX_STALLED_POLLS && (is_streaming || !self.has_upstream_changed_version(&config).await)
            {
                return Ok(());
            }
        }
        *stalled_polls = 0;
        self.attach(state, &config).await?;
        self.ensure_downstream_slot(&config).await
    }

    /// Streaming cannot resume after that, and writes wait for the copy.
    async fn has_upstream_changed_version(&self, config: &Config) -> bool {
        let Ok(mut sql) = self.connect_to_upstream(config).await else { return false };
        let version = sql.major_version().await;
        sql.close().await;
        version.is_ok_and(|version| Some(version) != self.volume_dir.version())
    }

    fn upstream<'a>(&self, config: &'a Config) -> Result<&'a Instance, PostgresError> {
        config.upstream.as_ref().ok_or(PostgresError::MissingUpstream)
    }

    fn upstream_id(&self, config: &Config) -> Result<PeerId, PostgresError> {
        Ok(self.key.peer(self.upstream(config)?))
    }

    fn source(&self, config: &Config) -> Result<Upstream, PostgresError> {
        let upstream = self.upstream(config)?;
        let (host, port) = upstream.host_port().ok_or_else(|| PostgresError::Address(upstream.addr.clone()))?;
        Ok(Upstream {
            host: host.to_owned(),
            port,
            password_file: self.settings.volume.join("pgpass"),
            slot: slot_name(&self.key.peer(upstream), &self.id),
        })
    }
}

/// Returns the name of a peer's replication slot for its downstream. Slots are not replicated, so only that peer has
/// it, and a standby cannot stream from a different server at the same address.
fn slot_name(upstream: &PeerId, downstream: &PeerId) -> String {
    // Slot names have at most 63 characters: lower-case letters, digits and underscores.
    let part = |id: &PeerId| {
        id.0.to_ascii_lowercase().chars().filter(char::is_ascii_alphanumeric).take(28).collect::<String>()
    };
    format!("flynn_{}_{}", part(upstream), part(downstream))
}

#[cfg(test)]
mod tests {
    use super::slot_name;
    use flynn_types::sirenia::PeerId;

    #[test]
    fn a_slot_is_of_two_peers_in_one_direction() {
        let [one, other] = ["51e965c4-ea70-41d9-90d4-e6216c071f8e", "51E965C4-ea70-41d9-90d4-000000000000"];
        let name = |up: &str, down: &str| slot_name(&PeerId(up.into()), &PeerId(down.into()));
        assert_eq!(name(one, other), "flynn_51e965c4ea7041d990d4e6216c07_51e965c4ea7041d990d400000000");
        assert_eq!(name(one, other).len(), 63);
        assert_ne!(name(one, other), name(other, one));
    }
}
