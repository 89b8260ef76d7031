//! Fills in the steps of a manifest that name a component of the catalogue. The results are ordinary steps.

use flynn_catalogue::{Catalogue, Component, DATABASE_PROVIDER, Route, Source, Variable};
use flynn_types::controller::Release;
use serde_json::{Map, Value, json};

use crate::error::{Result, failure};

/// Stands for one `deploy-app` step for each component that no other step names.
const DEPLOY_THE_REST: &str = "deploy-components";
const DOMAIN: &str = r#"{{ getenv "CLUSTER_DOMAIN" }}"#;
const CERTIFICATE_STEP: &str = "controller-cert";

pub(crate) fn expand(steps: &[Value], catalogue: &Catalogue) -> Result<Vec<Value>> {
    let mut expanded = Vec::new();
    for step in steps {
        if step["action"] == DEPLOY_THE_REST {
            for component in catalogue.active() {
                let name = &component.name;
                if steps.iter().all(|step| step["component"] != *name && step["app"]["name"] != *name) {
                    add_steps(&mut expanded, &json!({"id": name, "action": "deploy-app"}), component)?;
                }
            }
        } else if let Some(name) = step["component"].as_str() {
            let component = catalogue.component(name);
            let component = component.ok_or_else(|| failure(format!("bootstrap: unknown component {name:?}")))?;
            if !component.retired {
                add_steps(&mut expanded, step, component)?;
            }
        } else {
            expanded.push(step.clone());
        }
    }
    Ok(expanded)
}

/// Adds the step, after the steps that make its secrets and before the step that adds its route.
fn add_steps(steps: &mut Vec<Value>, step: &Value, component: &Component) -> Result<()> {
    let route = component.declaration.route.as_ref();
    let defaults = match (step["action"].as_str().unwrap_or_default(), route) {
        ("run-app" | "deploy-app", _) => app_fields(component, environment(steps, step, component)),
        ("add-app", _) => json!({"app": component.app()}),
        ("scale-app", _) => json!({"processes": component.declaration.replicas()}),
        ("add-route", Some(route)) => route_fields(route),
        (action, _) => {
            return Err(failure(format!("bootstrap: {} has nothing for the action {action:?}", component.name)));
        }
    };

    let mut filled = merged(defaults, step);
    // The first jobs of a component may be only some of its process types.
    if let Some(processes) = step.get("processes") {
        filled["processes"] = processes.clone();
    }
    steps.push(filled);

    if let Some(route) = route.filter(|_| step["action"] == "deploy-app") {
        let id = format!("{}-route", component.name);
        steps.push(merged(route_fields(route), &json!({"id": id, "action": "add-route", "app_step": step["id"]})));
    }
    Ok(())
}

fn app_fields(component: &Component, env: Map<String, Value>) -> Value {
    let declaration = &component.declaration;
    let processes = declaration.processes.iter().map(|(kind, process)| (kind.clone(), process.spec.clone()));
    let mut release = Release { processes: processes.collect(), ..Release::default() };
    declaration.record_in(&mut release);

    let provider = json!({"name": DATABASE_PROVIDER, "url": "http://postgres-api.discoverd/databases"});
    json!({
        "app": component.app(),
        "artifacts": [image_placeholder(&component.image)],
        "resources": Vec::from_iter(component.database.then_some(provider)),
        "release": merged(json!(release), &json!({"env": env})),
        "processes": declaration.replicas(),
    })
}

fn route_fields(route: &Route) -> Value {
    json!({
        "type": "http",
        "domain": format!("{}.{DOMAIN}", route.subdomain),
        "service": route.service,
        "cert_step": if route.takes_cluster_key { CERTIFICATE_STEP } else { "" },
    })
}

/// Returns templates for the variables that the step does not set itself, and adds the steps that these templates read.
fn environment(steps: &mut Vec<Value>, step: &Value, component: &Component) -> Map<String, Value> {
    let mut env = Map::new();
    for (name, variable) in &component.declaration.env {
        if step["release"]["env"].get(name).is_some() {
            continue;
        }

        let template = match variable {
            Variable::Text(text) => text.clone(),
            Variable::Image { image } => {
                let id = format!("{image}-image");
                if steps.iter().all(|step| step["id"] != id) {
                    steps.push(json!({"id": id, "action": "create-artifact", "artifact": image_placeholder(image)}));
                }
                output(&id, "ID")
            }
            Variable::Setting { from } => setting(steps, *from, &format!("{}-{name}", component.name)),
        };
        env.insert(name.clone(), template.into());
    }
    env
}

fn setting(steps: &mut Vec<Value>, source: Source, new_id: &str) -> String {
    match source {
        Source::ControllerKey => output("controller-key", "Data"),
        Source::BlobstoreKey => output("blobstore-key", "Data"),
        Source::Domain => DOMAIN.to_owned(),
        Source::Certificate => output(CERTIFICATE_STEP, "Cert"),
        Source::CertificateKey => output(CERTIFICATE_STEP, "Key"),
        Source::RandomToken => {
            steps.push(json!({"id": new_id, "action": "gen-random"}));
            output(new_id, "Data")
        }
        Source::RandomKey => {
            steps.push(json!({"id": new_id, "action": "gen-random", "length": 32, "encoding": "base64"}));
            output(new_id, "Data")
        }
    }
}

fn output(step: &str, field: &str) -> String {
    format!("{{{{ (index .StepData {step:?}).{field} }}}}")
}

fn image_placeholder(image: &str) -> String {
    format!("$image_artifact[{image}]")
}

/// Merges objects recursively. Any other value of `overrides` replaces the default.
fn merged(defaults: Value, overrides: &Value) -> Value {
    let (Value::Object(mut fields), Value::Object(overrides)) = (defaults, overrides) else { return overrides.clone() };
    for (name, value) in overrides {
        let default = fields.remove(name).unwrap_or_default();
        fields.insert(name.clone(), merged(default, value));
    }
    Value::Object(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_gets_a_component_that_the_manifest_does_not_name() {
        let extra = "[[components]]
            name = 'extra'
            image = 'flynn-system'
            env.TOKEN = { from = 'random-token' }
            route = { subdomain = 'more', service = 'extra' }
            processes.web = { service = 'extra', replicas = 2 }";
        let catalogue = format!("{}{extra}", flynn_catalogue::STANDARD).parse().unwrap();
        let manifest: Vec<Value> = serde_json::from_str(crate::STANDARD_MANIFEST).unwrap();

        let mut steps = expand(&manifest, &catalogue).unwrap();
        steps.retain(|step| step["id"].as_str().unwrap().starts_with("extra"));

        let [token, app, route] = &steps[..] else { panic!("{steps:#?}") };
        assert_eq!(token["action"], "gen-random");
        assert_eq!(app["release"]["env"]["TOKEN"], r#"{{ (index .StepData "extra-TOKEN").Data }}"#);
        assert_eq!(app["processes"], json!({"web": 2}));
        assert_eq!(route["domain"], format!("more.{DOMAIN}"));
    }
}
