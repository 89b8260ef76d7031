//! First step of a push: receives commits and keeps the app's repository.

pub(crate) mod archive;
mod command;
pub(crate) mod hook;
pub(crate) mod http_backend;
pub(crate) mod push_lock;
pub(crate) mod ref_updates;
pub(crate) mod repositories;

pub use command::GitError;
pub(crate) use command::{ended, git, name, output, output_in_hook, output_of_input_in_hook, run};
