//! Requests that deploy the build of one app to another app.

use flynn_http_client::{ClientError, path_segment};
use flynn_types::operation::Operation;
use flynn_types::promotion::{NewPromotion, PromotionPlan};
use http::Method;

use crate::Client;
use crate::commands::app_path;
use crate::operations::if_supported;

impl Client {
    /// Returns `None` for an unknown app or an older cluster.
    pub async fn promotion_plan(&self, source: &str, target: &str) -> Result<Option<PromotionPlan>, ClientError> {
        let path = format!("{}?from={}", app_path(target, &["promotion"]), path_segment(source));
        if_supported(self.http.get_json(&path).await)
    }

    pub async fn promote(&self, target: &str, promotion: &NewPromotion) -> Result<Operation, ClientError> {
        self.http.send_json(Method::POST, &app_path(target, &["promotion"]), promotion).await
    }
}
