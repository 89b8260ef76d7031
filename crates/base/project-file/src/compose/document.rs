//! Brings the documents of Compose files into one form, and merges them.

use std::collections::BTreeMap;

use crate::interpolation::Interpolation;
use crate::reader::{Reader, Result};
use crate::yaml::{Map, Node, Value};

/// A later file replaces these lists, and adds to all others.
const COMMANDS: [&str; 3] = ["command", "entrypoint", "test"];

/// Turns the short forms of keys into maps, so that files with different forms can be merged.
pub(super) fn normalize(document: &mut Node) -> Result<()> {
    let Some(Node { value: Value::Map(services), .. }) = document.get_mut("services") else { return Ok(()) };
    for service in services.values_mut() {
        for key in ["environment", "depends_on", "networks"] {
            service.get_mut(key).map(list_to_map).transpose()?;
        }
        if let Some(env_file @ Node { value: Value::Text(_), .. }) = service.get_mut("env_file") {
            env_file.value = Value::List(vec![env_file.clone()]);
        }
        if let Some(build) = service.get_mut("build") {
            if build.text().is_ok() {
                build.value = Value::Map([("context".to_owned(), build.clone())].into());
            }
            build.get_mut("args").map(list_to_map).transpose()?;
        }
    }
    Ok(())
}

fn list_to_map(node: &mut Node) -> Result<()> {
    let Value::List(items) = &node.value else { return Ok(()) };
    let mut map = Map::new();
    for item in items {
        let text =
            item.text().map_err(|_| item.at.says("expected NAME=value: put the line in quotes if it has a colon"))?;
        let (name, value) =
            text.split_once('=').map_or((text, Value::Null), |(name, value)| (name, Value::Text(value.to_owned())));
        map.insert(name.to_owned(), Node::new(value, &item.at));
    }
    node.value = Value::Map(map);
    Ok(())
}

pub(super) fn interpolate(reader: &mut Reader<'_>, node: &mut Node) {
    match &mut node.value {
        Value::Text(text) if text.contains('$') => {
            let expanded =
                Interpolation { reader, local: &BTreeMap::new(), is_strict: false, at: &node.at }.expand(text);
            reader.refuse_if_failed(expanded.map(|expanded| *text = expanded));
        }
        Value::Null | Value::Text(_) => {}
        Value::List(items) => items.iter_mut().for_each(|item| interpolate(reader, item)),
        Value::Map(map) => {
            // Coolify writes the `content` of a mount as it is. It is often a script with variables of its own.
            let is_mount = map.contains_key("target");
            for (_, child) in map.iter_mut().filter(|(key, _)| !is_mount || *key != "content") {
                interpolate(reader, child);
            }
        }
    }
}

pub(super) fn merge(base: &mut Node, later: Node) {
    match (&mut base.value, later.value) {
        (Value::Map(own), Value::Map(others)) if !later.replaces => {
            for (key, mut node) in others {
                if node.replaces && node.is_null() {
                    own.remove(&key);
                    continue;
                }
                node.replaces |= COMMANDS.contains(&key.as_str()) && matches!(node.value, Value::List(_));
                match own.get_mut(&key) {
                    Some(earlier) => merge(earlier, node),
                    None => _ = own.insert(key, node),
                }
            }
        }
        (Value::List(own), Value::List(others)) if !later.replaces => own.extend(others),
        (Value::Map(_) | Value::List(_), Value::Null) => {}
        (_, value) => *base = Node::new(value, &later.at),
    }
}
