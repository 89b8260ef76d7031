//! Carries the differences between two declarations over to a release, around the operator's own changes. Pure.

use std::collections::BTreeMap;

use flynn_catalogue::{Component, Declaration, Variable};
use flynn_types::controller::{ProcessType, Release};
use flynn_types::engine::IMAGE_OVERRIDE;
use serde_json::Value;

use crate::Inputs;

/// Returns the release with the component's new declaration and images. `old` is the declaration that `current` came from.
pub(crate) fn upgraded(current: &Release, old: &Declaration, component: &Component, inputs: &Inputs) -> Release {
    let new = &component.declaration;
    let mut release = current.clone();
    // A release of Flynn may leave an image out. The component then keeps the image that it has.
    if let Some(id) = inputs.images.get(current.env.get(IMAGE_OVERRIDE).unwrap_or(&component.image)) {
        release.artifact_ids = vec![id.clone()];
    }

    for name in changed_variables(old, new) {
        let declared = new.env.get(name);
        let is_image = matches!(declared, Some(Variable::Image { .. }));
        if !is_image && is_overridden(current.env.get(name), old.env.get(name)) {
            continue;
        }
        let value = declared.and_then(|variable| inputs.value(&component.name, name, variable));
        if value.is_some() || declared.is_none() {
            set(&mut release.env, name, value);
        }
    }

    for kind in changed_processes(old, new) {
        let spec = match (spec(old, kind), spec(new, kind), current.processes.get(kind)) {
            (Some(old), Some(new), Some(current)) => Some(merged_process(old, new, current)),
            (_, new, _) => new.cloned(),
        };
        set(&mut release.processes, kind, spec);
    }

    if !is_same(old, new) {
        new.record_in(&mut release);
    }
    release
}

/// Returns the release with everything that [`upgraded`] may have changed taken from `earlier`. Other variables and process
/// types stay, because an operator may have changed them during the update.
pub(crate) fn downgraded(name: &str, current: &Release, earlier: &Release) -> Release {
    let new = Declaration::recorded(name, current);
    let old = Declaration::recorded(name, earlier);
    let mut release = Release { artifact_ids: earlier.artifact_ids.clone(), ..current.clone() };

    for name in changed_variables(&old, &new) {
        set(&mut release.env, name, earlier.env.get(name).cloned());
    }
    for kind in changed_processes(&old, &new) {
        set(&mut release.processes, kind, earlier.processes.get(kind).cloned());
    }

    if !is_same(&old, &new) {
        old.record_in(&mut release);
    }
    release
}

/// Compares the parts of declarations that releases record.
fn is_same(old: &Declaration, new: &Declaration) -> bool {
    to_json(old) == to_json(new)
}

fn changed_variables<'a>(old: &'a Declaration, new: &'a Declaration) -> impl Iterator<Item = &'a String> {
    old.env.keys().chain(new.env.keys()).filter(|name| {
        let declared = new.env.get(*name);
        old.env.get(*name) != declared || matches!(declared, Some(Variable::Image { .. }))
    })
}

fn changed_processes<'a>(old: &'a Declaration, new: &'a Declaration) -> impl Iterator<Item = &'a String> {
    old.processes.keys().chain(new.processes.keys()).filter(|kind| spec(old, kind) != spec(new, kind))
}

fn spec<'a>(declaration: &'a Declaration, kind: &str) -> Option<&'a ProcessType> {
    declaration.processes.get(kind).map(|process| &process.spec)
}

/// Whether an operator has set, changed or removed a variable.
fn is_overridden(value: Option<&String>, declared: Option<&Variable>) -> bool {
    match declared {
        None => value.is_some(),
        Some(Variable::Text(text)) => value != Some(text),
        Some(Variable::Setting { .. } | Variable::Image { .. }) => false,
    }
}

/// Merges field by field, so that a new command and an operator's memory limit both hold.
fn merged_process(old: &ProcessType, new: &ProcessType, current: &ProcessType) -> ProcessType {
    // The controller stores process types with their default limits filled in.
    let [old, new, current] = [old, new, current].map(|process| {
        let mut process = process.clone();
        process.normalize();
        to_json(&process)
    });
    serde_json::from_value(merged_value(&old, &new, &current)).expect("each field comes from a valid process type")
}

/// A three-way merge in which `current` wins every conflict. `null` stands for a missing field.
fn merged_value(old: &Value, new: &Value, current: &Value) -> Value {
    if current == old {
        return new.clone();
    }
    let Value::Object(fields) = current else { return current.clone() };

    let added = new.as_object().into_iter().flat_map(serde_json::Map::keys);
    let merged = fields.keys().chain(added).map(|key| (key.clone(), merged_value(&old[key], &new[key], &current[key])));
    Value::Object(merged.filter(|(_, value)| !value.is_null()).collect())
}

fn to_json(value: &impl serde::Serialize) -> Value {
    serde_json::to_value(value).expect("all keys are strings")
}

fn set<T>(map: &mut BTreeMap<String, T>, key: &str, value: Option<T>) {
    match value {
        Some(value) => map.insert(key.to_owned(), value),
        None => map.remove(key),
    };
}
