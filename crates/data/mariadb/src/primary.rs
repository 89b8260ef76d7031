//! The server as a primary.
//!
//! A primary that loses its sync keeps its clients: their commits wait until the next sync has them. Waiting commits hold
//! locks, though. Where those are in the way, the peer kills the server and starts it again read-only.

use std::time::Duration;

use flynn_types::sirenia::Config;
use tracing::warn;

use crate::Position;
use crate::database::{MariaDb, Mode, generation};
use crate::error::{MariaDbError, Result};

/// How long commits may block a step of replacing the sync.
const SYNC_CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl MariaDb {
    pub(crate) async fn run_as_primary(&self, config: &Config, sync: Option<&str>) -> Result<()> {
        let generation = generation(config);
        if matches!(self.mode(), Mode::Primary { generation: current, .. } if current == generation) {
            return Ok(()); // the sync changes only with the generation
        }
        self.mode.send_replace(Mode::Unassigned);

        if !self.has_database() {
            if self.has_data() || generation > 1 {
                return Err(MariaDbError::DataLost);
            }
            self.create_database().await?;
        }
        let mut sql = self.start().await?;
        let was_open = sql.waits_for_sync().await?;
        if !was_open {
            self.apply_relay_log(&mut sql).await?;
        }

        let own = sql.position().await?;
        let needed = config.state.as_ref().map(|state| state.init_wal.clone()).unwrap_or_default();
        if !needed.is_empty() && !needed.parse().is_ok_and(|needed: Position| own >= needed) {
            return Err(MariaDbError::Behind { own, needed });
        }

        if was_open && sync.is_some() {
            self.finish_or_kill(self.begin_generation(generation, sync)).await;
        } else if was_open {
            self.stop().await;
        }
        if !was_open || !self.process.is_ready() {
            self.begin_generation(generation, sync).await?;
        }
        self.mode.send_replace(Mode::Primary { generation, has_sync: sync.is_some(), open: false });
        Ok(())
    }

    async fn begin_generation(&self, generation: u64, sync: Option<&str>) -> Result<()> {
        let mut sql = self.start().await?;
        self.admit(sync).await?;
        sql.execute(&format!("UPDATE flynn.generation SET generation = {generation} WHERE generation < {generation}"))
            .await
    }

    /// Fences a primary: without a replica, it acknowledges nothing.
    pub(crate) async fn cut_off_sync(&self) {
        self.finish_or_kill(self.admit(None)).await;
    }

    async fn finish_or_kill(&self, step: impl Future<Output = Result<()>>) {
        if !matches!(tokio::time::timeout(SYNC_CHANGE_TIMEOUT, step).await, Ok(Ok(()))) {
            warn!("no sync confirms the waiting commits: restarting the server, so that none of them is acknowledged");
            self.process.kill().await;
        }
    }

    pub(crate) async fn accept_writes(&self, has_sync: bool) -> Result<()> {
        let mut sql = self.sql().await?;
        if has_sync && !sql.waits_for_sync().await? {
            sql.execute("SET GLOBAL rpl_semi_sync_master_enabled = ON").await?;
        }
        sql.execute("SET GLOBAL read_only = OFF").await
    }

    pub(crate) async fn monitor_primary(&self) -> Result<!> {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            self.resume_after_copy().await?;
            match self.enforce_limits().await {
                Ok(()) | Err(MariaDbError::NotWritable) => {}
                Err(err) => return Err(err),
            }
        }
    }

    /// A sync that asks for a copy ends the primary's writes without the state machine knowing.
    async fn resume_after_copy(&self) -> Result<()> {
        let _changing = self.changing.lock().await;
        let Mode::Primary { has_sync, open, .. } = self.mode() else { return Ok(()) };
        let mut sql = self.start().await?;
        if open && sql.is_true("@@read_only").await? && sql.has_downstream().await? {
            self.accept_writes(has_sync).await?;
        }
        Ok(())
    }
}
