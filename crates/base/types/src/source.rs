//! Builds as the controller records them, and the repositories whose pushes start builds.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::controller::App;
use crate::named::named;
use crate::time::GoTime;

named! {
    /// Where the code of a build comes from.
    SourceKind {
        /// A git address.
        #[default]
        Git = "git",
        /// An image in a registry.
        Image = "image",
        /// An example that is part of the platform: `welcome` or `static`.
        Example = "example",
        /// Code that a client has sent. Only the platform records such a build.
        Push = "push",
    }
}

/// The names of the examples, which build without internet.
pub const EXAMPLES: [&str; 2] = ["welcome", "static"];

/// A POST to this path of a receiver makes it ask the controller for queued builds. It needs no credentials.
pub const QUEUE_HINT_PATH: &str = "/.well-known/queued-builds";

/// Begins the lines with which a silent build says what it waits for. They are progress, and no output of the build.
pub const WAITING_PREFIX: &str = "       Still waiting for ";

/// The error of a build whose receiver has stopped reporting.
pub const LOST_BUILD_ERROR: &str = "the platform lost the build, as when its host fails: deploy again";

/// The key of a release's metadata with a digest of the `cron` entries in its `app.json`.
pub const SCHEDULES_DIGEST: &str = "app-json.cron";

/// How long a receiver that is being stopped goes on with its pushes and builds.
pub const RECEIVER_GRACE_PERIOD: Duration = Duration::from_secs(300);

/// The name of the receivers' app, and of their service.
pub const RECEIVER_SERVICE: &str = "gitreceive";

/// Returns the time between SIGTERM and SIGKILL if the app's jobs finish running pushes, and so need more than other jobs.
/// Those are the receivers, and the routers in front of them.
pub fn receiver_stop_timeout(app: &App) -> Option<Duration> {
    let carries_pushes = app.is_system() && [RECEIVER_SERVICE, "router"].contains(&app.name.as_str());
    carries_pushes.then_some(RECEIVER_GRACE_PERIOD)
}

/// Whether a build's author is a webhook, which signs as in `GitHub user ann`.
pub fn is_webhook_author(author: &str) -> bool {
    author
        .split_once(" user ")
        .is_some_and(|(provider, _)| ["Forgejo", "Gitea", "GitHub", "GitLab"].contains(&provider))
}

/// The code to build and deploy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Source {
    pub kind: SourceKind,
    /// The git address, the image's reference, or the example's name. An empty git address means the connected repository.
    pub location: String,
    /// A branch or tag. Empty means the repository's default branch.
    pub branch: String,
}

named! {
    /// A build has succeeded when its release is deployed.
    BuildState {
        #[default]
        Queued = "queued",
        Running = "running",
        Succeeded = "succeeded",
        Failed = "failed",
        Cancelled = "cancelled",
    }
}

impl BuildState {
    pub fn has_ended(self) -> bool {
        !matches!(self, Self::Queued | Self::Running)
    }
}

/// A build together with the deployment of its result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Build {
    pub id: String,
    pub app: String,
    pub source: Source,
    pub state: BuildState,
    pub author: String,
    /// The commit, once it is known.
    pub revision: String,
    /// The first line of the commit's message.
    pub message: String,
    /// The id of the release, once it is created.
    pub release: String,
    pub error: String,
    pub created_at: GoTime,
    pub ended_at: Option<GoTime>,
}

/// An event in the stream of a build's log. `Last-Event-Id` resumes the stream.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BuildOutput {
    /// Need not end at the end of a line.
    pub text: String,
    /// Only the last event has it.
    pub ended: Option<Build>,
}

/// A queued build, as the receiver that runs it gets it.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BuildAssignment {
    pub build: Build,
    /// The private deploy key, if the source is the connected repository.
    pub ssh_key: String,
    pub known_hosts: String,
}

/// A receiver's report on a build. A build fails when its reports stop.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BuildProgress {
    /// Counts the reports from 1, so that a repeated one adds its output only once.
    pub number: i64,
    pub output: String,
    pub state: BuildState,
    pub revision: String,
    pub message: String,
    pub release: String,
    pub error: String,
}

/// Connects an app to a branch at GitHub, GitLab, Gitea or Forgejo.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RepositorySettings {
    pub url: String,
    pub branch: String,
    /// The lines of `ssh-keyscan` for the git server. With them, a fetch by SSH accepts no other server.
    pub known_hosts: String,
}

/// The branch whose pushes deploy an app.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Repository {
    pub url: String,
    pub branch: String,
    pub known_hosts: String,
    /// The public SSH key that the repository has to accept for reading.
    pub deploy_key: String,
    pub webhook_url: String,
    /// Only the response to a PUT has it. It stays the same until the repository is disconnected.
    pub webhook_secret: String,
    pub last_delivery_at: Option<GoTime>,
    /// The outcome of the last correctly signed request to the webhook.
    pub last_delivery: String,
}

/// The SSH key that a git server has shown at the first fetch for an app. Later fetches refuse any other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HostKey {
    /// As in a `known_hosts` file: the server's name, with brackets and a port unless that is 22.
    pub host: String,
    /// Such as `ssh-ed25519`.
    pub algorithm: String,
    /// In base64.
    pub public: String,
    /// As `ssh-keygen -l` prints it, and as providers publish it. A request need not have it.
    pub fingerprint: String,
}
