//! People's files, from their text to the changes of a plan. The scenario `projects_are_applied` runs such plans.

mod compose;
mod limits;
mod plans;
mod previews;
mod project;
mod templates;
