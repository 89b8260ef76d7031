//! Second step of a push: builds an image from the code, with buildpacks or a Dockerfile.

pub(crate) mod cache;
pub(crate) mod choose_builder;
pub(crate) mod dockerfile;
pub(crate) mod images;
pub(crate) mod job;
pub(crate) mod job_api;
pub(crate) mod log_store;
pub(crate) mod slug;
pub(crate) mod source_scan;
pub(crate) mod stack;
