//! The connection to PostgreSQL.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sqlx::PgPool;
use sqlx::postgres::PgConnectOptions;

/// When this process was last notified of a schema change.
#[derive(Clone, Debug, Default)]
pub struct SchemaChange(Arc<Mutex<Option<Instant>>>);

impl SchemaChange {
    /// Retires all connections that are open now.
    pub fn record(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    fn is_older(&self, age: Duration) -> bool {
        self.0.lock().is_some_and(|changed| age >= changed.elapsed())
    }
}

/// A pool of connections. Those that are older than a change of the schema are closed: statements that they prepared may
/// not fit any more.
pub fn pool(options: PgConnectOptions, changes: SchemaChange) -> PgPool {
    flynn_database::pool_with(options, "controller", move |age| !changes.is_older(age))
}
