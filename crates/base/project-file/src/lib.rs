//! Reads `flynn.toml`, Compose files, and the templates of Coolify and Dokploy into one [`Description`] of a project.
//!
//! ```text
//! Compose ─► yaml ─► interpolation ─► merge ─► key by key ─┐
//!            ▲ templates add variables, files and domains  ├─► check ─► Description
//! flynn.toml ─► serde ─► interpolation ────────────────────┘
//! ```
//!
//! `flynn.toml` is the description's own form, so everything that a Compose file can say can also be exported. [`read`] goes on
//! after a refusal, so that a person sees all problems at once. It also goes on without a file that the request lacks, and
//! lists that file among its needs.
//!
//! **Invariant:** no I/O, no clock, no environment, no randomness but the caller's seed.
//! **Invariant:** each key of a Compose file is applied, or gets a note or a refusal with its line.

#![forbid(unsafe_code)]

pub mod catalogue;
mod check;
mod compose;
mod description;
mod dotenv;
mod interpolation;
mod native;
mod reader;
mod templates;
pub mod units;
mod yaml;
mod yaml_spaces;

pub use check::MIN_SECRET_LEN;
pub use compose::health_args;
pub use description::{
    AppSpec, Build, Command, DATABASE_MARK, Database, Description, Domain, Engine, FileSpec, Health, Process,
    ScheduleSpec, Secret, Volume, app_name, referenced_databases, slug,
};
pub use reader::{Input, Reading};

use std::collections::BTreeSet;

use reader::Reader;
use schemars::Schema;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use serde_json::Value;

/// Returns the project that the files describe.
pub fn read(input: &Input<'_>) -> Reading {
    read_with(Reader::new(input))
}

/// Like [`read`], for the preview of a project that has the variables with the names in `withheld`.
///
/// All apps are named after the preview. A secret without a value gets a random one, so that a database container still starts.
pub fn read_for_preview(input: &Input<'_>, withheld: &BTreeSet<String>) -> Reading {
    read_with(Reader::for_preview(input, withheld))
}

fn read_with(mut reader: Reader<'_>) -> Reading {
    let result = reader.choose_files().and_then(|files| {
        reader.out.files.extend(files.iter().cloned());
        match &files[..] {
            [file] if file.ends_with(".toml") => native::read(&mut reader, file),
            _ => compose::read(&mut reader, &files),
        }
    });
    reader.refuse_if_failed(result);

    if reader.out.refusals.is_empty() {
        check::all(&mut reader);
    }
    reader.finish()
}

/// Returns the JSON Schema of `flynn.toml`.
pub fn schema() -> Value {
    let mut settings = SchemaSettings::draft07();
    settings.transforms.insert(0, Box::new(RecursiveTransform(forbid_null)));
    settings.into_generator().into_root_schema_for::<Description>().to_value()
}

/// TOML has no null, so an optional key can only be left out.
fn forbid_null(schema: &mut Schema) {
    let Some(keywords) = schema.as_object_mut() else { return };

    if let Some(Value::Array(types)) = keywords.get("type")
        && let [own_type, null] = types.as_slice()
        && null == "null"
    {
        keywords.insert("type".to_owned(), own_type.clone());
    }

    if let Some(Value::Array(choices)) = keywords.get("anyOf")
        && let [Value::Object(own_keywords), null] = choices.as_slice()
        && null["type"] == "null"
    {
        keywords.extend(own_keywords.clone());
        keywords.remove("anyOf");
    }
}
