//! Keeps two restores from working on the same app. Each would remove the databases that the other is loading.
//!
//! The locks belong to a session in the platform's server, so they end with the job, however it ends.

use std::time::Duration;

use sqlx::{Connection as _, Executor as _, PgConnection};

use crate::database::Databases;
use crate::error::{Result, ResultExt as _};

/// The server notices within half a minute that the job's host has died. A killed job's locks get five seconds to end.
const SETTINGS: &str = "SET tcp_keepalives_idle = 10; SET tcp_keepalives_interval = 5; SET tcp_keepalives_count = 3;
    SET lock_timeout = '5s'";
const LOCK: &str = "SELECT pg_advisory_lock(hashtext('flynn-restore'), hashtext($1))";
const LOCK_NOT_AVAILABLE: &str = "55P03";
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct AppLocks<'a> {
    databases: Databases<'a>,
    /// Sorted, so that one of two restores gets all locks.
    names: Vec<&'a str>,
    session: Option<PgConnection>,
}

impl<'a> AppLocks<'a> {
    pub(crate) fn new(databases: Databases<'a>, mut names: Vec<&'a str>) -> Self {
        names.sort_unstable();
        Self { databases, names, session: None }
    }

    /// Locks all apps, or none. Returns the name of an app that another restore has locked.
    pub(crate) async fn acquire(&mut self) -> Result<Option<&'a str>> {
        let mut session = self.databases.connect().await?;
        session.execute(SETTINGS).await.with_context(|| "lock the apps".into())?;

        for &name in &self.names {
            let locked = sqlx::query(LOCK).bind(name).execute(&mut session).await;
            if matches!(&locked, Err(sqlx::Error::Database(err)) if err.code().as_deref() == Some(LOCK_NOT_AVAILABLE)) {
                return Ok(Some(name));
            }
            locked.with_context(|| format!("lock the app {name}"))?;
        }
        self.session = Some(session);
        Ok(None)
    }

    /// Takes the locks again after a failover. The restore goes on meanwhile, because it may have stopped an app.
    pub(crate) async fn keep(&mut self) -> ! {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Some(session) = &mut self.session
                && session.ping().await.is_ok()
            {
                continue;
            }
            self.session = None;
            let _ = self.acquire().await; // the next round tries again
        }
    }
}
