//! Encrypts the stored secrets at the start, and whenever the cluster's key changes.

use std::time::Duration;

use flynn_background::{Lock, Outcome, Pass, Task};
use flynn_core::ApiState;
use flynn_database::encryption::WRITE_DELAY;
use flynn_keyring::Key;
use flynn_store as store;
use sqlx::PgPool;

/// A check that finds the same key reads only memory.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

struct Reencryption {
    pool: PgPool,
    /// The key that all stored secrets are known to have.
    completed: Option<Key>,
}

pub(crate) fn task(api: &ApiState) -> Task {
    Task::with_state("encryption", CHECK_INTERVAL, Reencryption { pool: api.pool.clone(), completed: None })
}

impl Pass for Reencryption {
    type Error = sqlx::Error;

    async fn run(&mut self) -> sqlx::Result<Outcome> {
        let keyring = flynn_database::encryption::keyring();
        if keyring.current == self.completed {
            return Ok(Outcome::Done);
        }

        // After this time, all other processes write with the new key.
        tokio::time::sleep(WRITE_DELAY).await;

        let outcome = Lock::new("flynn", "encryption")
            .run(&self.pool, store::reencrypt::encrypt_all(&self.pool, &keyring))
            .await?;
        if outcome == Outcome::Done {
            self.completed.clone_from(&keyring.current);
        }
        Ok(outcome)
    }
}
