//! The records of archived logs in SQL, and their objects in the bucket.

use std::collections::BTreeSet;
use std::io::Result;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use flynn_backup_plan::logs::{Addition, Archive, Archived};
use uuid::Uuid;

use super::LogDriver;
use crate::failure::failure;
use crate::{archived_log, queries};

#[async_trait]
impl Archive for LogDriver {
    fn random_id(&self) -> Uuid {
        Uuid::new_v4()
    }

    async fn writer(&self) -> Result<String> {
        Ok(queries::writer(&mut *self.api.sql().await?).await?)
    }

    async fn newest(&self, instance: &str, is_base: bool) -> Result<Option<Archived>> {
        Ok(archived_log::newest(&mut *self.api.sql().await?, instance, is_base).await?)
    }

    async fn records(&self, instance: &str) -> Result<Vec<Archived>> {
        Ok(archived_log::list(&mut *self.api.sql().await?, instance).await?)
    }

    async fn add(&self, addition: &Addition) -> Result<bool> {
        Ok(self.add_if_fitting(addition).await?)
    }

    async fn forget(&self, id: Uuid) -> Result<()> {
        Ok(archived_log::delete(&mut *self.api.sql().await?, id).await?)
    }

    async fn set_usable_until(&self, id: Uuid, time: Option<DateTime<Utc>>) -> Result<()> {
        Ok(archived_log::set_usable_until(&mut *self.api.sql().await?, id, time).await?)
    }

    async fn is_outgrown(&self, base: &Archived) -> Result<bool> {
        Ok(archived_log::is_outgrown(&mut *self.api.sql().await?, base).await?)
    }

    async fn list_objects(&self, folder: &str) -> Result<BTreeSet<String>> {
        self.bucket.list(folder).await
    }

    async fn delete_object(&self, name: &str) -> Result<()> {
        self.bucket.delete(name).await
    }
}

impl LogDriver {
    /// Fails if the object has gone to a former destination.
    async fn add_if_fitting(&self, addition: &Addition) -> flynn_store::Result<bool> {
        let mut transaction = flynn_database::begin(&self.api.pool).await?;
        sqlx::query("SELECT FROM backup_settings FOR SHARE").execute(&mut *transaction).await?;
        if queries::plan(&mut transaction).await?.settings.destination.as_ref() != Some(&self.destination) {
            return Err(failure("the destination has changed"));
        }

        let instance = &addition.archived.instance;
        archived_log::lock(&mut transaction, instance).await?;
        let piece = archived_log::newest(&mut transaction, instance, false).await?;
        let base = archived_log::newest(&mut transaction, instance, true).await?;

        let fits = addition.fits(piece.as_ref(), base.as_ref());
        if fits {
            archived_log::save(&mut transaction, addition).await?;
        }
        transaction.commit().await?;
        Ok(fits)
    }
}
