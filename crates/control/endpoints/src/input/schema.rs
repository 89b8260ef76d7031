//! Checks the types and limits of JSON values before they are decoded.
//!
//! Like Go's decoder, it ignores unknown fields and treats `null` as absent.

use flynn_types::error::ApiError;
use flynn_types::time::GoTime;
use serde_json::{Map, Value, json};

/// Default limit for strings, in bytes.
const MAX_TEXT_LEN: usize = 1 << 20;
/// Maximum nesting of JSON that is stored verbatim.
const MAX_DEPTH: usize = 32;

/// The type and limits of a JSON value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// Text of at most this many bytes.
    Text(usize),
    /// A time as in RFC 3339.
    Time,
    Bool,
    /// A whole number within these bounds.
    Number(i64, i64),
    List(&'static Kind),
    /// An object whose keys are names.
    Map(&'static Kind),
    Object(&'static [Field]),
    /// Any JSON that the database can store.
    Any,
}

/// A field of an object.
pub type Field = (&'static str, Kind);

impl Kind {
    pub const LONG: Self = Self::Text(MAX_TEXT_LEN);
    /// A string that is short enough for a database index.
    pub const NAME: Self = Self::Text(2000);
    pub const TEXTS: Self = Self::List(&Self::LONG);
    pub const TEXT_MAP: Self = Self::Map(&Self::LONG);

    /// Fails at the first invalid value. `path` locates `value` in the body.
    fn check(self, value: &Value, path: &str) -> Result<(), ApiError> {
        match (self, value) {
            (Self::Text(max_len), Value::String(text)) => check_text(text, max_len, path),
            (Self::Time, Value::String(_)) if serde_json::from_value::<GoTime>(value.clone()).is_ok() => Ok(()),
            (Self::Bool, Value::Bool(_)) => Ok(()),
            (Self::Number(min, max), Value::Number(number)) => {
                if number.is_f64() && number.as_f64().is_some_and(|number| number.abs() < 1e15) {
                    return Err(mismatch(path, "a whole number"));
                }
                let is_within = number.as_i64().is_some_and(|number| (min..=max).contains(&number));
                if is_within { Ok(()) } else { Err(invalid(path, &format!("must be a number from {min} to {max}"))) }
            }
            (Self::List(item), Value::Array(items)) => items
                .iter()
                .enumerate()
                .try_for_each(|(index, value)| item.check(value, &join_path(path, &index.to_string()))),
            (Self::Map(item), Value::Object(fields)) => fields.iter().try_for_each(|(key, value)| {
                check_text(key, MAX_TEXT_LEN, path)?;
                item.check(value, &join_path(path, key))
            }),
            (Self::Object(declared), Value::Object(fields)) => check_fields(declared, fields, path),
            (Self::Any, value) => check_any(value, path, MAX_DEPTH),
            (kind, _) => Err(mismatch(path, kind.name())),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Text(_) => "a text",
            Self::Time => "a time as in RFC 3339",
            Self::Bool => "true or false",
            Self::Number(..) => "a whole number",
            Self::List(_) => "a list",
            Self::Map(_) | Self::Object(_) => "an object",
            Self::Any => "a value",
        }
    }
}

/// Checks the known fields of an object.
pub(crate) fn check_fields(declared: &[Field], fields: &Map<String, Value>, path: &str) -> Result<(), ApiError> {
    for (name, kind) in declared {
        if let Some(value) = fields.get(*name).filter(|value| !value.is_null()) {
            kind.check(value, &join_path(path, name))?;
        }
    }
    Ok(())
}

/// Returns the object without its known fields that are `null`, or `None` if it has no such field.
pub(crate) fn without_nulls(declared: &'static [Field], fields: &Map<String, Value>) -> Option<Value> {
    let mut value = Value::Object(fields.clone());
    strip(Kind::Object(declared), &mut value).then_some(value)
}

/// Returns whether anything was removed.
fn strip(kind: Kind, value: &mut Value) -> bool {
    match (kind, value) {
        (Kind::Object(declared), Value::Object(fields)) => {
            let before = fields.len();
            fields.retain(|name, value| !value.is_null() || declared.iter().all(|(declared, _)| declared != name));
            let removed = fields.len() < before;
            let nested = declared.iter().filter_map(|(name, kind)| Some(strip(*kind, fields.get_mut(*name)?)));
            nested.fold(removed, |any, one| any | one)
        }
        (Kind::Map(item), Value::Object(fields)) => {
            fields.values_mut().fold(false, |any, value| any | strip(*item, value))
        }
        (Kind::List(item), Value::Array(items)) => items.iter_mut().fold(false, |any, value| any | strip(*item, value)),
        _ => false,
    }
}

fn check_any(value: &Value, path: &str, depth: usize) -> Result<(), ApiError> {
    if depth == 0 {
        return Err(invalid(path, &format!("must not be nested deeper than {MAX_DEPTH} levels")));
    }
    match value {
        Value::String(text) => check_text(text, MAX_TEXT_LEN, path),
        Value::Array(items) => items.iter().try_for_each(|value| check_any(value, path, depth - 1)),
        Value::Object(fields) => fields.iter().try_for_each(|(key, value)| {
            check_text(key, MAX_TEXT_LEN, path)?;
            check_any(value, path, depth - 1)
        }),
        _ => Ok(()),
    }
}

fn check_text(text: &str, max_len: usize, path: &str) -> Result<(), ApiError> {
    if text.len() > max_len {
        return Err(invalid(path, &format!("must have at most {max_len} bytes")));
    }
    // PostgreSQL has no way to store it.
    if text.contains('\0') { Err(invalid(path, "must not contain the character U+0000")) } else { Ok(()) }
}

fn join_path(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

fn invalid(path: &str, text: &str) -> ApiError {
    ApiError::validation(path, text)
}

/// Returns the `syntax_error` that clients know, with the field and the expected type in its detail.
pub(crate) fn mismatch(path: &str, expected: &str) -> ApiError {
    let detail = json!({ "field": path, "expected": expected });
    ApiError::syntax().with_detail(detail)
}
