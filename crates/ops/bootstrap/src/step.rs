//! One step of a manifest.

use serde_json::{Map, Value};

/// A step as the manifest defines it, before its templates are rendered.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    pub id: String,
    pub action: String,
    pub(crate) fields: Map<String, Value>,
}
