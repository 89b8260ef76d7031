//! The work that a peer does for as long as its server keeps a role.

use std::time::Duration;

use flynn_sirenia::process::sync_dir;
use flynn_types::error::with_causes;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::ValkeyError;
use crate::database::{Mode, POLL_INTERVAL, Upstream, Valkey};
use crate::departure::DEPARTURE_TIMEOUT;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Writes stop when the sync lacks one of this age. A replica acknowledges once a second.
const MAX_UNREPLICATED_AGE: Duration = Duration::from_secs(3);

impl Valkey {
    pub(crate) async fn monitor(&self) -> ! {
        let mut modes = self.mode.subscribe();
        loop {
            let mode = modes.borrow_and_update().clone();
            tokio::select! {
                biased; // the work of an earlier mode must not continue
                _ = modes.changed() => {}
                Err(err) = self.monitor_mode(&mode) => {
                    debug!(err = with_causes(&err), "cannot check the server");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn monitor_mode(&self, mode: &Mode) -> Result<(), ValkeyError> {
        match mode {
            Mode::Primary { has_sync: true, open: true, .. } => self.limit_lag(mode).await,
            Mode::Standby { generation, is_sync, upstream } => {
                if *is_sync && self.position() < *generation {
                    self.wait_until_stored(upstream).await?;
                    let _changing = self.changing.lock().await;
                    if self.mode() == *mode {
                        self.save_position(*generation)?;
                    }
                }
                self.disconnect_apps().await
            }
            _ => Ok(()),
        }
    }

    /// Stops writes while the sync is behind. Valkey's own limit is content with a replica that sends heartbeats.
    async fn limit_lag(&self, mode: &Mode) -> Result<(), ValkeyError> {
        let mut server = self.connect().await?;
        let mut target = server.info().await?.offset();
        let mut target_read_at = Instant::now();
        let mut was_behind = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            // Measured before the question, so that a slow command of the app does not count as lag.
            let is_overdue = target_read_at.elapsed() > MAX_UNREPLICATED_AGE;
            let info = server.info().await?;
            let is_behind = info.downstream_offset() < Some(target);
            if !is_behind {
                (target, target_read_at) = (info.offset(), Instant::now());
            }
            let must_hold = is_behind && is_overdue && was_behind != Some(true);
            let must_allow = !is_behind && (was_behind != Some(false) || self.holds_writes());
            if !must_hold && !must_allow {
                continue;
            }

            let _changing = self.changing.lock().await;
            if self.mode() != *mode {
                return Ok(());
            }
            if is_behind {
                self.hold_writes(&mut server).await?;
                warn!("the sync is behind: stopping writes until it has caught up");
            } else {
                // A hold that this loop did not start is for a sync that is about to leave.
                let is_recent = self.held_since.borrow().is_some_and(|since| since.elapsed() < DEPARTURE_TIMEOUT);
                if is_recent && was_behind != Some(true) {
                    continue;
                }
                self.allow_writes(&mut server, "1").await?;
                if was_behind.is_some() {
                    info!("the sync has caught up: accepting writes");
                }
            }
            was_behind = Some(is_behind);
        }
    }

    /// Waits until all data of the primary, which still refuses writes, is on this peer's disk.
    async fn wait_until_stored(&self, upstream: &Upstream) -> Result<(), ValkeyError> {
        let mut primary = self.connect_to(upstream).await?;
        let mut server = self.connect().await?;
        loop {
            let target = primary.info().await?;
            tokio::time::sleep(POLL_INTERVAL).await;
            let own = server.info().await?;

            let is_received = own.has_received_all_of(&target);
            // After a full copy, the append-only file holds the old data until it has been rewritten.
            let pending = ["aof_rewrite_in_progress", "aof_rewrite_scheduled", "aof_buffer_length"];
            let is_written = own.number("aof_enabled") == 1
                && own.text("aof_last_bgrewrite_status") == "ok"
                && pending.iter().all(|name| own.number(name) == 0);
            if is_received && is_written {
                return Ok(sync_dir(self.settings.append_only_dir()).await?);
            }
        }
    }

    /// A client that stays connected to a standby gets `READONLY` forever. One that reconnects finds the primary.
    async fn disconnect_apps(&self) -> Result<(), ValkeyError> {
        let mut server = self.connect().await?;
        loop {
            // Every connection belongs to `default` until it has logged in, so new ones are spared.
            server.call(&["CLIENT", "KILL", "USER", "default", "MAXAGE", "2"]).await?;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}
