//! The list of steps.

use std::path::Path;

use flynn_catalogue::Catalogue;
use flynn_types::engine::{ENGINES, Engine, IMAGE_OVERRIDE, PLATFORM_SERVER};
use serde_json::Value;

use crate::error::{Result, ResultExt as _, failure};
use crate::step::Step;
use crate::{action, components};

/// Steps in their order.
#[derive(Clone, Debug, PartialEq)]
pub struct Manifest {
    pub steps: Vec<Step>,
}

/// The prefix and suffix of a placeholder for an image's artifact.
const IMAGE_PLACEHOLDER: (&str, &str) = ("$image_artifact[", "]");

impl Manifest {
    /// Reads a manifest, taking the artifacts that it names from `<images>/<name>.json`.
    ///
    /// # Errors
    /// Fails if the text is not a list of steps, a step lacks a unique id or a known action, or an image is missing.
    pub fn parse(text: &str, images: &Path) -> Result<Self> {
        let steps: Vec<Value> = serde_json::from_str(text).with_context(|| "read the bootstrap manifest".into())?;
        let mut steps = components::expand(&steps, &without_absent_engines(images))?;

        let mut ids = std::collections::BTreeSet::new();
        let parsed = steps.iter_mut().map(|step| {
            insert_images(step, images)?;
            let Value::Object(fields) = step else { return Err(failure("bootstrap: a step must be an object")) };
            let mut text = |name: &str| match fields.remove(name) {
                Some(Value::String(text)) if !text.is_empty() => Ok(text),
                _ => Err(failure(format!("bootstrap: a step must have an {name:?}"))),
            };
            let id = text("id")?;
            let action = text("action")?;
            if !action::NAMES.contains(&action.as_str()) {
                return Err(failure(format!("bootstrap: unknown action {action:?}")));
            }
            if !ids.insert(id.clone()) {
                return Err(failure(format!("bootstrap: two steps have the id {id:?}")));
            }
            Ok(Step { id, action, fields: std::mem::take(fields) })
        });
        Ok(Self { steps: parsed.collect::<Result<_>>()? })
    }

    /// Starts the platform's server in the state after an upgrade, so that a new cluster never needs PostgreSQL 15.
    pub(crate) fn use_newest_postgres(&mut self) {
        let name = Engine::POSTGRES.image;
        let image = self.steps.iter().find(|step| step.id == format!("{name}-image"));
        let Some(image) = image.and_then(|step| step.fields.get("artifact")).cloned() else { return };

        for step in self.steps.iter_mut().filter(|step| step.id == PLATFORM_SERVER && step.action == "run-app") {
            step.fields.insert("artifacts".to_owned(), vec![image.clone()].into());
            step.fields.entry("release").or_insert(Value::Null)["env"][IMAGE_OVERRIDE] = name.into();
        }
    }

    /// Keeps only the steps with these ids.
    ///
    /// # Errors
    /// Fails if an id is unknown.
    pub fn only(mut self, ids: &[String]) -> Result<Self> {
        if let Some(unknown) = ids.iter().find(|id| !self.steps.iter().any(|step| step.id == **id)) {
            return Err(failure(format!("the manifest has no step {unknown:?}")));
        }
        self.steps.retain(|step| ids.contains(&step.id));
        Ok(self)
    }
}

/// A release may leave out the image of a database engine. The cluster then does not offer that engine.
fn without_absent_engines(images: &Path) -> Catalogue {
    let mut catalogue = Catalogue::own().clone();
    for engine in ENGINES.iter().filter(|engine| !images.join(format!("{}.json", engine.image)).exists()) {
        for component in &mut catalogue.components {
            component.declaration.env.remove(&engine.image_variable());
        }
    }
    catalogue
}

fn insert_images(value: &mut Value, images: &Path) -> Result<()> {
    match value {
        Value::String(text) => {
            let Some(name) =
                text.strip_prefix(IMAGE_PLACEHOLDER.0).and_then(|rest| rest.strip_suffix(IMAGE_PLACEHOLDER.1))
            else {
                return Ok(());
            };
            *value = image(name, images)?;
            Ok(())
        }
        Value::Array(values) => values.iter_mut().try_for_each(|value| insert_images(value, images)),
        Value::Object(fields) => fields.values_mut().try_for_each(|value| insert_images(value, images)),
        _ => Ok(()),
    }
}

/// Of several names, separated by `|`, takes the first that has a file.
fn image(names: &str, images: &Path) -> Result<Value> {
    let name = names.split('|').find(|name| images.join(format!("{name}.json")).exists());
    let name = name.or_else(|| names.rsplit('|').next()).unwrap_or_default();
    if !flynn_types::id::is_path_safe(name) {
        return Err(failure(format!("bootstrap: {name:?} is not a valid image name")));
    }
    let path = images.join(format!("{name}.json"));
    let text = std::fs::read_to_string(&path).with_context(|| {
        format!("read the artifact of image {name} from {} (--images names the folder)", path.display())
    })?;
    serde_json::from_str(&text).with_context(|| format!("read the artifact of image {name} from {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::error_chain;

    fn parse(text: &str) -> Result<Manifest, String> {
        Manifest::parse(text, Path::new("/nonexistent")).map_err(|err| error_chain(&err))
    }

    #[test]
    fn invalid_manifests_are_refused_with_the_reason() {
        assert_eq!(parse(r#"[{"id":"a","action":"X"}]"#).unwrap_err(), r#"bootstrap: unknown action "X""#);
        assert_eq!(parse(r#"[{"action":"log"}]"#).unwrap_err(), r#"bootstrap: a step must have an "id""#);
        let twice = r#"[{"id":"a","action":"log"},{"id":"a","action":"log"}]"#;
        assert_eq!(parse(twice).unwrap_err(), r#"bootstrap: two steps have the id "a""#);
        assert!(parse("{").unwrap_err().starts_with("read the bootstrap manifest: "));
        let image = r#"[{"id":"a","action":"log","artifacts":["$image_artifact[shop]"]}]"#;
        assert!(parse(image).unwrap_err().contains("/nonexistent/shop.json"));
        let outside = r#"[{"id":"a","action":"log","artifacts":["$image_artifact[../etc/x]"]}]"#;
        assert!(parse(outside).unwrap_err().contains("not a valid image name"));
    }

    #[test]
    fn the_standard_manifest_is_valid() {
        let images = tempfile::tempdir().unwrap();
        for name in ["flynn-system", "gitreceive", "postgres", "slugbuilder", "slugrunner"] {
            std::fs::write(images.path().join(format!("{name}.json")), r#"{"type":"flynn"}"#).unwrap();
        }
        let manifest =
            Manifest::parse(crate::STANDARD_MANIFEST, images.path()).map_err(|err| error_chain(&err)).unwrap();
        for step in manifest.steps {
            action::Action::parse(&step.action, Value::Object(step.fields)).map_err(|err| error_chain(&err)).unwrap();
        }
    }

    #[test]
    fn the_platforms_services_are_closed_to_apps() {
        fn services(value: &Value) -> Vec<&str> {
            match value {
                Value::Array(values) => values.iter().flat_map(services).collect(),
                Value::Object(fields) => {
                    let own = fields.get("service").and_then(Value::as_str);
                    own.into_iter().chain(fields.values().flat_map(services)).collect()
                }
                _ => Vec::new(),
            }
        }
        let steps: Vec<Value> = serde_json::from_str(crate::STANDARD_MANIFEST).unwrap();
        let manifest = components::expand(&steps, Catalogue::own()).unwrap().into();
        let mut all = services(&manifest);
        assert!(all.contains(&"controller"));
        all.retain(|name| !Catalogue::own().reserves_service(name));
        assert!(all.is_empty(), "the catalogue does not reserve {all:?}");
    }

    #[test]
    fn steps_can_be_chosen() {
        let text = r#"[{"id":"a","action":"log"},{"id":"b","action":"log"}]"#;
        let chosen = parse(text).unwrap().only(&["b".into()]).map_err(|err| error_chain(&err)).unwrap();
        assert_eq!(chosen.steps.iter().map(|step| step.id.as_str()).collect::<Vec<_>>(), ["b"]);
        assert!(parse(text).unwrap().only(&["c".into()]).is_err());
    }
}
