//! Receives code and deploys it.
//!
//! [`serve`] speaks git's protocol over HTTP, with the system's git behind it. Git runs [`pre_receive`] before anything
//! of a push changes; that calls [`receive`], which builds the code in a job of its own and deploys the release.
//!
//! `release` and `updates` decide, purely; `build` is what a build's job talks to (`flynn_types::build`), `parts` is for
//! code with a Dockerfile, `deploy` follows the release to the app's jobs, `repositories` keeps repositories in the blob
//! store.
//!
//! **Invariant:** a branch moves only when its code was deployed. **Invariant:** the code that is built gets no key of the
//! cluster. **Invariant:** a build ends when nobody waits for it, a deployment that has begun does not.

#![forbid(unsafe_code)]

mod again;
mod blocking;
mod build;
mod container;
mod contents;
mod deploy;
mod exchange;
mod formation;
mod git;
mod history;
mod hook;
mod images;
mod job;
mod known;
mod output;
mod parts;
mod receiver;
mod release;
mod repositories;
mod server;
mod source;
mod stack;
mod turns;
mod updates;
mod warnings;

pub use container::ContainerError;
pub use deploy::DeployError;
pub use formation::SiteRemoved;
pub use git::GitError;
pub use hook::{HookError, pre_receive};
pub use job::JobError;
pub use output::Output;
pub use receiver::{Config, Delivery, ReceiveError, receive};
pub use release::Changes;
pub use repositories::{Overtaken, RepositoryError};
pub use server::{ServeError, ServerConfig, serve};
pub use source::{Origin, SourceError};
pub use stack::{DEFAULT as DEFAULT_STACK, Stack, Stacks, UnknownStack};
pub use turns::Peers;
