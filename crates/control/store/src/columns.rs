//! Converts rows and columns to wire objects.

use std::str::FromStr;

use chrono::{DateTime, Utc};
use flynn_types::access::{UnknownName, WithAuthor};
use flynn_types::time::GoTime;
use serde::de::DeserializeOwned;
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{Row as _, Type};
use uuid::Uuid;

/// Converts columns to the field types of wire objects.
pub trait Columns {
    fn id(&self, column: &str) -> sqlx::Result<String>;
    /// Empty for NULL.
    fn optional_id(&self, column: &str) -> sqlx::Result<String>;
    fn time(&self, column: &str) -> sqlx::Result<Option<GoTime>>;
    /// Returns the default for SQL NULL and for JSON `null`.
    fn json<T: DeserializeOwned + Default>(&self, column: &str) -> sqlx::Result<T>;
    fn parsed<T: FromStr<Err = UnknownName>>(&self, column: &str) -> sqlx::Result<T>;
    /// The default for NULL.
    fn or_default<'r, T>(&'r self, column: &str) -> sqlx::Result<T>
    where
        T: sqlx::Decode<'r, sqlx::Postgres> + Type<sqlx::Postgres> + Default;
}

impl Columns for PgRow {
    fn parsed<T: FromStr<Err = UnknownName>>(&self, column: &str) -> sqlx::Result<T> {
        self.try_get::<&str, _>(column)?.parse().map_err(|err: UnknownName| sqlx::Error::Decode(err.into()))
    }

    fn id(&self, column: &str) -> sqlx::Result<String> {
        Ok(self.try_get::<Uuid, _>(column)?.to_string())
    }

    fn optional_id(&self, column: &str) -> sqlx::Result<String> {
        Ok(self.try_get::<Option<Uuid>, _>(column)?.map(|id| id.to_string()).unwrap_or_default())
    }

    fn time(&self, column: &str) -> sqlx::Result<Option<GoTime>> {
        Ok(self.try_get::<Option<DateTime<Utc>>, _>(column)?.map(GoTime::from))
    }

    fn json<T: DeserializeOwned + Default>(&self, column: &str) -> sqlx::Result<T> {
        Ok(self.try_get::<Option<Json<Option<T>>>, _>(column)?.and_then(|json| json.0).unwrap_or_default())
    }

    fn or_default<'r, T>(&'r self, column: &str) -> sqlx::Result<T>
    where
        T: sqlx::Decode<'r, sqlx::Postgres> + Type<sqlx::Postgres> + Default,
    {
        Ok(self.try_get::<Option<T>, _>(column)?.unwrap_or_default())
    }
}

/// All rows as objects.
pub fn all<T>(rows: &[PgRow], object: impl Fn(&PgRow) -> sqlx::Result<T>) -> sqlx::Result<Vec<T>> {
    rows.iter().map(object).collect()
}

/// Adds the column `author` to the object of a row.
pub(crate) fn with_author<T>(row: &PgRow, object: T) -> sqlx::Result<WithAuthor<T>> {
    Ok(WithAuthor { object, author: row.or_default("author")? })
}
