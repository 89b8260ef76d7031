//! Stacks: the base images in which slugs are built and run.

use flynn_types::controller::Release;
use flynn_types::id::ArtifactId;

/// The stack of apps that name none, and of those that name an older one.
pub const DEFAULT: &str = "heroku-24";
/// The environment variable that selects an app's stack.
pub(crate) const STACK_VAR: &str = "FLYNN_STACK";
/// The value that selects a Dockerfile build instead of a stack.
pub(crate) const CONTAINER: &str = "container";
/// Apps of existing clusters name these.
const LEGACY_STACKS: [&str; 4] = ["heroku-22", "heroku-20", "heroku-18", "cedar-14"];

/// Images of a stack, by the ids of their artifacts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stack {
    pub name: String,
    pub builder: ArtifactId,
    pub runner: ArtifactId,
}

/// The available stacks; there is only one.
#[derive(Clone, Debug)]
pub struct Stacks(pub Stack);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no stack {0:?}: unset {STACK_VAR} to use {DEFAULT}")]
pub struct UnknownStack(String);

impl Stacks {
    /// The stack that an app's release asks for.
    pub(crate) fn for_release(&self, previous: Option<&Release>) -> Result<Stack, UnknownStack> {
        let requested = previous.and_then(|release| release.env.get(STACK_VAR)).filter(|name| !name.is_empty());
        match requested {
            Some(name) if *name != self.0.name && name != CONTAINER && !LEGACY_STACKS.contains(&name.as_str()) => {
                Err(UnknownStack(name.clone()))
            }
            _ => Ok(self.0.clone()),
        }
    }
}
