//! Receives code and deploys it.
//!
//! [`serve`] speaks git's protocol over HTTP, with the system's git behind it. Git runs [`pre_receive`] before anything
//! of a push changes; that calls [`receive`], which builds the code in a job of its own and deploys the release.
//!
//! The folders follow a push: `git` receives it, `build` makes an image of it, and `deploy` releases that. `pipeline` calls
//! the last two.
//!
//! **Invariant:** a branch moves only when its code was deployed. **Invariant:** the code that is built gets no key of the
//! cluster. **Invariant:** a build ends when nobody waits for it, a deployment that has begun does not.

#![forbid(unsafe_code)]

mod blocking;
mod build;
mod builds_api;
mod config;
mod deploy;
mod error;
mod git;
mod one_off_job;
mod output;
mod pipeline;
mod server;
mod source;

pub use build::choose_builder::ContainerError;
pub use build::stack::{DEFAULT as DEFAULT_STACK, Stack, Stacks, UnknownStack};
pub use config::Config;
pub use deploy::formation::SiteRemoved;
pub use deploy::release::Changes;
pub use deploy::rollout::DeployError;
pub use error::ReceiveError;
pub use git::GitError;
pub use git::archive::{Origin, SourceError};
pub use git::hook::{HookError, pre_receive};
pub use git::push_lock::Peers;
pub use git::repositories::{Overtaken, RepositoryError};
pub use one_off_job::JobError;
pub use output::Output;
pub use pipeline::receive;
pub use server::{ServeError, ServerConfig, serve};
pub use source::Delivery;
