//! The records of backups and copies, in SQL.

use std::collections::BTreeSet;
use std::io::Result;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use flynn_backup::complete::ListedItem;
use flynn_backup_plan::copies::interim::InterimCopy;
use flynn_backup_plan::copies::{BackupLocation, FileName, Record, Records, Run, StoredCopy};
use flynn_types::backup::{BackupOptions, BackupSettings, BackupState, CopyState};

use super::CopyDriver;
use crate::{copies, interim, queries, schedule};

#[async_trait]
impl Records for CopyDriver {
    async fn settings(&self) -> Result<BackupSettings> {
        Ok(queries::plan(&mut *self.api.sql().await?).await?.settings)
    }

    async fn next_scheduled_time(&self) -> Result<Option<DateTime<Utc>>> {
        let plan = queries::plan(&mut *self.api.sql().await?).await?;
        Ok(schedule::next_time(&plan.settings, plan.scheduled_after)?)
    }

    async fn advance_schedule(&self) -> Result<()> {
        Ok(queries::advance_schedule(&mut *self.api.sql().await?).await?)
    }

    async fn backups(&self) -> Result<Vec<Record>> {
        Ok(queries::list(&mut *self.api.sql().await?).await?)
    }

    async fn request_backup(&self) -> Result<Record> {
        Ok(queries::request(&mut *self.api.sql().await?, BackupOptions::default()).await?)
    }

    async fn set_backup_state(&self, id: &str, state: BackupState, error: &str) -> Result<bool> {
        Ok(queries::set_state(&mut *self.api.sql().await?, id, state, error).await?)
    }

    async fn add_left_out(&self, backup: &str, text: &str) -> Result<()> {
        Ok(queries::add_left_out(&mut *self.api.sql().await?, backup, text).await?)
    }

    async fn copies(&self) -> Result<Vec<StoredCopy>> {
        Ok(copies::list(&mut *self.api.sql().await?, None).await?)
    }

    async fn begin_copy(&self, run: &Run, item: &ListedItem) -> Result<()> {
        Ok(copies::begin(&mut *self.api.sql().await?, &run.backup, item, &run.place).await?)
    }

    async fn set_copy_state(&self, name: FileName<'_>, state: CopyState, error: &str) -> Result<()> {
        Ok(copies::set_state(&mut *self.api.sql().await?, name, state, error).await?)
    }

    async fn end_unfinished_copies(&self, error: &str) -> Result<()> {
        Ok(copies::end_unfinished(&mut *self.api.sql().await?, error).await?)
    }

    async fn has_new_failure(&self, backup: &str) -> Result<bool> {
        Ok(copies::has_new_failure(&mut *self.api.sql().await?, backup).await?)
    }

    async fn note_present(&self, items: &[&str]) -> Result<()> {
        Ok(copies::note_present(&mut *self.api.sql().await?, items).await?)
    }

    async fn set_missing(&self, name: FileName<'_>, is_missing: bool) -> Result<()> {
        Ok(copies::set_missing(&mut *self.api.sql().await?, name, is_missing).await?)
    }

    async fn set_place(&self, name: FileName<'_>, place: Option<&BackupLocation>) -> Result<()> {
        Ok(copies::set_place(&mut *self.api.sql().await?, name, place).await?)
    }

    async fn delete_record(&self, name: FileName<'_>) -> Result<()> {
        Ok(copies::delete(&mut *self.api.sql().await?, name).await?)
    }

    async fn interim_copies(&self) -> Result<Vec<InterimCopy>> {
        Ok(interim::list(&mut *self.api.sql().await?).await?)
    }

    async fn first_change_after(&self, time: DateTime<Utc>) -> Result<Option<DateTime<Utc>>> {
        Ok(interim::first_change_after(&mut *self.api.sql().await?, time).await?)
    }

    async fn successors(&self, items: &BTreeSet<String>) -> Result<Vec<String>> {
        Ok(interim::successors(&mut *self.api.sql().await?, items).await?)
    }

    async fn begin_interim_copy(&self, copy: &InterimCopy) -> Result<()> {
        Ok(interim::begin(&mut *self.api.sql().await?, copy).await?)
    }

    async fn end_interim_copy(&self, id: &str, error: &str) -> Result<()> {
        Ok(interim::end(&mut *self.api.sql().await?, id, error).await?)
    }

    async fn delete_interim_copy(&self, id: &str) -> Result<()> {
        Ok(interim::delete(&mut *self.api.sql().await?, id).await?)
    }
}
