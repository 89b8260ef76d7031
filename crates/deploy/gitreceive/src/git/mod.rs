//! First step of a push: receives commits and keeps the app's repository.

pub(crate) mod export_commit;
pub(crate) mod folder_changes;
mod gate;
pub(crate) mod http_backend;
pub(crate) mod large_folders;
pub(crate) mod pre_receive_hook;
pub(crate) mod push_lock;
pub(crate) mod ref_updates;
pub(crate) mod repository_store;
mod run_git;

pub use run_git::GitError;
pub(crate) use run_git::{git, output, output_in_hook, output_in_hook_with_stdin, run, subcommand, wait_for_output};
