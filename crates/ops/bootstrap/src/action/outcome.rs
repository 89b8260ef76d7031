//! The value that actions return.

use serde_json::{Value, json};

use crate::error::{Result, ResultExt as _};

/// The result of an action, which the runner saves and reports.
pub(crate) struct Outcome {
    /// Output that later steps can read.
    pub(crate) data: Value,
    /// Text for the operator.
    pub(crate) summary: Option<String>,
    /// Whether `data` contains secrets.
    pub(crate) secret: bool,
}

impl Outcome {
    pub(super) fn empty() -> Self {
        Self { data: json!({}), summary: None, secret: false }
    }

    pub(super) fn text(summary: impl Into<String>) -> Self {
        Self { summary: Some(summary.into()), ..Self::empty() }
    }

    pub(super) fn secret(data: &impl serde::Serialize) -> Result<Self> {
        let data = serde_json::to_value(data).with_context(|| "serialize the step's output".into())?;
        Ok(Self { data, summary: None, secret: true })
    }
}
