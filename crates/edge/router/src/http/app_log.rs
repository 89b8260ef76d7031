//! The router's lines in the log of an app.

use std::sync::Arc;
use std::time::{Duration, Instant};

use flynn_types::router::Route;
use http::{HeaderValue, StatusCode};
use parking_lot::Mutex;

/// More errors than this would push the lines that explain them out of the app's log.
const MIN_ERROR_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct AppLog {
    pub(super) app: Arc<str>,
    pub(super) logs_requests: bool,
    address: String,
    last_error_at: Mutex<Option<Instant>>,
}

impl AppLog {
    pub(crate) fn of(route: &Route, logs_requests: bool) -> Option<Self> {
        let app = route.parent_ref.strip_prefix("controller/apps/")?.into();
        Some(Self {
            app,
            logs_requests,
            address: format!("{}{}", route.domain, route.path),
            last_error_at: Mutex::default(),
        })
    }

    /// Reports that the router has answered in the app's place.
    pub(super) fn write_error(&self, status: StatusCode, cause: &str, request_id: &HeaderValue) {
        let mut last_error_at = self.last_error_at.lock();
        if last_error_at.is_some_and(|at| at.elapsed() < MIN_ERROR_INTERVAL) {
            return;
        }
        *last_error_at = Some(Instant::now());

        let (status, id) = (status.as_u16(), request_id.to_str().unwrap_or_default());
        flynn_app_log::write(
            &self.app,
            format!("the router answered {status} for {}: {cause} (request {id})", self.address),
        );
    }
}
