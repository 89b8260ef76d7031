//! A promotion deploys the build of one app to another app.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kind of a promotion's operation.
pub const PROMOTION: &str = "promotion";
/// The key in a release's metadata with the id of the app from which its code was promoted.
pub const PROMOTED_FROM: &str = "promoted.from";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewPromotion {
    /// The name or the id of the app that has the build.
    pub from: String,
    /// The release of a plan. The request fails if the source has another release by now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
}

/// The effects that a promotion would have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PromotionPlan {
    /// The id of the source's current release.
    pub release: String,
    /// The target already runs this build.
    pub is_current: bool,
    /// Empty if the source's code is not from git.
    pub source_commit: String,
    /// Empty if the target's code is not from git.
    pub target_commit: String,
    /// The commits that the source has built since the target's commit, newest first. A push builds only its last commit.
    pub commits: Vec<PromotedCommit>,
    pub has_release_command: bool,
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PromotedCommit {
    pub id: String,
    pub subject: String,
}
