//! The requests and responses. Their comments appear in `docs/openapi.json`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use flynn_types::operation::Operation;
use flynn_types::overview::AppSummary;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::tree::{Needs, SourceTree};

/// Describes a project by files, by a template, or by the branch that it follows.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PlanRequest {
    /// Overrides the name in the file.
    pub project: String,
    /// The project's name if nothing else gives one, such as that of the file's folder.
    pub default_name: String,
    /// The team of a new project. Empty chooses it as for a new app.
    pub team: String,
    /// Paths in `tree`: one `flynn.toml`, or Compose files of which later ones override earlier ones.
    pub files: Vec<String>,
    /// Where to look for the usual names if `files` is empty.
    pub folder: String,
    pub tree: SourceTree,
    /// `NAME` or `CATALOGUE/NAME`, in place of files.
    pub template: String,
    /// Takes the files from the branch that the project follows.
    pub from_branch: bool,
    /// Variables that the project keeps from now on. They override those of `.env`.
    pub env: BTreeMap<String, String>,
    /// Variables that the project forgets.
    pub unset: Vec<String>,
    /// The ids of the questions that a person has answered with yes. The project remembers them.
    pub approve: BTreeSet<String>,
    /// Fetches and builds all images again, although their names are unchanged.
    pub pull: bool,
    /// For an apply: the id of the upload of each folder in the plan's `uploads`.
    pub uploads: BTreeMap<String, String>,
    /// For an apply: the digest of the plan that was shown. The apply fails if its plan is another one.
    pub digest: String,
}

/// The changes that an apply would make. It holds the value of no variable.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ProjectPlan")]
pub struct Plan {
    pub project: String,
    pub is_new: bool,
    /// Unless this is empty, the other fields mean nothing yet.
    pub needs: Needs,
    /// The reasons why the files cannot be applied.
    pub refusals: Vec<Notice>,
    /// Keys without effect, and advice.
    pub notes: Vec<Notice>,
    pub questions: Vec<Question>,
    pub changes: Vec<Change>,
    /// Settings that were made by hand, and that stay because the file does not mention them.
    pub kept: Vec<Change>,
    /// The folders that are built.
    pub uploads: BTreeSet<String>,
    pub digest: String,
}

/// A sentence about a place in a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "FileNotice")]
pub struct Notice {
    pub file: String,
    /// Counts from 1. It is 0 for a sentence about no certain line.
    pub line: usize,
    pub column: usize,
    pub text: String,
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line > 0 {
            write!(f, "{}:{}:{}: ", self.file, self.line, self.column)?;
        }
        f.write_str(&self.text)
    }
}

/// Something that happens only if a person approves it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "PlanQuestion")]
pub struct Question {
    /// Such as `db:5432`.
    pub id: String,
    pub text: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "PlannedChange")]
pub struct Change {
    /// The app's name in the file. Empty for a change of the project itself.
    pub service: String,
    pub kind: ChangeKind,
    /// Such as `variable LOG_LEVEL`.
    pub setting: String,
    /// Such as `1 -> 2`.
    pub detail: String,
    /// Somebody has changed the setting by hand since the last apply.
    pub is_drift: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "PlannedChangeKind")]
pub enum ChangeKind {
    #[default]
    Add,
    Change,
    Remove,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "AppliedPlan")]
pub struct Applied {
    pub project: String,
    /// Absent if nothing had to change.
    pub operation: Option<Operation>,
}

/// A set of apps of one team, which reach each other by short names.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Project {
    pub name: String,
    pub team: String,
    pub apps: Vec<ProjectApp>,
    pub databases: Vec<ProjectDatabase>,
    /// The newest apply.
    pub operation: Option<Operation>,
    pub branch: Option<Branch>,
    /// The project is the preview of another one.
    pub is_preview: bool,
    /// The app that lists this preview, or this project's previews. Empty if those are off.
    pub preview_parent: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProjectApp {
    /// Its name in the file.
    pub service: String,
    pub runs_once: bool,
    /// The ports of its TCP routes.
    pub tcp_ports: Vec<u16>,
    /// The ports of its UDP routes.
    pub udp_ports: Vec<u16>,
    pub summary: AppSummary,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProjectDatabase {
    pub name: String,
    pub provider: String,
    /// The names of the apps that use it.
    pub apps: Vec<String>,
}

/// The branch whose pushes apply a project's file.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ProjectBranch")]
pub struct Branch {
    pub url: String,
    pub branch: String,
    /// Paths in the repository. Empty means the usual names in its top folder.
    pub files: Vec<String>,
    /// The public SSH key that the repository has to accept for reading.
    pub deploy_key: String,
    pub webhook_url: String,
    /// Only the response to a PUT has it.
    pub webhook_secret: String,
    /// The outcome of the last push.
    pub last_push: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ProjectExport")]
pub struct Export {
    /// The content of a `flynn.toml`.
    pub text: String,
}

/// The variables that a project's files refer to, including the generated secrets.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ProjectVariables")]
pub struct Variables {
    pub env: BTreeMap<String, String>,
}

/// A git repository with templates.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Catalogue {
    pub name: String,
    pub url: String,
    /// Empty means the repository's default branch.
    pub branch: String,
    /// How many templates it had when it was last fetched.
    pub templates: i64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Template {
    pub catalogue: String,
    pub name: String,
    pub description: String,
}
