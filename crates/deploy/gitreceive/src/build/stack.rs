//! What code is built and run on.

use flynn_types::controller::Release;

/// The stack of apps that name none, and of those that name an older one.
pub const DEFAULT: &str = "heroku-24";
/// Variable of an app that names its stack.
pub(crate) const CHOICE: &str = "FLYNN_STACK";
/// Instead of a stack: the code's Dockerfile.
pub(crate) const CONTAINER: &str = "container";
/// Apps of existing clusters name these.
const OLDER: [&str; 4] = ["heroku-22", "heroku-20", "heroku-18", "cedar-14"];

/// Images of a stack, by the ids of their artifacts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stack {
    pub name: String,
    pub builder: String,
    pub runner: String,
}

/// The stacks that there are: one.
#[derive(Clone, Debug)]
pub struct Stacks(pub Stack);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no stack {0:?}: unset {CHOICE} to use {DEFAULT}")]
pub struct UnknownStack(String);

impl Stacks {
    /// The stack that an app's release asks for.
    pub(crate) fn of(&self, previous: Option<&Release>) -> Result<Stack, UnknownStack> {
        let wanted = previous.and_then(|release| release.env.get(CHOICE)).filter(|name| !name.is_empty());
        match wanted {
            Some(name) if *name != self.0.name && name != CONTAINER && !OLDER.contains(&name.as_str()) => {
                Err(UnknownStack(name.clone()))
            }
            _ => Ok(self.0.clone()),
        }
    }
}
