//! The health that a component reports at `GET /.well-known/status`.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    Healthy,
    Unhealthy,
}

/// A component's condition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Status {
    pub status: Health,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Component-specific details. For a whole cluster, its components by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<serde_json::Value>,
}

impl Status {
    pub fn new(status: Health, version: &str) -> Self {
        Self { status, version: Some(version.to_owned()), detail: None }
    }

    pub fn healthy(version: &str) -> Self {
        Self::new(Health::Healthy, version)
    }

    /// Returns the status of a component that does not respond.
    pub fn unreachable() -> Self {
        Self { status: Health::Unhealthy, version: None, detail: None }
    }

    pub fn is_healthy(&self) -> bool {
        self.status == Health::Healthy
    }
}

/// The response body.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatusBody<S = Status> {
    pub data: S,
}
