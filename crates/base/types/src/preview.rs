//! Previews: temporary apps that run a pull request or a branch of another app's repository.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::named::named;
use crate::scaling::Sleep;
use crate::time::GoTime;

/// The key in an app's metadata with its [`PreviewSettings`] as JSON. An app without it has no previews.
pub const SETTINGS: &str = "preview.settings";
/// The key in the metadata of a preview or a seed with the id of its parent. It grants nothing.
pub const PARENT: &str = "preview.parent";
/// Previews get each variable of their parent whose name begins with this, under the rest of that name.
pub const VARIABLE_PREFIX: &str = "FOR_PREVIEWS_";
/// The variable with the commit that a preview runs.
pub const COMMIT_VARIABLE: &str = "FLYNN_PREVIEW_COMMIT";
/// The [`Preview::detail`] of a preview that waits although no seed is being made.
pub const SEED_HAS_FAILED: &str = "the seed has failed, and `flynn preview seed` tries again";

const MAX_PREVIEWS: u16 = 100;
const MAX_DAYS: u16 = 90;
/// The settings are part of the metadata of each of the parent's jobs.
const MAX_SETTINGS_BYTES: usize = 8000;

named! {
    /// The data that the databases of a preview start with.
    PreviewData {
        #[default]
        Empty = "empty",
        /// A nightly copy of the parent's data, after the masking command has run on it.
        Masked = "masked",
        /// A nightly copy of the parent's data as it is.
        Unmasked = "unmasked",
    }
}

/// Gives each pull request for the app's connected branch an app of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PreviewSettings {
    /// The most previews at a time. The default is 5.
    pub max: u16,
    /// A preview is deleted so many days after its last commit. The default is 7.
    pub days: u16,
    /// The time without requests after which a preview sleeps. The default is `15m`.
    pub sleep: String,
    pub data: PreviewData,
    /// For masked data: a line for the shell, which runs in the parent's deployed code.
    pub mask: String,
    /// The previews of forks get the data too.
    pub data_for_forks: bool,
    /// The parent's variables that previews get, except for those of forks.
    pub inherit: BTreeSet<String>,
    /// Previews get the parent's schedules, except for those of forks.
    pub schedules: bool,
    /// A further domain below which each preview has an address, except for those of forks.
    pub domain: String,
}

impl Default for PreviewSettings {
    fn default() -> Self {
        Self {
            max: 5,
            days: 7,
            sleep: "15m".to_owned(),
            data: PreviewData::Empty,
            mask: String::new(),
            data_for_forks: false,
            inherit: BTreeSet::new(),
            schedules: false,
            domain: String::new(),
        }
    }
}

impl PreviewSettings {
    /// Reads an app's metadata. Returns `None` if previews are off.
    pub fn of(meta: &BTreeMap<String, String>) -> Option<Self> {
        Self::parse(meta.get(SETTINGS)?).ok()
    }

    /// Reads and checks the value of [`SETTINGS`].
    pub fn parse(json: &str) -> Result<Self, String> {
        let settings: Self = serde_json::from_str(json).map_err(|err| format!("{SETTINGS} is invalid: {err}"))?;
        settings.check().map(|()| settings)
    }

    /// Replaces the settings in an app's metadata.
    pub fn write(settings: Option<&Self>, meta: &mut BTreeMap<String, String>) {
        meta.remove(SETTINGS);
        meta.extend(settings.map(|settings| (SETTINGS.to_owned(), serde_json::json!(settings).to_string())));
    }

    pub fn check(&self) -> Result<(), String> {
        Sleep { after: self.sleep.clone(), ignore: Vec::new() }.check()?;

        let is_label = |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        let problem = if !(1..=MAX_PREVIEWS).contains(&self.max) {
            format!("max must be from 1 to {MAX_PREVIEWS} previews")
        } else if !(1..=MAX_DAYS).contains(&self.days) {
            format!("days must be from 1 to {MAX_DAYS}")
        } else if self.data == PreviewData::Masked && self.mask.trim().is_empty() {
            "masked data needs a command, such as mask=bin/mask".to_owned()
        } else if self.data != PreviewData::Masked && !self.mask.is_empty() {
            "the mask has an effect only with data=masked".to_owned()
        } else if !self.domain.is_empty() && !self.domain.split('.').all(is_label) {
            format!("{:?} is no domain such as preview.example.com", self.domain)
        } else if serde_json::json!(self).to_string().len() > MAX_SETTINGS_BYTES {
            format!("the settings for previews may have {MAX_SETTINGS_BYTES} bytes: put the mask into a script")
        } else {
            return Ok(());
        };
        Err(problem)
    }
}

named! {
    /// How far the newest commit of a preview has come.
    PreviewState {
        /// It waits for a free place or for the seed.
        #[default]
        Waiting = "waiting",
        /// The commit is from a fork.
        NeedsApproval = "needs-approval",
        Preparing = "preparing",
        Building = "building",
        Ready = "ready",
        Failed = "failed",
        Deleting = "deleting",
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Preview {
    /// Such as `pr-12`, or a form of the branch's name.
    pub name: String,
    /// The number of the pull request.
    pub number: Option<i64>,
    pub title: String,
    pub branch: String,
    /// The newest commit of the pull request. Empty for a branch.
    pub commit: String,
    pub is_fork: bool,
    pub state: PreviewState,
    /// The reason why it waits or has failed.
    pub detail: String,
    /// The name of its app, once it has one.
    pub app: String,
    pub url: String,
    /// Why the provider does not show the state.
    pub status_error: String,
    pub expires_at: GoTime,
}

/// The copy of the parent's data with which previews start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Seed {
    /// When the data that new previews get was copied.
    pub copied_at: Option<GoTime>,
    pub is_refreshing: bool,
    /// Why the last refresh has failed, or why none begins.
    pub error: String,
}

/// Everything about the previews of an app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Previews {
    /// Null if previews are off.
    pub settings: Option<PreviewSettings>,
    /// The repository that gets the states of previews. Empty without a token.
    pub status_url: String,
    pub seed: Seed,
    /// Oldest first.
    pub previews: Vec<Preview>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewPreview {
    pub branch: String,
}

/// Lets one commit of a pull request run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PreviewApproval {
    /// The whole id of the commit that the caller has read.
    pub commit: String,
}

/// Lets Flynn show the states of previews at the provider.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StatusToken {
    /// An empty token ends the statuses.
    pub token: String,
    /// The repository's web address. The default follows from its git address.
    pub url: String,
}
