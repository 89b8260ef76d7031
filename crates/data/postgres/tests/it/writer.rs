//! A client that writes continuously and records the acknowledged rows.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, PgConnection};
use tokio::task::JoinHandle;

use crate::rig::wait_timeout;

/// After this timeout the connection is dropped, and the commit's outcome is unknown.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Writer {
    acknowledged: Arc<Mutex<Vec<i64>>>,
    task: JoinHandle<()>,
}

impl Writer {
    /// Writes one row after another to whichever of the servers takes it.
    pub(crate) fn start(servers: Vec<PgConnectOptions>) -> Self {
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let task = tokio::spawn(write(servers, acknowledged.clone()));
        Self { acknowledged, task }
    }

    pub(crate) fn count(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    /// Waits until this many more are acknowledged.
    pub(crate) async fn wait_for_commits(&self, count: usize) {
        let expected = self.count() + count;
        let waiting = async {
            while self.count() < expected {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let waited = tokio::time::timeout(wait_timeout(), waiting).await;
        assert!(waited.is_ok(), "the writer stays at {} of {expected}", self.count());
    }

    /// Stops and returns the acknowledged rows.
    pub(crate) async fn stop(self) -> Vec<i64> {
        self.task.abort();
        let _ = self.task.await;
        std::mem::take(&mut *self.acknowledged.lock().unwrap())
    }
}

/// Does not rest between commits or servers, because a deposed primary may accept writes for only a moment.
async fn write(servers: Vec<PgConnectOptions>, acknowledged: Arc<Mutex<Vec<i64>>>) {
    let mut number = 0;
    for options in servers.iter().cycle() {
        let connecting = tokio::time::timeout(COMMIT_TIMEOUT, PgConnection::connect_with(options)).await;
        let Ok(Ok(mut connection)) = connecting else {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        loop {
            number += 1;
            let commit = sqlx::query("INSERT INTO written VALUES ($1)").bind(number).execute(&mut connection);
            match tokio::time::timeout(COMMIT_TIMEOUT, commit).await {
                Ok(Ok(_)) => acknowledged.lock().unwrap().push(number),
                _ => break,
            }
        }
    }
}
