//! The API's description, which all crates of the controller contribute to.

use std::collections::BTreeSet;

use flynn_controller::endpoints;
use flynn_endpoints::Kind;
use flynn_endpoints::openapi::{Operation, document};
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

#[test]
fn the_checked_in_document_is_up_to_date() {
    let path = &flynn_test_support::checkout::path("docs/openapi.json");
    let generated = format!("{:#}\n", document(&endpoints().operations));
    if std::env::var_os("FLYNN_UPDATE_OPENAPI").is_some() {
        std::fs::write(path, &generated).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == generated,
        "docs/openapi.json is out of date: run FLYNN_UPDATE_OPENAPI=1 script/check flynn-controller openapi"
    );
}

#[test]
fn validation_covers_exactly_the_fields_of_the_wire_types() {
    let mut settings = SchemaSettings::draft2020_12();
    settings.inline_subschemas = true;
    let mut generator = settings.into_generator();
    for Operation { method, path, request, .. } in endpoints().operations {
        let Some(request) = request else { continue };
        let wire = wire_fields(&json!((request.schema)(&mut generator)), "");
        let validated = validated_fields(Kind::Object(request.limits), "");
        let missing = &wire - &validated;
        let extra = &validated - &wire;
        assert!(
            wire == validated,
            "{method} {path}: in input/bodies.rs of flynn-endpoints, add {missing:?} and remove {extra:?}"
        );
    }
}

/// Returns `path: type` for a schema and everything nested in it.
fn wire_fields(schema: &Value, path: &str) -> BTreeSet<String> {
    // An optional value has null as a second type, or is "any of" its type and null.
    let schema = schema.pointer("/anyOf/0").unwrap_or(schema);
    let own_type = schema["type"].as_str().or(schema["type"][0].as_str());
    // An enum with documented variants is "one of" several strings.
    let json_type = own_type.or(schema["oneOf"][0]["type"].as_str()).unwrap_or("any");
    let json_type = if schema["format"] == "date-time" { "time" } else { json_type };
    let mut fields = BTreeSet::from([format!("{path}: {json_type}")]);
    if let Some(item) = schema.get("items").or(schema.get("additionalProperties")).filter(|item| **item != false) {
        fields.extend(wire_fields(item, &format!("{path}.*")));
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        fields.extend(wire_fields(field, &format!("{path}.{name}")));
    }
    fields
}

/// Like [`wire_fields`], for the fields that validation checks.
fn validated_fields(kind: Kind, path: &str) -> BTreeSet<String> {
    let (json_type, nested) = match kind {
        Kind::Text(_) => ("string", vec![]),
        Kind::Time => ("time", vec![]),
        Kind::Bool => ("boolean", vec![]),
        Kind::Number(..) => ("integer", vec![]),
        Kind::Any => ("any", vec![]),
        Kind::List(item) => ("array", vec![("*", *item)]),
        Kind::Map(item) => ("object", vec![("*", *item)]),
        Kind::Object(fields) => ("object", fields.to_vec()),
    };
    let nested = nested.into_iter().flat_map(|(name, kind)| validated_fields(kind, &format!("{path}.{name}")));
    nested.chain([format!("{path}: {json_type}")]).collect()
}
