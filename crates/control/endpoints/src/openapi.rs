//! Generates the OpenAPI 3.1 document that is served at `/openapi.json` and checked in as `docs/openapi.json`.
//!
//! Schemas come from the wire types, including their doc comments. Request validation adds its limits to them.

use std::collections::BTreeMap;

use axum::http::Method;
use flynn_core::auth::Permission;
use flynn_types::error::ApiError;
use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::input::schema::{Field, Kind};

const SCHEMAS: &str = "#/components/schemas/";
/// A request may omit fields that every response has, so each object in a request has a schema of its own.
const REQUEST_SUFFIX: &str = "Request";

/// Returns the schema of one type, and adds the named types that it uses to the generator.
pub type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// Describes one method of one path.
pub struct Operation {
    pub method: Method,
    pub path: &'static str,
    pub permission: Permission,
    pub summary: &'static str,
    pub query: Vec<QuerySchema>,
    pub request: Option<RequestSchema>,
    pub response: Option<SchemaFn>,
}

pub enum QuerySchema {
    One { name: &'static str, description: &'static str, schema: SchemaFn },
    Fields(SchemaFn),
}

pub struct RequestSchema {
    pub schema: SchemaFn,
    pub limits: &'static [Field],
}

pub fn document(operations: &[Operation]) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.definitions_path = SCHEMAS.into());
    let mut generator = settings.into_generator();
    let mut paths = BTreeMap::<&str, Map<String, Value>>::new();
    for operation in operations {
        let method = operation.method.as_str().to_ascii_lowercase();
        paths.entry(operation.path).or_default().insert(method, operation.describe(&mut generator));
    }
    let error = json_content(&generator.subschema_for::<ApiError>());
    let mut schemas = json!(generator.definitions());
    for request in operations.iter().filter_map(|operation| operation.request.as_ref()) {
        add_limits(&mut json!((request.schema)(&mut generator)), Kind::Object(request.limits), &mut schemas);
    }
    for name in generator.definitions().keys() {
        mark_required(&mut schemas[name]);
    }

    json!({
        "openapi": "3.1.0",
        "info": { "title": "Flynn controller", "version": env!("CARGO_PKG_VERSION") },
        "security": [{ "key": [] }, { "token": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "key": { "type": "http", "scheme": "basic", "description": "Any user, the key as password" },
                "token": { "type": "http", "scheme": "bearer" },
            },
            "responses": { "Error": { "description": "The request failed", "content": error } },
        },
    })
}

impl Operation {
    /// Returns the summary without its remarks on parameters.
    pub fn title(&self) -> &'static str {
        self.summary.split(['(', ';']).next().unwrap_or_default().trim_end()
    }

    /// Returns a name such as `getAppsByAppJobs`, which lasts as long as the path does.
    fn id(&self) -> String {
        let mut id = self.method.as_str().to_ascii_lowercase();
        for word in self.path.replace('{', "by-").split(|c: char| !c.is_ascii_alphanumeric()) {
            if let Some((first, rest)) = word.split_at_checked(1) {
                id += &(first.to_ascii_uppercase() + rest);
            }
        }
        id
    }

    fn describe(&self, generator: &mut SchemaGenerator) -> Value {
        let mut parameters: Vec<_> = self
            .path
            .split('/')
            .filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'))
            .map(|name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }))
            .collect();
        parameters.extend(self.query.iter().flat_map(|query| query.describe(generator)));

        let mut operation = json!({
            "operationId": self.id(),
            "summary": self.summary,
            "parameters": parameters,
            "responses": {
                "200": { "description": "Success" },
                "401": { "description": "The key or token is missing or invalid; no body" },
                "404": { "description": "An object in the path does not exist; no body" },
                "default": { "$ref": "#/components/responses/Error" },
            },
        });
        if let Some(request) = &self.request {
            let schema = (request.schema)(generator).to_value();
            let reference = schema["$ref"].as_str().unwrap_or_default().to_owned();
            operation["requestBody"] = json!({ "content": json_content(&Schema::new_ref(reference + REQUEST_SUFFIX)) });
        }
        if let Some(schema) = self.response {
            operation["responses"]["200"]["content"] = json_content(&schema(generator));
        }
        operation
    }
}

impl QuerySchema {
    fn describe(&self, generator: &mut SchemaGenerator) -> Vec<Value> {
        match self {
            Self::One { name, description, schema } => {
                vec![json!({ "name": name, "in": "query", "description": description, "schema": schema(generator) })]
            }
            Self::Fields(schema) => {
                let object = schema(generator).to_value();
                let fields = object["properties"].as_object().into_iter().flatten();
                fields.map(|(name, schema)| json!({ "name": name, "in": "query", "schema": schema })).collect()
            }
        }
    }
}

/// The generator gives a default to exactly those fields that serde never omits.
fn mark_required(schema: &mut Value) {
    let mut required = schema["required"].as_array().cloned().unwrap_or_default();
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        if field.get("default").is_some() {
            required.push(json!(name));
        }
    }
    if !required.is_empty() {
        schema["required"] = required.into();
    }
}

fn json_content(schema: &Schema) -> Value {
    json!({ "application/json": { "schema": schema } })
}

/// Adds the limits of `kind` to `schema`, and lets it refer to copies of the named `schemas` that have their limits too.
fn add_limits(schema: &mut Value, kind: Kind, schemas: &mut Value) {
    // serde's defaults would mislead: an omitted field may be refused, or keep its stored value.
    if let Some(keywords) = schema.as_object_mut() {
        keywords.remove("default");
    }
    // An optional value is "any of" its type and null.
    if let Some(inner) = schema.pointer_mut("/anyOf/0") {
        return add_limits(inner, kind, schemas);
    }
    if let Some(name) = schema["$ref"].as_str().and_then(|reference| reference.strip_prefix(SCHEMAS)) {
        // The other named types are enums, which need no limit.
        if matches!(kind, Kind::Object(_)) {
            let mut target = schemas[name].clone();
            add_limits(&mut target, kind, schemas);
            let name = format!("{name}{REQUEST_SUFFIX}");
            schema["$ref"] = format!("{SCHEMAS}{name}").into();
            schemas[name] = target;
        }
        return;
    }
    match kind {
        Kind::Text(max_len) => schema["maxLength"] = json!(max_len),
        Kind::Number(min, max) => {
            schema["minimum"] = json!(min);
            schema["maximum"] = json!(max);
        }
        Kind::List(item) => add_limits(&mut schema["items"], *item, schemas),
        Kind::Map(item) => add_limits(&mut schema["additionalProperties"], *item, schemas),
        Kind::Object(fields) => {
            for (name, kind) in fields {
                add_limits(&mut schema["properties"][name], *kind, schemas);
            }
        }
        Kind::Time | Kind::Bool | Kind::Any => {}
    }
}
