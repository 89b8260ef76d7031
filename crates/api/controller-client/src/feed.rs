//! List-and-watch streams.

use std::marker::PhantomData;
use std::pin::Pin;
use std::time::Duration;

use flynn_http_client::{Backoff, ClientError};
use flynn_types::controller::{ExpandedFormation, Sink, Volume};
use flynn_types::time::GoTime;
use futures_util::{Stream, StreamExt as _};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;
use tracing::{debug, warn};

/// An object of a feed.
pub trait Listed: DeserializeOwned + Send + 'static {
    /// When it changed last.
    fn updated_at(&self) -> GoTime;
    /// Whether this is the marker that ends the initial list.
    fn ends_list(head: &Head) -> bool;
}

/// The fields that distinguish an object from the end marker, in which they are empty.
#[derive(Deserialize)]
pub struct Head {
    #[serde(default)]
    id: Option<String>,
    #[serde(default)]
    app: Option<IgnoredAny>,
}

impl Head {
    fn is_unnamed(&self) -> bool {
        self.id.as_ref().is_none_or(String::is_empty)
    }
}

impl Listed for ExpandedFormation {
    fn updated_at(&self) -> GoTime {
        self.updated_at
    }

    fn ends_list(head: &Head) -> bool {
        head.app.is_none()
    }
}

impl Listed for Volume {
    fn updated_at(&self) -> GoTime {
        self.updated_at.unwrap_or_default()
    }

    fn ends_list(head: &Head) -> bool {
        head.is_unnamed()
    }
}

impl Listed for Sink {
    fn updated_at(&self) -> GoTime {
        self.updated_at.unwrap_or_default()
    }

    fn ends_list(head: &Head) -> bool {
        head.is_unnamed()
    }
}

/// An event of a [`Feed`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedEvent<T> {
    Item(T),
    /// The list is complete. Sent again after each reconnect.
    Current,
}

type Items = Pin<Box<dyn Stream<Item = Result<Box<RawValue>, ClientError>> + Send>>;

/// The items of a list, then its changes. A stream that breaks is opened again.
pub struct Feed<T> {
    http: flynn_http_client::Client,
    path: &'static str,
    since: GoTime,
    items: Option<Items>,
    backoff: Backoff,
    kind: PhantomData<fn() -> T>,
}

impl<T: Listed> Feed<T> {
    pub(crate) fn new(http: flynn_http_client::Client, path: &'static str) -> Self {
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        Self { http, path, since: GoTime::UNSET, items: None, backoff, kind: PhantomData }
    }

    /// Returns the next item, reconnecting for as long as the controller is unreachable. Cancel safe.
    pub async fn next(&mut self) -> FeedEvent<T> {
        loop {
            let Some(items) = &mut self.items else {
                let path = format!("{}?since={}", self.path, self.since);
                match self.http.events(&path).await {
                    Ok(items) => self.items = Some(Box::pin(items)),
                    Err(err) => self.broke(&err.to_string()).await,
                }
                continue;
            };
            match items.next().await {
                Some(Ok(item)) => {
                    self.backoff.reset();
                    match read::<T>(&item) {
                        Ok(FeedEvent::Item(item)) => {
                            self.since = self.since.max(item.updated_at());
                            return FeedEvent::Item(item);
                        }
                        Ok(FeedEvent::Current) => return FeedEvent::Current,
                        // Skip it, or it would block all later items.
                        Err(err) => {
                            warn!(path = self.path, %err, item = item.get(), "skipping an invalid object")
                        }
                    }
                }
                Some(Err(err)) => self.broke(&err.to_string()).await,
                None => self.broke("the server ended it").await,
            }
        }
    }

    async fn broke(&mut self, reason: &str) {
        debug!(path = self.path, reason, "feed broke, opening it again");
        self.items = None;
        tokio::time::sleep(self.backoff.pause()).await;
    }
}

fn read<T: Listed>(item: &RawValue) -> serde_json::Result<FeedEvent<T>> {
    if T::ends_list(&serde_json::from_str(item.get())?) {
        return Ok(FeedEvent::Current);
    }
    serde_json::from_str(item.get()).map(FeedEvent::Item)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use axum::extract::Query;
    use axum::response::Response;
    use flynn_types::controller::App;

    use super::*;
    use crate::Client;

    fn formation(seconds: i64) -> ExpandedFormation {
        let app = Some(App { id: seconds.to_string(), ..App::default() });
        ExpandedFormation { app, updated_at: at(seconds), ..ExpandedFormation::default() }
    }

    fn at(seconds: i64) -> GoTime {
        serde_json::from_str(&format!("\"2026-01-01T00:00:0{seconds}Z\"")).unwrap()
    }

    /// A controller that closes each stream after the list, and records the requests.
    async fn controller() -> (String, Arc<Mutex<Vec<String>>>) {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let record = requests.clone();
        let answer = move |Query(query): Query<std::collections::BTreeMap<String, String>>| {
            let mut requests = record.lock().unwrap();
            requests.push(query["since"].clone());
            let items = match requests.len() {
                1 => vec![formation(2), formation(1), ExpandedFormation::default()],
                _ => vec![formation(3), ExpandedFormation::default()],
            };
            let response: Response =
                flynn_http::sse(futures_util::stream::iter(items.into_iter().map(Ok::<_, String>)));
            std::future::ready(response)
        };
        let app = axum::Router::new().route("/formations", axum::routing::get(answer));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, app).await });
        (base, requests)
    }

    #[tokio::test]
    async fn a_broken_feed_resumes_after_the_latest_item() {
        let (base, requests) = controller().await;
        let mut feed = Client::new(&base, "key").formations();
        let expected = [
            FeedEvent::Item(formation(2)),
            FeedEvent::Item(formation(1)),
            FeedEvent::Current,
            FeedEvent::Item(formation(3)),
            FeedEvent::Current,
        ];
        for expected in expected {
            assert_eq!(feed.next().await, expected);
        }
        assert_eq!(requests.lock().unwrap()[..2], ["0001-01-01T00:00:00Z", "2026-01-01T00:00:02Z"]);
    }

    #[test]
    fn the_end_marker_differs_from_valid_and_invalid_objects() {
        let read_volume = |text: &str| {
            let raw: Box<RawValue> = serde_json::from_str(text).unwrap();
            read::<Volume>(&raw).map(|fed| matches!(fed, FeedEvent::Current))
        };
        // The controller's end marker has neither a valid type nor a valid state.
        assert!(read_volume(r#"{"id":"","host_id":"","type":"","state":""}"#).unwrap());
        assert!(!read_volume(r#"{"id":"1","host_id":"host1","type":"data","state":"created"}"#).unwrap());
        read_volume(r#"{"id":"1","host_id":"host1","type":"tape","state":"created"}"#).unwrap_err();
    }
}
