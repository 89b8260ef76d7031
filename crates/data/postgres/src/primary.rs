//! Runs the server as the primary: promotion, enabling writes, and fencing.

use std::time::Duration;

use flynn_sirenia::FenceFailure;
use flynn_types::error::with_causes;
use flynn_types::sirenia::{ClusterState, Config};
use tokio::time::Instant;
use tracing::info;

use crate::configuration::{AckPolicy, Mode};
use crate::database::{Postgres, ServerState};
use crate::error::PostgresError;
use crate::lsn::WalPosition;
use crate::setup;
use crate::sql::{POLL_INTERVAL, Sql, SqlError};

const PROMOTE_TIMEOUT: Duration = Duration::from_secs(100);
/// How long to retry until a probe commit blocks, which proves that the fence holds.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a superuser's transaction may keep a new generation from taking writes.
const BLOCKER_TIMEOUT: Duration = Duration::from_secs(1);

impl Postgres {
    pub(crate) async fn run_as_primary(&self, state: &mut ServerState, config: &Config) -> Result<(), PostgresError> {
        let cluster = config.state.as_ref().ok_or(PostgresError::NoState)?;
        let initial = initial_position(cluster)?;
        let ack_policy = match &config.downstream {
            Some(sync) => AckPolicy::Sync(self.key.peer(sync)),
            None if cluster.singleton => AckPolicy::Local,
            None => return Err(PostgresError::MissingDownstream),
        };
        if self.is_already_primary(state, cluster, &ack_policy) {
            return Ok(());
        }
        state.applied = None;
        state.has_template = self.volume_dir.is_standby() || (state.has_template && self.running().is_some());
        self.prepare_primary(state, cluster, &initial, &ack_policy).await?;
        let mut sql = self.sql().await?;
        // Record the generation before any commit can be acknowledged in it.
        sql.record_generation(cluster.generation, initial.offset).await?;

        // No standby can copy the data before it has a slot, so every copy has the template. A running server must
        // not prepare it again, because a `CREATE DATABASE` that waits for the next sync keeps the template locked.
        if !state.has_template {
            setup::prepare_template(&mut self.sql_in("template1").await?).await?;
        }
        state.has_template = true;

        // Writes wait for these steps, so they run at the same time.
        tokio::try_join!(self.ensure_downstream_slot(config), self.ensure_roles(&mut sql))?;
        self.admin_sessions.put(sql);

        let writable = self.holds_writes()
            || state.mode.as_ref() == Some(&Mode::Primary { ack_policy: ack_policy.clone(), writable: true });
        self.run_as(state, &Mode::Primary { ack_policy, writable }).await?;
        info!(generation = cluster.generation, "leading");
        Ok(())
    }

    /// Sets up the platform's role, and ends the sessions that are in the way. Such a session may be waiting for a sync to confirm
    /// its commit, and there is no sync before this step has ended.
    async fn ensure_roles(&self, sql: &mut Sql) -> Result<(), PostgresError> {
        let pid = sql.query_number("SELECT pg_backend_pid()::text").await?;
        let end_blockers = async {
            loop {
                tokio::time::sleep(BLOCKER_TIMEOUT).await;
                let mut other = self.sql().await?;
                other.execute(format!("SELECT pg_terminate_backend(unnest(pg_blocking_pids({pid})))")).await?;
                self.admin_sessions.put(other);
            }
        };

        tokio::select! {
            created = setup::create_roles(sql, self.settings.password.current.expose()) => Ok(created?),
            failed = end_blockers => failed,
        }
    }

    /// Whether nothing needs to change: the same generation, with the same sync.
    fn is_already_primary(&self, state: &ServerState, cluster: &ClusterState, ack_policy: &AckPolicy) -> bool {
        let same_generation = state.applied.as_ref().is_some_and(|applied| {
            applied.role == flynn_types::sirenia::Role::Primary
                && applied.state.as_ref().is_some_and(|previous| previous.generation == cluster.generation)
        });
        let same_sync = matches!(&state.mode, Some(Mode::Primary { ack_policy: current, .. }) if current == ack_policy);
        self.running().is_some() && same_generation && same_sync
    }

    /// Makes the server a primary that acknowledges no commit that the sync lacks. Fails if its WAL ends before the
    /// start of the generation.
    async fn prepare_primary(
        &self,
        state: &mut ServerState,
        cluster: &ClusterState,
        initial: &WalPosition,
        ack_policy: &AckPolicy,
    ) -> Result<(), PostgresError> {
        if !self.volume_dir.has_database() {
            self.create_database(cluster, initial).await?;
        }
        if self.running().is_none() && self.volume_dir.is_standby() {
            self.run_as(state, &Mode::Standby { source: None }).await?;
        }
        // If only the tunables changed, the primary keeps accepting writes.
        let unchanged = matches!(&state.mode, Some(Mode::Primary { ack_policy: current, .. }) if current == ack_policy);
        let initial_policy = match ack_policy {
            AckPolicy::Local => {
                self.held_since.send_replace(None); // a singleton's commits would not wait
                AckPolicy::Local
            }
            _ => AckPolicy::Never,
        };
        let fenced = Mode::Primary { ack_policy: initial_policy, writable: self.holds_writes() };
        if self.running().is_none() {
            self.run_as(state, &fenced).await?;
        }
        let mut sql = self.sql().await?;
        if sql.in_recovery().await? {
            let own = self.fence_standby(state, &mut sql).await?;
            check_position(&own, initial)?;
            // A standby is already configured to be read-only and to acknowledge nothing once it is promoted.
            state.mode = None;
            info!("promoting the server");
            promote(&mut sql).await?;
        } else if !unchanged {
            self.run_as(state, &fenced).await?;
        }
        let own = sql.position().await?;
        self.admin_sessions.put(sql);
        if let Err(behind) = check_position(&own, initial) {
            self.stop_server().await?;
            return Err(behind);
        }
        Ok(())
    }

    /// Creates the first database of a new cluster.
    async fn create_database(&self, cluster: &ClusterState, initial: &WalPosition) -> Result<(), PostgresError> {
        if self.volume_dir.had_database() {
            return Err(PostgresError::DatabaseLost);
        }
        if cluster.generation > 1 || *initial != WalPosition::default() {
            return Err(PostgresError::EmptyVolume);
        }
        info!("making a new database");
        setup::create_staging_database(&self.programs, &self.volume_dir).await?;
        Ok(self.volume_dir.install(false)?)
    }

    pub(crate) async fn accept_writes(&self) -> Result<(), PostgresError> {
        let mut state = self.lock_state().await;
        match state.mode.clone() {
            Some(Mode::Primary { writable: true, .. }) if !self.holds_writes() => Ok(()),
            Some(Mode::Primary { ack_policy, .. }) if ack_policy != AckPolicy::Never => {
                self.run_as(&mut state, &Mode::Primary { ack_policy, writable: true }).await?;
                self.held_since.send_replace(None);
                info!("taking writes");
                Ok(())
            }
            _ => Err(PostgresError::NotPrimary),
        }
    }

    /// Waits until the downstream has flushed the WAL up to the server's current position.
    pub(crate) async fn wait_until_downstream_caught_up(&self, config: &Config) -> Result<(), PostgresError> {
        let Some(downstream) = &config.downstream else { return Ok(()) };
        let id = self.key.peer(downstream);
        let mut sql = self.sql().await?;
        let target = sql.end().await?;
        let name = sql.quote_literal(&id.0).await?;
        let reached = format!(
            "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = {name} AND state = 'streaming' \
             AND flush_lsn >= '{target}')"
        );
        while !sql.query_bool(&reached).await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.admin_sessions.put(sql);
        Ok(())
    }

    /// Stops a primary from acknowledging commits, or a standby from receiving WAL. See
    /// [`flynn_sirenia::Effect::Fence`].
    pub(crate) async fn fence_server(&self, at_least: &WalPosition) -> Result<WalPosition, FenceFailure<WalPosition>> {
        let mut state = self.lock_state().await;
        let failed = |err: PostgresError| FenceFailure::Failed(with_causes(&err));
        let mut sql = self.sql().await.map_err(failed)?;
        let position = sql.position().await.map_err(|err| failed(err.into()))?;
        if position < *at_least {
            return Err(FenceFailure::Behind(position));
        }
        state.applied = None;
        let standby = sql.in_recovery().await.map_err(|err| failed(err.into()))?;
        let position = match standby {
            true => self.fence_standby(&mut state, &mut sql).await,
            false => self.fence_primary(&mut state, &mut sql).await,
        };
        let position = position.map_err(failed)?;
        self.admin_sessions.put(sql);
        Ok(position)
    }

    async fn fence_primary(&self, state: &mut ServerState, sql: &mut Sql) -> Result<WalPosition, PostgresError> {
        self.hold_writes(state);
        let fenced = Mode::Primary { ack_policy: AckPolicy::Never, writable: self.holds_writes() };
        self.reload_all_processes(state, &fenced).await?;

        // Existing WAL senders may not have loaded the new configuration yet; new ones do when they start.
        let senders = sql.query_texts("SELECT pid::text FROM pg_stat_replication").await?;
        for pid in &senders {
            sql.terminate(pid).await?;
        }
        self.verify_fence(sql).await?;
        Ok(sql.position().await?)
    }

    /// Waits until a new probe commit blocks. Until the server's processes have loaded the new configuration, commits
    /// may still be acknowledged.
    async fn verify_fence(&self, sql: &mut Sql) -> Result<(), PostgresError> {
        let deadline = Instant::now() + PROBE_TIMEOUT;
        while Instant::now() < deadline {
            let mut probe = self.sql_in("postgres").await?;
            probe.execute("SET synchronous_commit = on").await?;
            let pid = probe.query_text("SELECT pg_backend_pid()::text").await?.unwrap_or_default();
            let waits =
                format!("SELECT EXISTS (SELECT FROM pg_stat_activity WHERE pid = {pid} AND wait_event = 'SyncRep')");
            let commit = probe.execute("SELECT pg_logical_emit_message(true, 'flynn', 'fence')");
            let waiting = async {
                while !sql.query_bool(&waits).await? {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Ok::<_, SqlError>(())
            };
            let is_blocked = tokio::select! {
                committed = commit => committed.map(|()| false)?,
                waited = waiting => waited.map(|()| true)?,
            };
            // Nothing depends on the probe's exit, and the server would check for it only after 100 ms.
            sql.execute(format!("SELECT pg_terminate_backend({pid})")).await?;
            if is_blocked {
                return Ok(());
            }
        }
        Err(PostgresError::NotFenced)
    }
}

/// Polls by itself, because `pg_promote` checks only ten times a second.
async fn promote(sql: &mut Sql) -> Result<(), PostgresError> {
    let deadline = Instant::now() + PROMOTE_TIMEOUT;
    let is_requested = sql.query_bool("SELECT pg_promote(false)").await?;
    while sql.in_recovery().await? {
        if !is_requested || Instant::now() > deadline {
            return Err(PostgresError::NotPromoted);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn check_position(own: &WalPosition, initial: &WalPosition) -> Result<(), PostgresError> {
    if own < initial {
        return Err(PostgresError::Behind { own: own.clone(), needed: initial.clone() });
    }
    Ok(())
}

/// Returns the position where the generation starts.
fn initial_position(cluster: &ClusterState) -> Result<WalPosition, PostgresError> {
    if cluster.init_wal.is_empty() {
        return Ok(WalPosition::default());
    }
    Ok(cluster.init_wal.parse()?)
}
