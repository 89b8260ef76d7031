//! One reader's stream.

use std::collections::VecDeque;
use std::sync::Arc;

use flynn_http::Item;
use flynn_store as store;
use flynn_store::Result;
use flynn_store::event::{Filter, StoredEvent};
use flynn_types::access::WithAuthor;
use flynn_types::controller::Event;
use futures_util::Stream;
use sqlx::PgPool;

use super::feed::{CloseReason, Feed, Subscription};

/// Stored events read at once.
const PAGE_SIZE: i64 = 200;

struct State {
    pool: PgPool,
    filter: Filter,
    subscription: Subscription,
    page: VecDeque<StoredEvent>,
    /// Stored events up to this id are still read from the table.
    until: i64,
    last: i64,
}

/// Streams the events after `after`, or only future ones. `count` limits the stored events to the newest ones.
///
/// Subscribes before it reads the table, and skips live events that the table already returned.
pub async fn resumed(
    pool: &PgPool,
    feed: &Feed,
    filter: Filter,
    after: Option<i64>,
    count: Option<i64>,
) -> Result<impl Stream<Item = Result<Item<WithAuthor<Event>>, String>> + Send + use<>> {
    let subscription = feed.subscribe(filter.clone());
    let until = store::event::newest(&mut *flynn_database::acquire(pool).await?).await?;
    let mut last = after.unwrap_or(until);
    if let (Some(after), Some(count)) = (after, count) {
        last = store::event::start_of_newest(&mut *flynn_database::acquire(pool).await?, &filter, after, count).await?;
    }
    let state = State { pool: pool.clone(), filter, subscription, page: VecDeque::new(), until, last };
    Ok(futures_util::stream::unfold(Some(state), |state| async move {
        let mut state = state?;
        match state.next().await {
            Ok(event) => Some((Ok(Item { id: Some(event.object.id.to_string()), data: event }), Some(state))),
            Err(reason) => Some((Err(reason), None)),
        }
    }))
}

impl State {
    async fn next(&mut self) -> Result<WithAuthor<Event>, String> {
        if self.page.is_empty() && self.last < self.until {
            let page = async {
                let mut connection = flynn_database::acquire(&self.pool).await?;
                store::event::page(&mut connection, &self.filter, self.last, self.until, PAGE_SIZE).await
            };
            self.page = page.await.map_err(|_| CloseReason::DatabaseUnreachable.to_string())?.into();
            if self.page.is_empty() {
                self.last = self.until;
            }
        }
        if let Some(stored) = self.page.pop_front() {
            self.last = stored.id;
            return Ok(stored.event);
        }
        loop {
            let event = self.subscription.next().await.map_err(|reason| reason.to_string())?;
            if event.id > self.last {
                self.last = event.id;
                return Ok(event.event.clone());
            }
        }
    }
}

/// Streams only future events. A query that starts after this returns sees the effect of all earlier ones.
pub async fn live(
    pool: &PgPool,
    feed: &Feed,
    filter: Filter,
) -> Result<impl Stream<Item = Result<Arc<StoredEvent>, String>> + Send + use<>> {
    let subscription = feed.subscribe(filter);
    let newest_id = store::event::newest(&mut *flynn_database::acquire(pool).await?).await?;
    Ok(futures_util::stream::unfold(Some(subscription), move |subscription| async move {
        let mut subscription = subscription?;
        loop {
            match subscription.next().await {
                Ok(event) if event.id <= newest_id => {}
                Ok(event) => return Some((Ok(event), Some(subscription))),
                Err(reason) => return Some((Err(reason.to_string()), None)),
            }
        }
    }))
}
