//! `events`.

use flynn_database::encryption::decrypt_raw_json;
use flynn_types::access::WithAuthor;
use flynn_types::controller::{Event, EventType};
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, Postgres, QueryBuilder, Row as _};

use crate::columns::{self, Columns as _, all};
use crate::id::AppUuid;

/// Which events a reader wants.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub app_id: Option<AppUuid>,
    /// Limits stored events. Apps come and go during a stream, so its reader checks each live event itself.
    pub visible_apps: Option<Vec<AppUuid>>,
    /// All when empty.
    pub kinds: Vec<String>,
    pub object_id: Option<String>,
}

impl Filter {
    pub fn of_kinds(kinds: &[EventType]) -> Self {
        Self { kinds: kinds.iter().map(|kind| kind.as_str().to_owned()).collect(), ..Self::default() }
    }

    pub fn matches(&self, event: &StoredEvent) -> bool {
        self.app_id.is_none_or(|id| event.app_id == Some(id))
            && (self.kinds.is_empty() || self.kinds.contains(&event.kind))
            && self.object_id.as_ref().is_none_or(|id| *id == event.object_id)
    }
}

/// An event as it is stored.
#[derive(Clone, Debug)]
pub struct StoredEvent {
    pub id: i64,
    pub app_id: Option<AppUuid>,
    pub kind: String,
    pub object_id: String,
    /// The event as clients get it.
    pub event: WithAuthor<Event>,
}

impl StoredEvent {
    /// The object that the event carries, if it can be read.
    pub fn data<T: serde::de::DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_str(self.event.object.data.as_ref()?.get()).ok()
    }
}

const SELECT: &str = "SELECT event_id, app_id, object_type, object_id, data, created_at, author FROM events WHERE true";

fn stored(row: &PgRow) -> sqlx::Result<StoredEvent> {
    let id = row.try_get("event_id")?;
    let kind = row.try_get::<String, _>("object_type")?;
    let object_id = row.try_get::<String, _>("object_id")?;
    let event = Event {
        id,
        app_id: row.optional_id("app_id")?,
        object_type: EventType::ALL.iter().copied().find(|variant| variant.as_str() == kind),
        object_id: object_id.clone(),
        data: decrypt_raw_json(row, "data")?,
        created_at: row.time("created_at")?,
    };
    Ok(StoredEvent {
        id,
        app_id: row.try_get::<Option<AppUuid>, _>("app_id")?,
        kind,
        object_id,
        event: columns::with_author(row, event)?,
    })
}

fn filtered(filter: &Filter) -> QueryBuilder<Postgres> {
    let mut query = QueryBuilder::new(SELECT);
    if let Some(id) = filter.app_id {
        query.push(" AND app_id = ").push_bind(id);
    }
    if let Some(ids) = &filter.visible_apps {
        query.push(" AND app_id = ANY(").push_bind(ids.clone()).push(")");
    }
    if !filter.kinds.is_empty() {
        query.push(" AND object_type = ANY(").push_bind(filter.kinds.clone()).push(")");
    }
    if let Some(id) = &filter.object_id {
        query.push(" AND object_id = ").push_bind(id.clone());
    }
    query
}

/// The id of the newest event, 0 without one.
pub async fn newest(sql: &mut PgConnection) -> sqlx::Result<i64> {
    sqlx::query_scalar("SELECT coalesce(max(event_id), 0) FROM events").fetch_one(sql).await
}

/// All events after one, oldest first.
pub async fn after(sql: &mut PgConnection, id: i64, limit: i64) -> sqlx::Result<Vec<StoredEvent>> {
    page(sql, &Filter::default(), id, i64::MAX, limit).await
}

/// Events with `after < id <= until`, oldest first.
pub async fn page(
    sql: &mut PgConnection,
    filter: &Filter,
    after: i64,
    until: i64,
    limit: i64,
) -> sqlx::Result<Vec<StoredEvent>> {
    let mut query = filtered(filter);
    query.push(" AND event_id > ").push_bind(after).push(" AND event_id <= ").push_bind(until);
    query.push(" ORDER BY event_id LIMIT ").push_bind(limit);
    all(&query.build().fetch_all(sql).await?, stored)
}

/// The id before the `count` newest events after `after`.
pub async fn start_of_newest(sql: &mut PgConnection, filter: &Filter, after: i64, count: i64) -> sqlx::Result<i64> {
    if count <= 0 {
        return newest(sql).await;
    }
    let bounds = Bounds { since: Some(after), count: Some(count), before: None };
    let events = list(sql, filter, &bounds).await?;
    let short = i64::try_from(events.len()).is_ok_and(|length| length < count);
    Ok(if short { after } else { events.last().map_or(after, |event| event.object.id - 1) })
}

/// Limits a list of events.
#[derive(Default)]
pub struct Bounds {
    pub before: Option<i64>,
    pub since: Option<i64>,
    pub count: Option<i64>,
}

/// Events, newest first.
pub async fn list(sql: &mut PgConnection, filter: &Filter, bounds: &Bounds) -> sqlx::Result<Vec<WithAuthor<Event>>> {
    let mut query = filtered(filter);
    if let Some(id) = bounds.before {
        query.push(" AND event_id < ").push_bind(id);
    }
    if let Some(id) = bounds.since {
        query.push(" AND event_id > ").push_bind(id);
    }
    query.push(" ORDER BY event_id DESC");
    if let Some(count) = bounds.count {
        query.push(" LIMIT ").push_bind(count.max(0));
    }
    Ok(all(&query.build().fetch_all(sql).await?, stored)?.into_iter().map(|stored| stored.event).collect())
}

pub async fn get(sql: &mut PgConnection, id: i64) -> sqlx::Result<Option<WithAuthor<Event>>> {
    let mut query = filtered(&Filter::default());
    query.push(" AND event_id = ").push_bind(id);
    Ok(query.build().fetch_optional(sql).await?.as_ref().map(stored).transpose()?.map(|stored| stored.event))
}
