//! Requests for metrics, log searches, problems and notifications.

use flynn_http_client::{ClientError, path_segment, with_query};
use flynn_types::log_search::{LogPage, LogQuery};
use flynn_types::metrics::{AppMetrics, ClusterMetrics, MetricsQuery};
use flynn_types::notification::{Channel, NewChannel, NotificationSettings, Problem};
use http::Method;

use crate::Client;
use crate::commands::app_path;

const CHANNELS: &str = "/notification-channels";
const SETTINGS: &str = "/notification-settings";

impl Client {
    pub async fn app_metrics(&self, app: &str, query: &MetricsQuery) -> Result<AppMetrics, ClientError> {
        self.http.get_json(&with_query(&app_path(app, &["metrics"]), query)).await
    }

    pub async fn cluster_metrics(&self, query: &MetricsQuery) -> Result<ClusterMetrics, ClientError> {
        self.http.get_json(&with_query("/cluster/metrics", query)).await
    }

    pub async fn search_log(&self, app: &str, query: &LogQuery) -> Result<LogPage, ClientError> {
        self.http.get_json(&with_query(&app_path(app, &["log", "search"]), query)).await
    }

    pub async fn problems(&self) -> Result<Vec<Problem>, ClientError> {
        self.http.get_json("/problems").await
    }

    pub async fn channels(&self) -> Result<Vec<Channel>, ClientError> {
        self.http.get_json(CHANNELS).await
    }

    pub async fn create_channel(&self, new: &NewChannel) -> Result<Channel, ClientError> {
        self.http.send_json(Method::POST, CHANNELS, new).await
    }

    pub async fn delete_channel(&self, id: &str) -> Result<(), ClientError> {
        self.http.send(Method::DELETE, &format!("{CHANNELS}/{}", path_segment(id))).await
    }

    /// Fails with the reason if the message is not delivered.
    pub async fn test_channel(&self, id: &str) -> Result<(), ClientError> {
        self.http.send(Method::POST, &format!("{CHANNELS}/{}/test", path_segment(id))).await
    }

    pub async fn notification_settings(&self) -> Result<NotificationSettings, ClientError> {
        self.http.get_json(SETTINGS).await
    }

    pub async fn set_notification_settings(
        &self,
        new: &NotificationSettings,
    ) -> Result<NotificationSettings, ClientError> {
        self.http.send_json(Method::PUT, SETTINGS, new).await
    }
}
