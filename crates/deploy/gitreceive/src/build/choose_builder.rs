//! Whether code says by a Dockerfile how its image is made. [`crate::build::dockerfile`] builds that.

use std::collections::BTreeMap;
use std::io;

use flynn_controller_client::ClientError;
use flynn_dockerfile::Mistake;
use flynn_types::controller::Release;

use crate::build::source_scan::{Contents, DOCKERFILE};
use crate::build::stack::{CHOICE, CONTAINER};
use crate::deploy::release::STACK;

/// Whoever has this variable wants buildpacks.
const BUILDPACK: &str = "BUILDPACK_URL";

/// Why there is nothing to build an image from.
#[derive(Debug, thiserror::Error)]
pub enum ContainerError {
    #[error("read the code")]
    Read(#[source] io::Error),
    #[error("{CHOICE} is {CONTAINER}, but the code has no {DOCKERFILE} in its top folder")]
    NoDockerfile,
    #[error(transparent)]
    Mistake(#[from] Mistake),
    /// Of the `.dockerignore`, or of the name of a base image.
    #[error("{0}")]
    Wrong(String),
    #[error("cannot prepare the program that builds")]
    Tools(#[source] io::Error),
    #[error("cannot {what}")]
    Images { what: &'static str, source: ClientError },
}

/// The text of the Dockerfile, if the code is to be built by it. An app is built as it was before until it says something
/// else: many have a Dockerfile for other uses.
pub(crate) fn dockerfile(
    found: Contents,
    previous: Option<&Release>,
    env: &BTreeMap<String, String>,
) -> Result<Option<String>, ContainerError> {
    let set = |name: &str| env.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let before = previous.and_then(|release| release.meta.get(STACK)).map(String::as_str);
    match (set(CHOICE), set(BUILDPACK), before) {
        (Some(CONTAINER), _, _) => found.dockerfile.map(Some).ok_or(ContainerError::NoDockerfile),
        (None, None, Some(CONTAINER)) => Ok(found.dockerfile),
        (None, None, None) => Ok(found.dockerfile.filter(|_| !found.for_buildpacks)),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dockerfile_counts_where_nothing_else_is_said() {
        let chosen = |for_buildpacks, stack: Option<&str>, env: &[(&str, &str)]| {
            let found = Contents { dockerfile: Some("FROM a".into()), for_buildpacks, ..Contents::default() };
            let meta = stack.map(|stack| (STACK.to_owned(), stack.to_owned())).into_iter().collect();
            let previous = Release { meta, ..Release::default() };
            let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            dockerfile(found, Some(&previous), &env).unwrap().is_some()
        };
        assert!(chosen(false, None, &[("FLYNN_STACK", "")]));
        assert!(!chosen(true, None, &[]));
        assert!(!chosen(false, Some("heroku-24"), &[]));
        assert!(chosen(true, Some("container"), &[]));
        assert!(!chosen(false, None, &[("BUILDPACK_URL", "x")]));
        assert!(!chosen(false, Some("container"), &[("FLYNN_STACK", "heroku-24")]));
        assert!(chosen(true, Some("heroku-24"), &[("FLYNN_STACK", "container")]));
        let wanted = BTreeMap::from([("FLYNN_STACK".to_owned(), "container".to_owned())]);
        assert!(dockerfile(Contents::default(), None, &wanted).is_err());
    }
}
