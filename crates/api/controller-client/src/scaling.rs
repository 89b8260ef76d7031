//! Requests about sleep and autoscaling.

use std::collections::BTreeMap;

use flynn_http_client::{ClientError, path_segment};
use flynn_types::scaling::{Autoscale, QueueLength, Scaling, ServedPolicy, Sleep};
use http::Method;

use crate::Client;
use crate::client::optional;
use crate::commands::app_path;

impl Client {
    /// Returns `None` for an unknown app or an older cluster.
    pub async fn scaling(&self, app: &str) -> Result<Option<Scaling>, ClientError> {
        optional(self.http.get_json(&app_path(app, &["scaling"])).await)
    }

    /// `None` turns sleep off.
    pub async fn set_sleep(&self, app: &str, sleep: Option<&Sleep>) -> Result<Scaling, ClientError> {
        let method = if sleep.is_some() { Method::PUT } else { Method::DELETE };
        self.http.send_json(method, &app_path(app, &["sleep"]), &sleep).await
    }

    /// `None` turns autoscaling off.
    pub async fn set_autoscale(&self, app: &str, kind: &str, rule: Option<Autoscale>) -> Result<Scaling, ClientError> {
        let method = if rule.is_some() { Method::PUT } else { Method::DELETE };
        self.http.send_json(method, &app_path(app, &["autoscale", kind]), &rule).await
    }

    pub async fn report_queue(&self, app: &str, kind: &str, length: u32) -> Result<(), ClientError> {
        self.http.put_json(Method::PUT, &app_path(app, &["autoscale", kind, "queue"]), &QueueLength { length }).await
    }

    /// Like [`Self::route_policies`], with the rules that follow from the settings of each route's app.
    pub async fn served_policies(&self, route: &str) -> Result<Option<BTreeMap<String, ServedPolicy>>, ClientError> {
        optional(self.http.get_json(&format!("/route-policies?route={}", path_segment(route))).await)
    }
}
