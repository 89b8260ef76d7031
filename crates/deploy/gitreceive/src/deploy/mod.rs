//! Last step of a push: creates the release and follows its deployment.

pub(crate) mod app_json;
pub(crate) mod rollout;
pub(crate) mod secrets;
pub(crate) mod volume_checks;
