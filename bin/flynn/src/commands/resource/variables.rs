//! Explains under which variables an app gets a resource that was just attached.

use std::collections::BTreeMap;

use flynn_controller_client::Client;
use flynn_types::controller::ResourceAttachment;

use crate::failure::Failure;
use crate::{deploy, output};

/// Says so if the app does not get the resource under the usual variables, or if another resource has lost one.
pub(crate) async fn explain(controller: &Client, app: &str, resource_id: &str) -> Result<(), Failure> {
    let mut others = controller.attachments(app).await?.unwrap_or_default();
    let Some(position) = others.iter().position(|it| it.resource.id == resource_id) else { return Ok(()) };
    let attachment = others.remove(position);
    if !attachment.is_main {
        let name = &attachment.name;
        output::message(&format!(
            "Its variables begin with {name}_. `flynn resource promote {name}` makes it the main one."
        ));
    }

    let sources = match controller.variable_sources(app).await? {
        // The controller does not provide the variables of a system app, so it knows no sources there.
        Some(_) if !super::is_managed(controller, app).await? => return Ok(()),
        Some(sources) => sources,
        None => sources_by_value(&attachment, &others, deploy::current(controller, app).await?.env),
    };
    for conflict in conflicts(&attachment, &others, &sources) {
        output::message(&conflict);
    }
    Ok(())
}

/// Finds the resource that provides each variable, for an older controller. That controller shows the values unasked.
fn sources_by_value(
    attachment: &ResourceAttachment,
    others: &[ResourceAttachment],
    env: BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut sources = BTreeMap::new();
    for (name, value) in env {
        let source = std::iter::once(attachment).chain(others).find(|it| it.variables().get(&name) == Some(&value));
        sources.insert(name, source.map(|it| it.resource.id.clone()).unwrap_or_default());
    }
    sources
}

/// Returns a sentence for each variable of the resource that the user or another resource sets too. `sources` has the id of the
/// resource that provides each variable.
fn conflicts(
    attachment: &ResourceAttachment,
    others: &[ResourceAttachment],
    sources: &BTreeMap<String, String>,
) -> Vec<String> {
    let mut sentences = Vec::new();
    for name in attachment.variables().into_keys() {
        let source = sources.get(&name);
        let mut rivals = others.iter().filter(|other| other.variables().contains_key(&name));

        if source == Some(&attachment.resource.id) {
            if let Some(former) = rivals.next() {
                sentences.push(format!(
                    "{name} leads to this resource, and not to the {} resource. `flynn env set` overrides it.",
                    former.provider_name
                ));
            }
        } else if let Some(holder) = rivals.find(|other| Some(&other.resource.id) == source) {
            sentences.push(format!("{name} stays with the {} resource.", holder.provider_name));
        } else {
            sentences.push(format!(
                "{name} keeps the value that you have set. `flynn env unset {name}` switches to the resource."
            ));
        }
    }
    sentences
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env(url: &str) -> BTreeMap<String, String> {
        [("JDBC_DATABASE_URL".to_owned(), url.to_owned())].into()
    }

    fn database(provider: &str) -> ResourceAttachment {
        let mut attachment = ResourceAttachment { provider_name: provider.into(), is_main: true, ..Default::default() };
        attachment.resource.id = provider.into();
        attachment.resource.env = env(provider);
        attachment
    }

    #[test]
    fn a_person_who_adds_a_second_engine_learns_which_one_java_connects_to() {
        for (added, existing, url, expected) in [
            ("postgres", "mysql", "postgres", "leads to this resource, and not to the mysql resource"),
            ("mysql", "postgres", "postgres", "stays with the postgres resource"),
            ("mysql", "postgres", "elsewhere", "keeps the value that you have set"),
        ] {
            let (added, others) = (database(added), [database(existing)]);
            let sentences = conflicts(&added, &others, &sources_by_value(&added, &others, env(url)));
            assert!(matches!(&sentences[..], [sentence] if sentence.contains(expected)), "{sentences:?}");
        }

        assert!(conflicts(&database("mysql"), &[], &env("mysql")).is_empty());
    }
}
