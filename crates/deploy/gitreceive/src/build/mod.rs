//! Second step of a push: builds an image from the code, with buildpacks or a Dockerfile.

pub(crate) mod choose_builder;
pub(crate) mod docker_receive_client;
pub(crate) mod dockerfile;
pub(crate) mod dockerfile_cache;
pub(crate) mod job_callback_api;
pub(crate) mod log_store;
pub(crate) mod reporter;
pub(crate) mod run_job;
pub(crate) mod slug;
pub(crate) mod source_scan;
pub(crate) mod source_tar;
pub(crate) mod stack_images;
pub(crate) mod stack_parts;
