//! The rules of releases. A stored release never changes.

mod access;
mod create;
mod current;
mod delete;
mod image_variables;
pub mod pending;
mod privileges;
mod rules;
pub mod service_list;
mod services;

pub use access::{TOOL_APPS, as_tool};
pub use create::{ReleaseOptions, create, renew_stopped_as, store_copy};
pub(crate) use current::make_current;
pub use current::{of_app, set_current};
pub use delete::{delete, supersede};
pub(crate) use privileges::Granted;
pub(crate) use rules::check_job;
pub use rules::check_variable_lengths;
pub use services::MAX_SERVICE_LIST_BYTES;
