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
/// All writes wait meanwhile, and some waits never end, such as one for two replicas.
const MAX_ACKNOWLEDGEMENT_REQUESTS: u32 = 4;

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

        answer_waiting_clients(server, &mut sync).await?;
        info!("the sync has all writes, although the server may report it as lagging");
        server.set("shutdown-timeout", "0").await
    }
}

/// Gets the clients in `WAIT` and `WAITAOF` their answers now, instead of at the sync's next acknowledgement. A client whose wait
/// does not end soon loses its connection, as in any other command.
async fn answer_waiting_clients(primary: &mut Connection, sync: &mut Connection) -> Result<(), ValkeyError> {
    for _ in 0..MAX_ACKNOWLEDGEMENT_REQUESTS {
        if !has_client_waiting_for_confirmation(primary).await? {
            break;
        }
        // A primary that holds its writes does not ask for acknowledgements, but a replica takes the request from any client.
        sync.send(&["REPLCONF", "GETACK", "*"]).await?;
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn has_client_waiting_for_confirmation(server: &mut Connection) -> Result<bool, ValkeyError> {
    let clients = server.call(&["CLIENT", "LIST", "TYPE", "normal"]).await?;
    Ok(clients.lines().any(is_waiting_for_confirmation))
}

/// Reads a line of `CLIENT LIST`. `cmd` names the client's last command even if that has ended, and the flag `b` means blocked.
fn is_waiting_for_confirmation(client: &str) -> bool {
    let field = |prefix: &str| client.split(' ').find_map(|word| word.strip_prefix(prefix)).unwrap_or_default();
    field("flags=").contains('b') && matches!(field("cmd="), "wait" | "waitaof")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_that_is_blocked_in_a_wait_needs_a_confirmation() {
        for (client, expected) in [
            ("id=7 name= flags=b db=0 cmd=waitaof user=default", true),
            ("id=7 name= flags=b db=0 cmd=wait user=default", true),
            ("id=7 name= flags=N db=0 cmd=waitaof user=default", false),
            ("id=7 name=cmd=wait flags=b db=0 cmd=brpop user=default", false),
        ] {
            assert_eq!(is_waiting_for_confirmation(client), expected, "{client}");
        }
    }
}
