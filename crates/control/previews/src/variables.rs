//! Decides which of its parent's variables a preview or a seed gets. Pure.

use std::collections::BTreeMap;

use flynn_types::controller::ResourceAttachment;
use flynn_types::preview::{PreviewSettings, VARIABLE_PREFIX};

type Env = BTreeMap<String, String>;

/// These choose the image in which the code is built.
const STACK_VARIABLES: [&str; 2] = ["FLYNN_STACK", "FLYNN_STACK_PARTS"];
/// A shorter password of an outside provider could be a part of any value by chance.
const MIN_PASSWORD_LEN: usize = 8;

pub(crate) fn inherited(
    settings: &PreviewSettings,
    parent: &Env,
    databases: &[ResourceAttachment],
    is_fork: bool,
) -> Env {
    let mut env = parent.clone();
    env.retain(|name, _| STACK_VARIABLES.contains(&name.as_str()) || (!is_fork && settings.inherit.contains(name)));
    for (name, value) in parent.iter().filter(|_| !is_fork) {
        if let Some(rest) = name.strip_prefix(VARIABLE_PREFIX).filter(|rest| !rest.is_empty()) {
            env.insert(rest.to_owned(), value.clone());
        }
    }

    // With the address of the parent's database, the masking command would destroy the real data.
    for (provided, secret) in databases.iter().flat_map(ResourceAttachment::variables) {
        env.remove(&provided);
        if ["PASSWORD", "PWD", "URL", "URI"].iter().any(|end| provided.ends_with(end))
            && secret.len() >= MIN_PASSWORD_LEN
        {
            env.retain(|_, value| !value.contains(&secret));
        }
    }
    env
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env(text: &str) -> Env {
        text.split(' ')
            .filter_map(|pair| pair.split_once('='))
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    }

    #[test]
    fn a_preview_gets_only_named_variables_and_never_the_parents_database() {
        let mut database = ResourceAttachment { is_main: true, ..ResourceAttachment::default() };
        database.resource.env = env("PGHOST=db PGPASSWORD=0123456789");
        let parent =
            env("KEY=live FOR_PREVIEWS_KEY=test MAIL=live THEME=dark PGHOST=db DSN=pg://u:0123456789@db FLYNN_STACK=s");
        let settings = PreviewSettings {
            inherit: ["THEME", "PGHOST", "DSN"].map(String::from).into(),
            ..PreviewSettings::default()
        };

        let [own, of_fork] =
            [false, true].map(|is_fork| inherited(&settings, &parent, std::slice::from_ref(&database), is_fork));

        assert_eq!(own, env("KEY=test THEME=dark FLYNN_STACK=s"));
        assert_eq!(of_fork, env("FLYNN_STACK=s"));
    }
}
