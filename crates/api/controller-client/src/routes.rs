//! Routes as the router follows them: the list, and the changes by the event stream.
//!
//! Routes are parsed one by one, so an invalid route does not affect the others.

use std::collections::BTreeMap;

use flynn_http_client::{ClientError, Item, path_segment};
use flynn_types::controller::{Event, EventType};
use flynn_types::router::{Route, RoutePolicy};
use futures_util::{Stream, StreamExt as _};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::Client;
use crate::client::optional;
use crate::commands::app_path;

const CHANGES: &str = "/events?object_types=route,route_deletion";

/// A route that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("route {id:?} cannot be read: {reason}")]
pub struct UnreadableRoute {
    pub id: String,
    pub reason: String,
}

/// A change to a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteChange {
    Set(Box<Route>),
    Removed { id: String },
    Unreadable(UnreadableRoute),
}

/// A change, and the id of its event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteEvent {
    pub id: i64,
    pub change: RouteChange,
}

impl Client {
    /// All routes.
    ///
    /// # Errors
    /// Fails if the list cannot be fetched. An invalid route is an `Err` item in the list.
    pub async fn routes(&self) -> Result<Vec<Result<Route, UnreadableRoute>>, ClientError> {
        let routes: Vec<Box<RawValue>> = self.http.get_json("/routes").await?;
        Ok(routes.iter().map(|text| route(text.get(), None)).collect())
    }

    /// Returns the policy of one route, or with an empty id of all routes. Returns `None` for an older cluster.
    pub async fn route_policies(&self, route: &str) -> Result<Option<BTreeMap<String, RoutePolicy>>, ClientError> {
        optional(self.http.get_json(&format!("/route-policies?route={}", path_segment(route))).await)
    }

    /// Returns the policies of an app's routes, by route id.
    pub async fn app_route_policies(&self, app: &str) -> Result<BTreeMap<String, RoutePolicy>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["route-policies"])).await).map(Option::unwrap_or_default)
    }

    pub async fn set_route_policy(&self, app: &str, route: &str, policy: &RoutePolicy) -> Result<(), ClientError> {
        self.http.put_json(Method::PUT, &app_path(app, &["route-policies", route]), policy).await
    }

    /// Creates a route that has its policy from the first request on. An older cluster refuses that.
    pub async fn create_route_with_policy(
        &self,
        app: &str,
        route: &(impl Serialize + Sync),
        policy: Option<&RoutePolicy>,
    ) -> Result<Route, ClientError> {
        let Some(policy) = policy.filter(|policy| **policy != RoutePolicy::default()) else {
            return self.create_route(app, route).await;
        };
        let body = serde_json::json!({ "route": route, "policy": policy });
        self.http.send_json(Method::POST, &app_path(app, &["route-policies"]), &body).await
    }

    /// Streams route changes after the event with this id, or from now on. Once this returns, the stream has every
    /// change that a later list lacks.
    ///
    /// # Errors
    /// When the stream cannot be opened; it ends with an error when it breaks.
    pub async fn route_changes(
        &self,
        after: Option<i64>,
    ) -> Result<impl Stream<Item = Result<RouteEvent, ClientError>> + Send + Unpin + use<>, ClientError> {
        let after = after.map(|id| id.to_string());
        let events = self.http.events_after::<Event>(CHANGES, after.as_deref()).await?;
        Ok(events.filter_map(|item| {
            std::future::ready(match item {
                Ok(Item { data, .. }) => change(&data).map(|change| Ok(RouteEvent { id: data.id, change })),
                Err(err) => Some(Err(err)),
            })
        }))
    }

    /// Returns the id of the newest event, or 0. The id goes back when the database is restored to an older state.
    ///
    /// # Errors
    /// Fails if the controller does not respond.
    pub async fn newest_event(&self) -> Result<i64, ClientError> {
        let newest: Vec<Event> = self.http.get_json("/events?count=1").await?;
        Ok(newest.first().map_or(0, |event| event.id))
    }
}

/// Returns the route change in an event, if any.
fn change(event: &Event) -> Option<RouteChange> {
    match event.object_type? {
        EventType::Route => {
            let text = event.data.as_ref().map_or("null", |data| data.get());
            Some(match route(text, Some(&event.object_id)) {
                Ok(route) => RouteChange::Set(Box::new(route)),
                Err(unreadable) => RouteChange::Unreadable(unreadable),
            })
        }
        EventType::RouteDeletion => Some(RouteChange::Removed { id: event.object_id.clone() }),
        _ => None,
    }
}

/// Parses a route. `id` names it in the error.
fn route(text: &str, id: Option<&str>) -> Result<Route, UnreadableRoute> {
    #[derive(Default, Deserialize)]
    struct Named {
        id: String,
    }
    let id = || match id {
        Some(id) => id.to_owned(),
        None => serde_json::from_str::<Named>(text).unwrap_or_default().id,
    };
    match serde_json::from_str::<Route>(text) {
        Ok(route) if route.id.is_empty() => Err(UnreadableRoute { id: id(), reason: "it has no id".into() }),
        Ok(route) => Ok(route),
        Err(err) => Err(UnreadableRoute { id: id(), reason: err.to_string() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_route_is_named() {
        let read = |text| route(text, None);
        assert_eq!(read(r#"{"id":"a","type":"http","service":"s"}"#).unwrap().service, "s");
        let err = read(r#"{"id":"b","type":"quic"}"#).unwrap_err();
        assert!(err.id == "b" && err.reason.contains("quic"), "{err}");
        assert!(read("{}").unwrap_err().reason.contains("no id"));
        assert_eq!(route("[]", Some("c")).unwrap_err().id, "c");
    }

    #[test]
    fn events_are_changes_of_routes_or_nothing() {
        let event = |text| change(&serde_json::from_str(text).unwrap());
        let set = event(r#"{"id":7,"object_type":"route","object_id":"a","data":{"id":"a","service":"s"}}"#);
        assert!(matches!(set, Some(RouteChange::Set(route)) if route.id == "a"));
        let removed = event(r#"{"id":8,"object_type":"route_deletion","object_id":"a","data":{"id":"a"}}"#);
        assert_eq!(removed, Some(RouteChange::Removed { id: "a".into() }));
        let bad = event(r#"{"id":9,"object_type":"route","object_id":"b","data":{"port":70000}}"#);
        assert!(matches!(bad, Some(RouteChange::Unreadable(route)) if route.id == "b"));
        assert_eq!(event(r#"{"id":10,"object_type":"app"}"#), None);
        assert_eq!(event(r#"{"id":11}"#), None);
    }
}
