//! People, teams, roles, tokens and the audit log.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha512_256};

pub use crate::named::UnknownName;
use crate::named::named;
use crate::time::GoTime;

/// The team of apps that were created without one.
pub const DEFAULT_TEAM: &str = "default";
/// Stands for a secret that the caller may not see. A variable that is sent back with this value keeps its present one.
pub const HIDDEN: &str = "[hidden]";
/// A request with the value `hidden` in this header gets no secrets, so the audit log has no reading to record.
pub const SECRETS_HEADER: &str = "flynn-secrets";
/// Begins another value of [`SECRETS_HEADER`], which goes on with the names of the only variables to show, separated by commas.
/// Controllers of earlier releases show all that the caller may see.
pub const ONLY_PREFIX: &str = "only=";
/// The start of every token that the controller issues, by which secret scanners recognise one.
pub const TOKEN_PREFIX: &str = "flynn_";
/// A component that acts for somebody names them in this header, and their address in `X-Forwarded-For`.
pub const AUTHOR_HEADER: &str = "flynn-author";

named! {
    /// Each role includes the ones before it.
    Role {
        #[default]
        Viewer = "viewer",
        Developer = "developer",
        Admin = "admin",
    }
}

named! {
    /// A kind of thing that can be done to an app.
    Action {
        /// See the app, its jobs and its logs, without secrets.
        #[default]
        Read = "read",
        /// Scale, restart and stop jobs.
        Operate = "operate",
        /// Push code, and change variables, routes, databases and volumes.
        Deploy = "deploy",
        /// See the values of variables and the passwords of databases.
        Reveal = "reveal",
        /// Run and schedule commands, and copy data out.
        Run = "run",
        /// Delete the app, and destroy the data of its databases and volumes.
        Delete = "delete",
        /// Rename, move and protect the app, and give roles for it.
        Manage = "manage",
    }
}

impl Action {
    /// Returns the lowest role that allows this action. This is the whole policy of roles.
    pub fn required_role(self, is_protected: bool) -> Role {
        match self {
            Self::Read => Role::Viewer,
            Self::Operate => Role::Developer,
            Self::Deploy | Self::Reveal | Self::Run if !is_protected => Role::Developer,
            Self::Deploy | Self::Reveal | Self::Run | Self::Delete | Self::Manage => Role::Admin,
        }
    }
}

named! {
    /// The kind of an entry of the audit log.
    AuditKind {
        #[default]
        Change = "change",
        Reveal = "reveal",
        Login = "login",
        Refusal = "refusal",
    }
}

/// A person who can log in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct User {
    pub email: String,
    pub name: String,
    /// A cluster administrator may do everything.
    pub is_admin: bool,
    pub has_password: bool,
    pub has_second_factor: bool,
    pub has_single_sign_on: bool,
    /// Empty for a person who came by single sign-on. The inviter sees the link too, and so vouches for the address.
    pub invited_by: String,
    pub grants: Vec<Grant>,
    pub created_at: Option<GoTime>,
}

/// A person's role in either a team or a single app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Grant {
    pub email: String,
    pub role: Role,
    pub team: String,
    /// The app's name.
    pub app: String,
}

/// The owner of apps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Team {
    pub name: String,
    pub quota: Amounts,
    pub usage: Amounts,
    pub members: Vec<Grant>,
    /// The names of its apps.
    pub apps: Vec<String>,
}

/// A team's quota or usage. A quota without a value has no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Amounts {
    /// The sum of the jobs' memory limits.
    pub memory_bytes: Option<i64>,
    pub jobs: Option<i64>,
    pub databases: Option<i64>,
}

/// The team of an app, and the people with a role in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppAccess {
    pub team: String,
    pub is_protected: bool,
    pub grants: Vec<Grant>,
}

/// Changes an app's access. An absent field keeps its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppAccessChange {
    pub team: Option<String>,
    pub is_protected: Option<bool>,
}

/// A link with which one person joins the cluster, or sets a new password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Invitation {
    pub id: String,
    /// A link for an administrator may leave this to the person who opens it.
    pub email: String,
    pub is_admin: bool,
    /// Ends the password, the second factor, the logins and the tokens of an existing person at once. The link sets a new password.
    pub is_reset: bool,
    /// The role in `team` or `app`, if one of them is named.
    pub role: Role,
    pub team: String,
    pub app: String,
    pub invited_by: String,
    pub expires_at: Option<GoTime>,
    /// Only the response that creates the invitation has it.
    pub url: String,
}

/// A credential for scripts. It allows what both its scope and its owner's present roles allow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Token {
    pub id: String,
    pub name: String,
    /// A person's address, or `team NAME`. Empty if the cluster's key has created the token for itself.
    pub owner: String,
    /// The names of apps; empty for all.
    pub apps: Vec<String>,
    /// Empty for all. Every token may read its apps.
    pub actions: Vec<Action>,
    pub expires_at: Option<GoTime>,
    /// Exact to a minute.
    pub last_used_at: Option<GoTime>,
    pub created_at: Option<GoTime>,
    /// Only the response that creates the token has it.
    pub secret: String,
}

/// The sender of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Identity {
    /// The name in the audit log and on releases.
    pub name: String,
    /// Whether this credential allows everything.
    pub is_admin: bool,
    pub user: Option<User>,
    pub token: Option<Token>,
}

/// An entry of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuditEntry {
    pub id: i64,
    pub time: Option<GoTime>,
    pub kind: AuditKind,
    pub actor: String,
    /// The name of the token that the actor used.
    pub token: String,
    pub address: String,
    /// The method and the path, such as `DELETE /apps/shop`.
    pub request: String,
    pub team: String,
    pub app: String,
    /// Names variables, but never their values.
    pub description: String,
}

/// A release, deployment or event with the person who caused it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}WithAuthor")]
pub struct WithAuthor<T> {
    #[serde(flatten)]
    pub object: T,
    /// Absent for the platform's own work.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub author: String,
}

/// Derives the key with which a component of the platform calls the controller. It does not reveal the cluster's key.
pub fn component_key(cluster_key: &str, component: &str) -> String {
    let digest = Sha512_256::digest(format!("flynn-component\n{component}\n{cluster_key}"));
    format!("{component}.{}", hex::encode(digest))
}
