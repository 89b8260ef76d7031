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

    let env = deploy::current(controller, app).await?.env;
    for conflict in conflicts(&attachment, &others, &env) {
        output::message(&conflict);
    }
    Ok(())
}

/// Returns a sentence for each variable of the resource that the user or another resource sets too.
fn conflicts(
    attachment: &ResourceAttachment,
    others: &[ResourceAttachment],
    env: &BTreeMap<String, String>,
) -> Vec<String> {
    let mut sentences = Vec::new();
    for (name, value) in attachment.variables() {
        let current = env.get(&name);
        let mut rivals = others.iter().filter(|other| other.variables().get(&name).is_some_and(|it| *it != value));

        if current == Some(&value) {
            if let Some(former) = rivals.next() {
                sentences.push(format!(
                    "{name} leads to this resource, and not to the {} resource. `flynn env set` overrides it.",
                    former.provider_name
                ));
            }
        } else if let Some(holder) = rivals.find(|other| other.variables().get(&name) == current) {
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
            let sentences = conflicts(&database(added), &[database(existing)], &env(url));
            assert!(matches!(&sentences[..], [sentence] if sentence.contains(expected)), "{sentences:?}");
        }

        assert!(conflicts(&database("mysql"), &[], &env("mysql")).is_empty());
    }
}
