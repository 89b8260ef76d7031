//! Decides which of its parent's variables a preview or a seed gets. Pure.

use std::collections::BTreeMap;

use flynn_next_release::BUILDER;
use flynn_oci::AUTH_CONFIG;
use flynn_store::attachment::StoredAttachment;
use flynn_types::controller::{ProcessType, Release};
use flynn_types::preview::{PreviewSettings, VARIABLE_PREFIX};

type Env = BTreeMap<String, String>;

/// These choose the image in which the code is built.
const STACK_VARIABLES: [&str; 2] = ["FLYNN_STACK", "FLYNN_STACK_PARTS"];
/// A shorter password of an outside provider could be a part of any value by chance.
const MIN_PASSWORD_LEN: usize = 8;

/// Returns the variables for an app that has no file to say how it is built.
pub(crate) fn inherited(
    settings: &PreviewSettings,
    parent: &Env,
    databases: &[StoredAttachment],
    is_fork: bool,
) -> Env {
    let mut env = parent.clone();
    env.retain(|name, _| STACK_VARIABLES.contains(&name.as_str()));
    env.extend(named(settings, parent, databases, is_fork));
    env
}

/// Returns the variables that people have named for previews.
pub(crate) fn named(settings: &PreviewSettings, parent: &Env, databases: &[StoredAttachment], is_fork: bool) -> Env {
    if is_fork {
        return Env::new();
    }

    let mut env = parent.clone();
    env.retain(|name, _| settings.inherit.contains(name));
    for (name, value) in parent {
        if let Some(rest) = name.strip_prefix(VARIABLE_PREFIX).filter(|rest| !rest.is_empty()) {
            env.insert(rest.to_owned(), value.clone());
        }
    }

    // With the address of the parent's database, the masking command would destroy the real data.
    for (provided, secret) in databases.iter().flat_map(|stored| stored.attachment.variables()) {
        env.remove(&provided);
        if ["PASSWORD", "PWD", "URL", "URI"].iter().any(|end| provided.ends_with(end))
            && secret.len() >= MIN_PASSWORD_LEN
        {
            env.retain(|_, value| !value.contains(&secret));
        }
    }

    // With a read-only address, anybody who can push a branch could read the data without its mask.
    for password in databases.iter().map(|stored| &stored.credentials.read_only).filter(|it| !it.is_empty()) {
        env.retain(|_, value| !value.contains(password));
    }
    env
}

/// Returns the parent's process type for builds. Its logins for registries are a secret like any other.
pub(crate) fn builder(settings: &PreviewSettings, parent: &Release, is_fork: bool) -> Option<(String, ProcessType)> {
    let ProcessType { mut env, resources, .. } = parent.processes.get(BUILDER)?.clone();
    env.retain(|name, _| name == AUTH_CONFIG && settings.inherit.contains(name) && !is_fork);
    Some((BUILDER.to_owned(), ProcessType { env, resources, ..ProcessType::default() }))
}

#[cfg(test)]
mod tests {
    use flynn_store::attachment::Link;
    use flynn_store::credentials::Credentials;
    use flynn_types::controller::ResourceAttachment;

    use super::*;

    fn env(text: &str) -> Env {
        text.split(' ')
            .filter_map(|pair| pair.split_once('='))
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    }

    #[test]
    fn the_login_for_private_images_has_to_be_named_and_reaches_no_fork() {
        let mut parent = Release::default();
        parent.processes.entry(BUILDER.into()).or_default().env = env("DOCKER_AUTH_CONFIG={}");
        let naming = PreviewSettings { inherit: [AUTH_CONFIG.into()].into(), ..PreviewSettings::default() };
        let has_login = |settings, is_fork| !builder(settings, &parent, is_fork).unwrap().1.env.is_empty();

        assert!(has_login(&naming, false));
        assert!(!has_login(&naming, true));
        assert!(!has_login(&PreviewSettings::default(), false));
    }

    #[test]
    fn a_preview_gets_only_named_variables_and_never_the_parents_database() {
        let mut attachment = ResourceAttachment { is_main: true, ..ResourceAttachment::default() };
        attachment.resource.env = env("PGHOST=db PGPASSWORD=0123456789");
        let database = StoredAttachment {
            app_id: String::new(),
            attachment,
            former_names: Vec::new(),
            link: Link::Attached,
            credentials: Credentials { read_only: "abcdefabcdef".into(), ..Credentials::default() },
        };
        let mut parent = env("KEY=live FOR_PREVIEWS_KEY=test MAIL=live THEME=dark FLYNN_STACK=s");
        parent.extend(env("PGHOST=db DSN=pg://u:0123456789@db REPORTS=pg://ro_u:abcdefabcdef@db"));
        let settings = PreviewSettings {
            inherit: ["THEME", "PGHOST", "DSN", "REPORTS"].map(String::from).into(),
            ..PreviewSettings::default()
        };

        let [own, of_fork] =
            [false, true].map(|is_fork| inherited(&settings, &parent, std::slice::from_ref(&database), is_fork));

        assert_eq!(own, env("KEY=test THEME=dark FLYNN_STACK=s"));
        assert_eq!(of_fork, env("FLYNN_STACK=s"));
    }
}
