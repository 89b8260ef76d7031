//! Chooses between a Dockerfile build and buildpacks.

use std::collections::BTreeMap;
use std::io;

use flynn_controller_client::ClientError;
use flynn_dockerfile::SyntaxError;
use flynn_next_release::{CONTAINER, STACK};
use flynn_types::controller::Release;

use crate::build::source_scan::{DOCKERFILE, DockerSource, SourceScan};
use crate::build::stack_images::STACK_VAR;

/// This environment variable selects buildpacks.
const BUILDPACK: &str = "BUILDPACK_URL";

/// Why a Dockerfile build cannot be prepared or stored.
#[derive(Debug, thiserror::Error)]
pub enum DockerfileError {
    #[error("read the code")]
    Read(#[source] io::Error),
    #[error("{STACK_VAR} is {CONTAINER}, but the code has no {DOCKERFILE} in its top folder")]
    NoDockerfile,
    #[error(transparent)]
    SyntaxError(#[from] SyntaxError),
    /// An invalid `.dockerignore`, base image name or registry login.
    #[error("{0}")]
    Invalid(String),
    #[error("cannot prepare the builder layer")]
    Tools(#[source] io::Error),
    #[error("cannot {operation}")]
    Images { operation: &'static str, source: ClientError },
}

/// Returns the Dockerfile if the build should use it. An app keeps its previous builder until it selects
/// another, because many apps have a Dockerfile for other purposes.
pub(crate) fn dockerfile(
    scan: SourceScan,
    previous: Option<&Release>,
    env: &BTreeMap<String, String>,
) -> Result<Option<DockerSource>, DockerfileError> {
    let set = |name: &str| env.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let before = previous.and_then(|release| release.meta.get(STACK)).map(String::as_str);
    let chosen = match (set(STACK_VAR), set(BUILDPACK), before) {
        (Some(CONTAINER), _, _) => Some(scan.dockerfile.ok_or(DockerfileError::NoDockerfile)?),
        (None, _, _) if scan.is_dockerfile_named => scan.dockerfile,
        (None, None, Some(CONTAINER)) => scan.dockerfile,
        (None, None, None) => scan.dockerfile.filter(|_| !scan.for_buildpacks),
        _ => None,
    };
    chosen.transpose().map_err(DockerfileError::Invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dockerfile_is_used_unless_buildpacks_are_selected() {
        let chosen = |for_buildpacks, stack: Option<&str>, env: &[(&str, &str)]| {
            let scan =
                SourceScan { dockerfile: Some(Ok(DockerSource::default())), for_buildpacks, ..SourceScan::default() };
            let meta = stack.map(|stack| (STACK.to_owned(), stack.to_owned())).into_iter().collect();
            let previous = Release { meta, ..Release::default() };
            let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            dockerfile(scan, Some(&previous), &env).unwrap().is_some()
        };
        assert!(chosen(false, None, &[("FLYNN_STACK", "")]));
        assert!(!chosen(true, None, &[]));
        assert!(!chosen(false, Some("heroku-24"), &[]));
        assert!(chosen(true, Some("container"), &[]));
        assert!(!chosen(false, None, &[("BUILDPACK_URL", "x")]));
        assert!(!chosen(false, Some("container"), &[("FLYNN_STACK", "heroku-24")]));
        assert!(chosen(true, Some("heroku-24"), &[("FLYNN_STACK", "container")]));
        let env = BTreeMap::from([("FLYNN_STACK".to_owned(), "container".to_owned())]);
        assert!(dockerfile(SourceScan::default(), None, &env).is_err());
    }
}
