//! Builds an app's code into a slug: the folder `/app` as one layer, or as a few when there
//! are large folders in it, above the image of the stack.
//!
//! [`build`] runs in a job that knows nothing but the address of its receiver (`flynn_types::build`): it fetches the code,
//! lets buildpacks work on it, packs what they leave, and says how its processes are started. Buildpacks have Heroku's
//! interface; `buildpack` says which of them work.
//!
//! **Invariant:** what comes with the code or with a buildpack runs as the user `flynn`, who cannot read the receiver's
//! address. **Invariant:** equal code, buildpacks and caches that leave equal files give equal layers.

#![forbid(unsafe_code)]

mod buildpack;
mod cache;
mod encoding;
mod error;
mod files;
mod folders;
mod hook;
mod ignored;
mod output;
mod processes;
mod shortage;
mod slug;
mod ssh;
mod steps;
mod user;

pub use error::BuildError;
pub use folders::Folders;
pub use shortage::shortages;
pub use steps::build;
