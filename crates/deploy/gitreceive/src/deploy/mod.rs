//! Last step of a push: creates the release and follows its deployment.

pub(crate) mod formation;
pub(crate) mod job_warnings;
pub(crate) mod release;
pub(crate) mod rollout;
