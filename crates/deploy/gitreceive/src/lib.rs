//! Receives code and deploys it.
//!
//! [`serve`] serves git over HTTP through the git binary. Git runs [`pre_receive`] before a push changes any ref. That
//! calls [`receive`], which builds the code in a separate job and deploys the release.
//!
//! The modules follow a push: `git` receives it, `build` creates an image, and `deploy` releases it. `pipeline` calls
//! the last two. `queue` feeds the same pipeline with the builds that the controller has queued.
//!
//! **Invariant:** a branch moves only after its code was deployed.
//! **Invariant:** the code being built gets no cluster key.
//! **Invariant:** a client's disconnect cancels a build, but not a deployment that has started.
//!
//! # The life of a build
//!
//! ```text
//! gitreceive (has the keys) ◄── a secret URL, the job's only credential ──► slugbuilder (root)
//!   order, code, cache ─► /app ─► .slugignore ─► buildpacks (user flynn) ─► Procfile or .release ─► layers ─► result
//! ```
//!
//! Every build has a row in the controller, and the receiver reports the build's log to that row. A build without a
//! client starts as such a row: a request or a repository's webhook queues the build, and a receiver claims the build
//! and fetches the code. The firewall keeps the build job away from the APIs of hosts and discovery. `flynn-slug`
//! describes the work inside that job.
//!
//! The controller sends an app's build to the host that has the app's workspace. The receiver exports only the large
//! folders that this workspace lacks, and names the folders by their trees in git. For a folder that has changed, the
//! receiver sends only the difference.
//!
//! # Repositories
//!
//! The blob store holds each repository as one git pack per push, and a manifest that is updated with compare-and-set.
//! The repositories on a receiver's disk are only a cache.

#![forbid(unsafe_code)]

mod access;
mod app_settings;
mod build;
mod builds_api;
mod config;
mod deploy;
mod deploy_request;
mod error;
mod git;
mod http_server;
mod one_off_job;
mod pipeline;
mod progress_output;
mod queue;
#[cfg(test)]
mod tests;
mod time_limit;

pub use access::Author;
pub use build::choose_builder::DockerfileError;
pub use build::source_scan::ScanError;
pub use build::stack_images::{Stacks, UnknownStack};
pub use config::Config;
pub use deploy::rollout::DeployError;
pub use deploy_request::DeployRequest;
pub use error::ReceiveError;
pub use flynn_next_release::Changes;
pub use flynn_next_release::process_type_checks::WebTypeRemoved;
pub use git::GitError;
pub use git::export_commit::{Origin, SourceError};
pub use git::large_folders::LargeFolders;
pub use git::pre_receive_hook::{HookError, pre_receive};
pub use git::push_lock::Peers;
pub use git::repository_store::{PushConflict, RepositoryError};
pub use http_server::{ServeError, ServerConfig, serve};
pub use one_off_job::JobError;
pub use pipeline::receive;
pub use progress_output::Output;
