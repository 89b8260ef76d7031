//! Lets a primary exit as soon as its sync has all writes.
//!
//! The server's own shutdown waits for the sync's next acknowledgement, which comes only once a second. So the peer holds the
//! writes and asks the sync itself. If the sync still lacks writes after a second, the shutdown waits as usual.

use std::time::Duration;

use flynn_types::error::with_causes;
use tokio::time::{sleep, timeout};
use tracing::info;

use crate::database::{POLL_INTERVAL, Valkey};
use crate::settings::ADMIN_USER;
use crate::{Connection, PORT, ValkeyError};

/// After this time, the server has had an acknowledgement anyway.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);

impl Valkey {
    /// The caller holds the lock `changing` until it has stopped the server, so that nothing ends the hold.
    pub(crate) async fn hand_over(&self, mut server: Connection) {
        match timeout(HAND_OVER_TIMEOUT, self.allow_immediate_shutdown(&mut server)).await {
            Ok(Ok(())) => {}
            Ok(Err(err)) => info!(err = with_causes(&err), "cannot ask the sync for its position"),
            Err(_) => info!("the sync has not confirmed the last writes yet"),
        }
    }

    async fn allow_immediate_shutdown(&self, server: &mut Connection) -> Result<(), ValkeyError> {
        // The hold comes first, because a sync that does not answer would never get further writes.
        self.hold_writes(server).await?;
        let own = server.info().await?;
        let Some(ip) = own.downstream_ip() else { return Ok(()) };

        let mut sync = Connection::open((ip, PORT).into(), ADMIN_USER, self.settings.admin_password.expose()).await?;
        while !sync.info().await?.has_received_all_of(&own) {
            sleep(POLL_INTERVAL).await;
        }

        // Only the acknowledgement answers `WAIT` and `WAITAOF`.
        if server.call(&["CLIENT", "LIST", "TYPE", "normal"]).await?.contains(" cmd=wait") {
            return Ok(());
        }
        info!("the sync has all writes, although the server may report it as lagging");
        server.set("shutdown-timeout", "0").await
    }
}
