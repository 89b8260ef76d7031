//! Lets writes wait, instead of failing, while a primary replaces its sync.
//!
//! The fence rests on `AckPolicy::Never` alone. The read-only default never stopped an open transaction, and any client can
//! override it. During a *hold*, the primary therefore leaves the default off, and commits wait until the new sync has them.
//!
//! PostgreSQL reports success for a commit whose wait is cancelled. The end of a hold therefore refuses only new transactions,
//! and leaves the waiting commits alone.

use flynn_sirenia::{MAX_HOLD_DURATION, RETRY_DELAY};
use flynn_types::error::with_causes;
use tokio::time::Instant;
use tracing::warn;

use crate::configuration::{AckPolicy, Mode};
use crate::database::{Postgres, ServerState};
use crate::error::PostgresError;

impl Postgres {
    pub(crate) fn holds_writes(&self) -> bool {
        self.held_since.borrow().is_some()
    }

    /// Starts a hold if clients may write. A singleton gets none, because its first sync has to copy all data.
    pub(crate) fn hold_writes(&self, state: &ServerState) {
        if matches!(state.mode, Some(Mode::Primary { ack_policy: AckPolicy::Sync(_), writable: true })) {
            self.held_since.send_modify(|since| *since = since.or(Some(Instant::now())));
        }
    }

    pub(crate) async fn end_long_holds(&self) -> ! {
        let mut holds = self.held_since.subscribe();
        loop {
            let _ = holds.wait_for(Option::is_some).await; // `self` holds the sender
            tokio::time::sleep(RETRY_DELAY).await;
            if let Err(err) = self.refuse_writes_if_overdue().await {
                warn!(err = with_causes(&err), "cannot make the server read-only: retrying");
            }
        }
    }

    async fn refuse_writes_if_overdue(&self) -> Result<(), PostgresError> {
        let mut state = self.lock_state().await;
        if self.held_since.borrow().is_none_or(|since| since.elapsed() < MAX_HOLD_DURATION) {
            return Ok(());
        }
        // An uncertain mode lasts only until the driver configures the server again.
        let Some(Mode::Primary { ack_policy, .. }) = state.mode.clone() else { return Ok(()) };

        warn!("no sync has caught up in time: refusing writes until one has");
        let read_only = Mode::Primary { ack_policy, writable: false };
        let reloaded = self.reload_all_processes(&mut state, &read_only).await;
        // The policy is the same after a failure too, and a server with an uncertain mode would never be opened.
        state.mode = Some(read_only);
        reloaded?;

        self.held_since.send_replace(None);
        Ok(())
    }
}
