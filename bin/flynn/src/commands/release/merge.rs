//! Merges the changes from a JSON file into a release. Pure.

use flynn_types::controller::Release;
use serde_json::{Map, Value};

use crate::failure::Failure;

/// Fields of a process type that are merged key by key. All others are replaced.
const MERGED_BY_KEY: [&str; 2] = ["env", "resources"];

/// Returns the release with the changes applied, where `null` removes a process type. With `clean`, only its image is retained.
pub(super) fn merged(mut base: Release, changes: &Value, clean: bool) -> Result<Release, Failure> {
    let invalid = |reason: String| Failure::new(format!("the file is not a valid release: {reason}"));
    let Value::Object(changes) = changes else { return Err(invalid("it must be an object".into())) };
    let mut changes = changes.clone();
    if let Some(Value::Object(processes)) = changes.get_mut("processes") {
        base.processes.retain(|kind, _| processes.get(kind) != Some(&Value::Null));
        processes.retain(|_, process| !process.is_null());
    }

    // Parse the file alone first, so that its errors are not attributed to the release.
    let alone: Release =
        serde_json::from_value(Value::Object(changes.clone())).map_err(|err| invalid(err.to_string()))?;
    if clean {
        return Ok(Release { app_id: base.app_id, artifact_ids: base.artifact_ids, ..alone });
    }

    for (kind, process) in &mut base.processes {
        if !changes.get("processes").unwrap_or(&Value::Null)[kind]["args"].is_null() {
            process.set_args(alone.processes[kind].args.clone());
        }
    }

    let Ok(Value::Object(mut release)) = serde_json::to_value(&base) else { return Ok(base) };
    for part in ["env", "meta"] {
        merge_keys(&mut release, part, changes.get(part));
    }
    for (kind, process) in changes.get("processes").and_then(Value::as_object).into_iter().flatten() {
        let processes = object(&mut release, "processes");
        let existing = object(processes, kind);
        for (part, value) in process.as_object().into_iter().flatten() {
            if MERGED_BY_KEY.contains(&part.as_str()) {
                merge_keys(existing, part, Some(value));
            } else if !value.is_null() {
                existing.insert(part.clone(), value.clone());
            }
        }
    }
    serde_json::from_value(Value::Object(release)).map_err(|err| invalid(err.to_string()))
}

fn merge_keys(into: &mut Map<String, Value>, part: &str, changes: Option<&Value>) {
    if let Some(Value::Object(changes)) = changes {
        object(into, part).extend(changes.clone());
    }
}

/// Returns the object with this name, creating it if necessary.
fn object<'a>(parent: &'a mut Map<String, Value>, name: &str) -> &'a mut Map<String, Value> {
    let value = parent.entry(name).or_insert_with(|| Value::Object(Map::new()));
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut().expect("it was made one")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn base() -> Release {
        let release = json!({
            "app_id": "a", "artifacts": ["i"], "env": {"A": "1", "B": "1"}, "meta": {"git": "true"},
            "processes": {"web": {"args": ["serve"], "env": {"P": "1"}, "omni": true}, "worker": {"args": ["work"]}}
        });
        serde_json::from_value(release).unwrap()
    }

    #[test]
    fn only_fields_in_the_file_change() {
        let changes = json!({
            "env": {"B": "2"},
            "processes": {"web": {"env": {"Q": "2"}, "omni": false}, "new": {"args": ["x"]}}
        });
        let merged = merged(base(), &changes, false).unwrap();
        let expected = json!({
            "app_id": "a", "artifacts": ["i"], "env": {"A": "1", "B": "2"}, "meta": {"git": "true"},
            "processes": {
                "new": {"args": ["x"]}, "web": {"args": ["serve"], "env": {"P": "1", "Q": "2"}}, "worker": {"args": ["work"]}
            }
        });
        assert_eq!(serde_json::to_value(merged).unwrap(), expected);
    }

    #[test]
    fn a_developer_replaces_a_command_that_has_the_older_form() {
        let older = json!({"processes": {"web": {"args": ["/app", "old"], "entrypoint": ["/app"], "cmd": ["old"]}}});
        let changes = json!({"processes": {"web": {"args": ["new"]}}});

        let mut merged = merged(serde_json::from_value(older).unwrap(), &changes, false).unwrap();
        let web = merged.processes.get_mut("web").unwrap();
        web.normalize();

        assert_eq!(web.args, ["new"]);
    }

    #[test]
    fn a_developer_removes_a_process_type() {
        let merged = merged(base(), &json!({"processes": {"worker": null, "unknown": null}}), false).unwrap();
        assert_eq!(merged.processes.keys().collect::<Vec<_>>(), ["web"]);
    }

    #[test]
    fn a_clean_update_keeps_only_the_image() {
        let merged = merged(base(), &json!({"env": {"C": "3"}}), true).unwrap();
        let expected = json!({"app_id": "a", "artifacts": ["i"], "env": {"C": "3"}});
        assert_eq!(serde_json::to_value(merged).unwrap(), expected);
    }

    #[test]
    fn an_invalid_release_file_is_rejected() {
        for changes in [json!([]), json!({"env": 3}), json!({"processes": {"web": {"args": "x"}}})] {
            let Err(Failure::Message { text, .. }) = merged(base(), &changes, false) else { panic!("{changes}") };
            assert!(text.starts_with("the file is not a valid release: "), "{text}");
        }
    }
}
