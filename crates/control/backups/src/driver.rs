//! Carries out the effects that `flynn-backup-plan` asks for.

mod archive;
mod items;
mod places;
mod records;
mod servers;

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use flynn_backup_plan::Clock;
use flynn_core::ApiState;
use flynn_destination::Bucket;
use flynn_types::backup::Destination;

/// The effects of backups and copies.
pub(crate) struct CopyDriver {
    pub(crate) api: ApiState,
}

/// The effects of the archive of logs at one destination.
pub(crate) struct LogDriver {
    pub(crate) api: ApiState,
    pub(crate) destination: Destination,
    pub(crate) bucket: Bucket,
}

#[async_trait]
impl Clock for CopyDriver {
    fn now(&self) -> DateTime<Utc> {
        Utc::now()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

#[async_trait]
impl Clock for LogDriver {
    fn now(&self) -> DateTime<Utc> {
        Utc::now()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}
