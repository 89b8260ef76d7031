//! A person's logins, their invitation, and what remains of them after they have left.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::Invitation;
use crate::time::GoTime;

/// A browser or a client in which a person is logged in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Login {
    pub id: String,
    pub is_browser: bool,
    pub is_single_sign_on: bool,
    /// The request for the list came from this login.
    pub is_current: bool,
    /// The IP address from which the person has logged in. Empty for a browser's login of an earlier release.
    pub address: String,
    pub created_at: Option<GoTime>,
    pub expires_at: Option<GoTime>,
}

/// A new invitation, with the outcome of sending its link by mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SentInvitation {
    #[serde(flatten)]
    pub invitation: Invitation,
    pub is_mailed: bool,
    /// Empty unless the cluster has a mail server that did not take the message.
    pub mail_error: String,
}

/// The things that outlast a person's access, as far as the audit log reaches back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Footprint {
    /// The apps whose secrets the person may know.
    pub apps: Vec<AppFootprint>,
    /// The things that the person has set up, and that still exist.
    pub set_up: Vec<SetUpItem>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppFootprint {
    /// The app's present name.
    pub app: String,
    /// The names of the secrets that the person has read.
    pub secrets: Vec<String>,
    /// The person has deployed code or run commands, which can read every variable without a trace.
    pub has_run_code: bool,
    pub databases: Vec<ExposedDatabase>,
}

/// A database whose password a person may know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExposedDatabase {
    /// The id of the resource.
    pub id: String,
    /// The name of the attachment, or of the provider.
    pub name: String,
    /// False for the resource of an outside provider.
    pub can_rotate: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SetUpItem {
    /// Such as `the schedule 2 of shop (0 3 * * *)`.
    pub description: String,
    /// The command that removes the item.
    pub remedy: String,
}
