//! Merges the variables of an app's resources into a release's environment. Pure.
//!
//! Clients make a release by copying the current one, so stored releases hold copies of such variables. Those copies give way to
//! the present attachments. A value that the user has set wins over both.

use std::collections::{BTreeMap, BTreeSet};

use flynn_store::attachment::{Link, StoredAttachment};
use flynn_types::controller::ResourceAttachment;
use flynn_types::engine::{Engine, JDBC_DATABASE_URL};

use super::passwords::Replacements;

type Env = BTreeMap<String, String>;

pub(super) fn apply(stored: &[StoredAttachment], env: &mut Env) {
    let known = || stored.iter().filter(|it| it.link != Link::Undecided);

    // A slot is a provider with a prefix under which a release may have copies.
    let mut slots = BTreeSet::new();
    for StoredAttachment { attachment, former_names, .. } in known() {
        let former_prefixes = former_names.iter().filter(|prefix| may_have_copies(env, prefix, attachment));
        let prefixes = former_prefixes.map(String::as_str).chain(["", &attachment.name]);
        slots.extend(prefixes.map(|prefix| (&attachment.provider_name, prefix)));
    }

    // The copies of a resource that was detached before a rotation have its old password. The new one serves only to find them.
    let mut to_present = Replacements::default();
    stored.iter().for_each(|it| to_present.add_to_present(it));
    let mut comparable = env.clone();
    to_present.apply(&mut comparable);

    for (provider, prefix) in slots {
        let candidates = known().map(|it| &it.attachment).filter(|it| it.provider_name == *provider);
        if let Some(copied) = copied_into(&comparable, prefix, candidates) {
            let copies = copied.variables_as(prefix);
            comparable.retain(|name, value| copies.get(name) != Some(value));
        }
    }
    env.retain(|name, _| comparable.contains_key(name));

    // An app with both engines reaches PostgreSQL by this variable, whichever database was attached or restored last.
    for StoredAttachment { attachment, .. } in stored.iter().filter(|it| it.link == Link::Attached) {
        if attachment.is_main
            && attachment.provider_name == Engine::POSTGRES.provider
            && let Some(url) = attachment.resource.env.get(JDBC_DATABASE_URL)
        {
            env.entry(JDBC_DATABASE_URL.to_owned()).or_insert_with(|| url.clone());
        }
    }

    // If two providers both set any other variable, the newer attachment has it.
    for attached in stored.iter().rev().filter(|it| it.link == Link::Attached) {
        for (name, value) in attached.attachment.variables() {
            env.entry(name).or_insert(value);
        }
    }
}

/// People may set the variables of a former prefix again, for code that still reads them. Only copies also name the instance.
fn may_have_copies(env: &Env, former_prefix: &str, attachment: &ResourceAttachment) -> bool {
    let variable = Engine::of_provider(&attachment.provider_name).map(|engine| engine.instance_variable);
    let provided = variable.filter(|variable| attachment.resource.env.contains_key(*variable));
    provided.is_none_or(|variable| env.contains_key(&format!("{former_prefix}_{variable}")))
}

/// Returns the resource whose variables were copied into `env` under a prefix.
///
/// At least half of them must be there. All databases of a server share some values, and a user may point a single variable at
/// another one of the app's resources.
pub(super) fn copied_into<'a>(
    env: &Env,
    prefix: &str,
    candidates: impl Iterator<Item = &'a ResourceAttachment>,
) -> Option<&'a ResourceAttachment> {
    let matches = |attachment: &ResourceAttachment| {
        attachment.variables_as(prefix).iter().filter(|(name, value)| env.get(*name) == Some(value)).count()
    };
    candidates.filter(|it| matches(it) * 2 >= it.resource.env.len()).max_by_key(|it| matches(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn database(id: &str, name: &str, link: Link) -> StoredAttachment {
        let mut attachment =
            ResourceAttachment { name: name.into(), is_main: name.is_empty(), ..ResourceAttachment::default() };
        let env = [("HOST", "server"), ("USER", id), ("PASSWORD", id), ("URL", id)];
        attachment.resource.env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        StoredAttachment {
            app_id: String::new(),
            attachment,
            former_names: Vec::new(),
            link,
            credentials: Default::default(),
        }
    }

    fn applied(stored: &[StoredAttachment], mut env: Env) -> Env {
        apply(stored, &mut env);
        env
    }

    #[test]
    fn an_old_client_adds_a_second_database_and_the_app_stays_with_the_first() {
        let stored = [database("a", "", Link::Attached), database("b", "SECOND", Link::Attached)];
        let env = applied(&stored, stored[1].attachment.resource.env.clone());
        assert_eq!((&*env["URL"], &*env["SECOND_URL"]), ("a", "b"));
    }

    #[test]
    fn a_url_that_the_user_has_set_wins_even_if_it_names_another_resource() {
        let stored = [database("a", "", Link::Attached), database("b", "SECOND", Link::Attached)];
        for url in ["elsewhere", "b"] {
            let mut env = applied(&stored, Env::new());
            env.insert("URL".into(), url.into());
            assert_eq!(applied(&stored, env.clone()), env);
        }
    }

    #[test]
    fn a_person_sets_the_variables_of_a_former_name_again_and_keeps_them() {
        let mut renamed = database("a", "NEW", Link::Attached);
        renamed.former_names.push("FORMER".to_owned());
        renamed.attachment.provider_name = Engine::POSTGRES.provider.to_owned();
        renamed.attachment.resource.env.insert("FLYNN_POSTGRES".to_owned(), "server".to_owned());
        let mut env = renamed.attachment.variables_as("FORMER");
        let stored = [renamed];
        assert_eq!(applied(&stored, env.clone()), stored[0].attachment.variables(), "copies go away");

        env.remove("FORMER_FLYNN_POSTGRES");
        env.extend(stored[0].attachment.variables());
        assert_eq!(applied(&stored, env.clone()), env);
    }

    #[test]
    fn a_rollback_does_not_bring_a_detached_database_back() {
        let stored = [database("a", "", Link::Detached), database("b", "SECOND", Link::Detached)];
        let old = stored.iter().flat_map(|it| it.attachment.variables()).collect();
        assert_eq!(applied(&stored, old), Env::new());
    }
}
