//! Chooses the slug runner image for apps built by `git push`. Each cluster has its own images.

use std::collections::BTreeMap;

use flynn_types::controller::Release;

/// The app whose environment lists the images.
pub const RECEIVER: &str = "gitreceive";
/// The release metadata key for the stack that the slug was built for.
pub const STACK: &str = "slugrunner.stack";

/// The release metadata key that holds the stack while [`STACK`] names [`GO_STACK`] instead.
const ACTUAL_STACK: &str = "slugrunner.actual-stack";
/// The newest stack that Go Flynn's client imports.
pub const GO_STACK: &str = "heroku-18";

/// Renames the stack of a slug, because Go Flynn's client refuses to import a stack that it does not know.
pub fn mask_stack(release: &mut Release) {
    let Some(stack) = release.meta.get_mut(STACK) else { return };
    if !["", "cedar-14", GO_STACK, "container"].contains(&stack.as_str()) {
        let actual = std::mem::replace(stack, GO_STACK.to_owned());
        release.meta.insert(ACTUAL_STACK.to_owned(), actual);
    }
}

/// Undoes [`mask_stack`]. Returns whether the stack was masked.
pub fn unmask_stack(release: &mut Release) -> bool {
    let actual = release.meta.remove(ACTUAL_STACK);
    let Some((stack, actual)) = release.meta.get_mut(STACK).zip(actual) else { return false };
    *stack = actual;
    true
}

/// Returns the id of the image for the stack (`heroku-24`, `cedar-14`), or else of the default or newest image. The
/// flag is true if the image matches the stack.
pub fn choose<'a>(env: &'a BTreeMap<String, String>, stack: &str) -> Option<(&'a str, bool)> {
    let number = stack.rsplit('-').next().filter(|number| !number.is_empty()).unwrap_or("14");
    let named = |name: &str| env.get(name).filter(|id| !id.is_empty()).map(String::as_str);
    if let Some(id) = named(&format!("SLUGRUNNER_{number}_IMAGE_ID")) {
        return Some((id, true));
    }
    let is_image = |name: &str| name.starts_with("SLUGRUNNER_") && name.ends_with("_IMAGE_ID");
    let newest = env.iter().rev().find(|(name, id)| is_image(name) && !id.is_empty());
    named("SLUGRUNNER_IMAGE_ID").or(newest.map(|(_, id)| id.as_str())).map(|id| (id, false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_is_that_of_the_stack_or_the_newest() {
        let env = |names: &[&str]| names.iter().map(|name| ((*name).to_owned(), (*name).to_owned())).collect();
        let two: BTreeMap<_, _> = env(&["SLUGRUNNER_14_IMAGE_ID", "SLUGRUNNER_24_IMAGE_ID", "SLUGBUILDER_24_IMAGE_ID"]);
        let one: BTreeMap<_, _> = env(&["SLUGRUNNER_24_IMAGE_ID"]);
        for (env, stack, expected) in [
            (&two, "heroku-24", Some(("SLUGRUNNER_24_IMAGE_ID", true))),
            (&two, "", Some(("SLUGRUNNER_14_IMAGE_ID", true))),
            (&two, "heroku-18", Some(("SLUGRUNNER_24_IMAGE_ID", false))),
            (&one, "cedar-14", Some(("SLUGRUNNER_24_IMAGE_ID", false))),
            (&BTreeMap::new(), "cedar-14", None),
        ] {
            assert_eq!(choose(env, stack), expected, "{stack}");
        }
    }
}
