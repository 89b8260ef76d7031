//! Providers, and the resources (databases, mostly) that they provision.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::host::{is_default, null_as_default};
use crate::time::GoTime;

/// An HTTP service that provisions resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Provider {
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub id: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub url: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<GoTime>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<GoTime>,
}

/// A provisioned resource, and the apps that use it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Resource {
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub id: String,
    #[serde(rename = "provider", skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub provider_id: String,
    /// The provider's name for it.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub external_id: String,
    /// Environment variables for its apps.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "null_as_default")]
    pub env: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub apps: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<GoTime>,
}

/// A request to provision a resource.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ResourceReq {
    /// Ids or names.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_as_default")]
    pub apps: Vec<String>,
    /// For the provider; `null` is sent on as `{}`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<serde_json::Value>,
}

/// How an app sees one of its resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ResourceAttachment {
    pub resource: Resource,
    pub provider_name: String,
    /// The prefix of the resource's variables: with `ANALYTICS`, the app gets `ANALYTICS_DATABASE_URL`. May be empty for the
    /// main resource.
    pub name: String,
    /// The app also gets the variables without a prefix. At most one resource of each provider is the main one.
    pub is_main: bool,
}

impl ResourceAttachment {
    /// Returns the resource's variables with a prefix, which may be empty.
    pub fn variables_as(&self, prefix: &str) -> BTreeMap<String, String> {
        let separator = if prefix.is_empty() { "" } else { "_" };
        self.resource.env.iter().map(|(name, value)| (format!("{prefix}{separator}{name}"), value.clone())).collect()
    }

    /// Returns all variables that the app gets.
    pub fn variables(&self) -> BTreeMap<String, String> {
        let mut variables = if self.is_main { self.resource.env.clone() } else { BTreeMap::new() };
        if !self.name.is_empty() {
            variables.extend(self.variables_as(&self.name));
        }
        variables
    }
}
