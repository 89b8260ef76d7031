//! The objects of the API for projects and templates, and the files that a request carries.
//!
//! Only the controller reads a project's files, so the client, the dashboard and a push all get the same plan:
//!
//! ```text
//! client ─ PlanRequest ─► controller ─ Plan::needs ─► the client adds those files, and asks again
//!                                    └ Plan::changes ─► a person agrees ─► the client sends Plan::uploads, and applies
//! ```
//!
//! **Invariant:** a [`Checkout`] reads nothing outside of its folder, whatever the controller or a symbolic link asks for.

#![forbid(unsafe_code)]

mod api;
mod checkout;
pub mod receiver;
mod tree;

pub use api::{
    Applied, Branch, Catalogue, Change, ChangeKind, Export, Notice, Plan, PlanRequest, Project, ProjectApp,
    ProjectDatabase, Question, Template, Variables,
};
pub use checkout::Checkout;
pub use tree::{Entry, EntryKind, MAX_FILE_BYTES, MAX_ROUNDS, Needs, SourceTree, join_path};

/// A folder is uploaded as a compressed tar, in pieces of this size.
pub const UPLOAD_PIECE_BYTES: usize = 1 << 20;
/// The most pieces that one caller may have waiting.
pub const MAX_UPLOAD_PIECES: i64 = 500;

/// A restore of the app with this prefix restores all apps of the project that follows it. An earlier version finds no such app.
pub const RESTORE_PREFIX: &str = "project/";
