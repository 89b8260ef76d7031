//! Stacks: the base images in which slugs are built and run.

use flynn_next_release::{CONTAINER, STACK};
use flynn_types::controller::{Release, release_meta};
use flynn_types::id::ArtifactId;

/// The environment variable that selects an app's stack.
pub(crate) const STACK_VAR: &str = "FLYNN_STACK";
/// Debian 12. It also stands in for the [`LEGACY_STACKS`].
const FIRST_STACK: &str = "heroku-24";
/// Newest first, each with the number in the names of its images' variables.
const STACKS: [(&str, &str); 2] = [("debian-13", "13"), (FIRST_STACK, "24")];
/// Apps of existing clusters name these.
const LEGACY_STACKS: [&str; 4] = ["heroku-22", "heroku-20", "heroku-18", "cedar-14"];

/// Images of a stack, by the ids of their artifacts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stack {
    pub(crate) name: &'static str,
    pub(crate) builder: ArtifactId,
    pub(crate) runner: ArtifactId,
}

/// The stacks whose images the cluster has, newest first. Never empty.
#[derive(Clone, Debug)]
pub struct Stacks(Vec<Stack>);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no stack {name:?}: unset {STACK_VAR}, or set it to {available}")]
pub struct UnknownStack {
    name: String,
    available: String,
}

impl Stacks {
    /// Reads `SLUGBUILDER_<number>_IMAGE_ID` and `SLUGRUNNER_<number>_IMAGE_ID`. Returns `None` if no stack has both.
    pub fn from_env(var: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let stacks = STACKS.into_iter().filter_map(|(name, number)| {
            let image = |kind| var(&format!("SLUG{kind}_{number}_IMAGE_ID")).map(ArtifactId::new);
            Some(Stack { name, builder: image("BUILDER")?, runner: image("RUNNER")? })
        });
        Some(Self(stacks.collect())).filter(|stacks| !stacks.0.is_empty())
    }

    /// Returns the stack that an app asks for, or else that of its last build. New apps get the newest.
    pub(crate) fn for_release(&self, previous: Option<&Release>) -> Result<&Stack, UnknownStack> {
        let Some(release) = previous else { return Ok(self.newest()) };
        let find = |name: &str| self.0.iter().find(|stack| stack.name == name);
        if let Some(name) = release.env.get(STACK_VAR).filter(|name| !["", CONTAINER].contains(&name.as_str())) {
            let found = find(if LEGACY_STACKS.contains(&name.as_str()) { FIRST_STACK } else { name });
            let available = self.0.iter().map(|stack| stack.name).collect::<Vec<_>>().join(" or ");
            return found.ok_or_else(|| UnknownStack { name: name.clone(), available });
        }
        let last = match release.meta.get(STACK).map(String::as_str) {
            Some(CONTAINER) => None,
            Some(name) => find(name).or_else(|| find(FIRST_STACK)),
            // The oldest slugs do not record their stack.
            None => find(FIRST_STACK).filter(|_| release.meta.contains_key(release_meta::GIT)),
        };
        Ok(last.unwrap_or_else(|| self.newest()))
    }

    /// Returns a message with the upgrade command, unless `stack` is the newest.
    pub(crate) fn upgrade_hint(&self, stack: &Stack) -> Option<String> {
        let (name, newest) = (stack.name, self.newest().name);
        (name != newest).then(|| {
            format!("-----> Using the stack {name}. For newer languages: flynn env set {STACK_VAR}={newest} && flynn build again")
        })
    }

    fn newest(&self) -> &Stack {
        &self.0[0]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_app_stays_on_its_stack_until_it_names_another() {
        let both = Stacks::from_env(|name| Some(name.to_owned())).unwrap();
        let only_old = Stacks::from_env(|name| name.contains("_24_").then(|| name.to_owned())).unwrap();
        for (stacks, asked, meta, expected) in [
            (&both, "", ("other", ""), "debian-13"),
            (&both, "", (STACK, "heroku-24"), "heroku-24"),
            (&both, "", (STACK, "heroku-18"), "heroku-24"),
            (&both, "", ("git", "true"), "heroku-24"),
            (&both, "", (STACK, "container"), "debian-13"),
            (&both, "debian-13", (STACK, "heroku-24"), "debian-13"),
            (&both, "cedar-14", (STACK, "debian-13"), "heroku-24"),
            (
                &both,
                "x",
                ("other", ""),
                "there is no stack \"x\": unset FLYNN_STACK, or set it to debian-13 or heroku-24",
            ),
            (&only_old, "", ("other", ""), "heroku-24"),
        ] {
            let env = [(STACK_VAR.to_owned(), asked.to_owned())].into();
            let release = Release { env, meta: [(meta.0.to_owned(), meta.1.to_owned())].into(), ..Release::default() };
            let chosen =
                stacks.for_release(Some(&release)).map_or_else(|err| err.to_string(), |stack| stack.name.to_owned());
            assert_eq!(chosen, expected, "{asked} {meta:?}");
        }
    }
}
