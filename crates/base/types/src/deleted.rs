//! Deleted apps and resources that can still be brought back.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::GoTime;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeletedObject {
    /// The id of the app or resource.
    pub id: String,
    /// `app`, or the provider of a resource.
    pub kind: String,
    /// The name of the app, or of the resource's last app.
    pub app: String,
    pub deleted_at: GoTime,
    pub purge_at: GoTime,
}

impl DeletedObject {
    pub const APP: &str = "app";
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Undeleted {
    /// The present name of the app.
    pub app: String,
    /// Each names something that did not come back.
    pub warnings: Vec<String>,
}
