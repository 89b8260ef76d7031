//! The passwords of the app's user. A new instance has the one in its environment. After a rotation, the controller publishes
//! their hashes in discovery, because Valkey does not replicate users and a restart would interrupt the app.

use std::io::{self, ErrorKind};
use std::time::Duration;

use flynn_discoverd_client::Client as Discoverd;
use flynn_durable::AtomicFile;
use flynn_types::engine::DATABASES;
use flynn_types::error::with_causes;
use flynn_types::rotation::{DirectoryWithPasswords, password_hash};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::database::Valkey;
use crate::{Settings, ValkeyError};

/// Keeps an old password from coming back if the peer starts before discovery has the hashes again.
const HASHES_FILE: &str = "password-hashes";
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Returns the hashes with which the server starts.
pub(crate) fn stored_hashes(settings: &Settings) -> io::Result<Vec<String>> {
    match std::fs::read_to_string(settings.volume.join(HASHES_FILE)) {
        Ok(text) => Ok(text.lines().map(str::to_owned).collect()),
        Err(err) if err.kind() == ErrorKind::NotFound => Ok(vec![password_hash(settings.app_password.expose())]),
        Err(err) => Err(err),
    }
}

fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl Valkey {
    pub(crate) async fn follow_passwords(&self, discovery: &Discoverd, service: &str) -> ! {
        let mut revisions = discovery.document::<DirectoryWithPasswords>(DATABASES).watch();
        let mut added_at = Instant::now();
        loop {
            let Ok(mut revision) = revisions.next().await else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            let published = revision.value.password_hashes.remove(service).unwrap_or_default();
            if published.is_empty() || !published.iter().all(|hash| is_hash(hash)) {
                continue;
            }

            while let Err(err) = self.accept_only(&published, &mut added_at).await {
                warn!(err = with_causes(&err), "cannot change the app's passwords");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// `added_at` is the time since which the server accepts the newest password.
    async fn accept_only(&self, hashes: &[String], added_at: &mut Instant) -> Result<(), ValkeyError> {
        // A server starts under this lock, with the stored hashes.
        let _changing = self.changing.lock().await;
        let stored = stored_hashes(&self.settings)?;
        if stored == hashes {
            return Ok(());
        }
        if hashes.iter().any(|hash| !stored.contains(hash)) {
            *added_at = Instant::now();
        }

        if self.process.is_ready() || self.process.is_starting() {
            let rules = self.settings.password_rules(hashes);
            let mut command = vec!["ACL", "SETUSER", "default", "resetpass"];
            command.extend(rules.iter().map(String::as_str));
            let mut server = self.connect().await?;
            server.call(&command).await?;

            // The server does not record which password a client has used, but an older connection cannot have used the
            // newest one. It counts ages in whole seconds. A cancelled rotation keeps the oldest password, and all clients.
            if stored.first().is_some_and(|oldest| !hashes.contains(oldest)) {
                let age = (added_at.elapsed().as_secs() + 2).to_string();
                server.call(&["CLIENT", "KILL", "USER", "default", "MAXAGE", &age]).await?;
            }
        }

        AtomicFile::new(&self.settings.volume.join(HASHES_FILE)).write(hashes.join("\n"))?;
        info!(count = hashes.len(), "changed the app's passwords");
        Ok(())
    }
}
