//! Validates and decodes JSON request bodies.
//!
//! Every type mismatch is a `syntax_error` with the field in its detail. Missing values and invalid enum values are
//! reported with the messages of the JSON schema validator that existing clients know.

pub(crate) mod bodies;
pub(crate) mod query;
pub(crate) mod schema;

use axum::extract::{FromRequest, Request};
use flynn_core::validation;
use flynn_http::{Failure, Json};
use flynn_store::{Error, Result, invalid};
use flynn_types::error::ApiError;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use schema::Field;

/// A validated and decoded body.
pub struct Input<T>(pub T);

impl<T: RequestBody, S: Send + Sync> FromRequest<S> for Input<T> {
    type Rejection = Error;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        Ok(Self(RawBody::read(request).await?.decode()?))
    }
}

/// An undecoded body, for endpoints that distinguish absent fields from empty ones.
pub struct RawBody {
    raw: Box<RawValue>,
    pub fields: Map<String, Value>,
}

impl<S: Send + Sync> FromRequest<S> for RawBody {
    type Rejection = Error;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        Ok(Self::read(request).await?)
    }
}

impl RawBody {
    async fn read(request: Request) -> Result<Self, Failure> {
        let Json(raw) = Json::<Box<RawValue>>::read(request).await?;
        match serde_json::from_str(raw.get()) {
            Ok(Value::Object(fields)) => Ok(Self { raw, fields }),
            // Go's decoder treats `null` as an empty object.
            Ok(Value::Null) => Ok(Self { raw: RawValue::from_string("{}".into()).expect("JSON"), fields: Map::new() }),
            _ => Err(ApiError::syntax().into()),
        }
    }

    /// Validates the body and decodes it.
    pub fn decode<T: RequestBody>(&self) -> Result<T> {
        schema::check_fields(T::FIELDS, &self.fields, "")?;
        for rule in T::RULES {
            rule.check(&self.fields)?;
        }
        let decoded = match schema::without_nulls(T::FIELDS, &self.fields) {
            Some(value) => serde_path_to_error::deserialize(value),
            // Decodes the original text, because some fields are stored verbatim.
            None => serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(self.raw.get())),
        };
        decoded.map_err(|err| {
            tracing::debug!(%err, "request body is not what was expected");
            schema::mismatch(&err.path().to_string(), &err.inner().to_string()).into()
        })
    }

    /// Whether the body has a field that is not `null`.
    pub fn has(&self, field: &str) -> bool {
        self.fields.get(field).is_some_and(|value| !value.is_null())
    }

    /// Overrides a field.
    pub fn set(&mut self, field: &str, text: &str) {
        self.fields.insert(field.to_owned(), text.into());
        let raw = serde_json::value::to_raw_value(&self.fields);
        self.raw = raw.expect("it was JSON before");
    }

    /// Fails if the body has other fields than these.
    pub fn deny_unknown_fields(&self, allowed: &[&str]) -> Result<()> {
        match self.fields.keys().find(|key| !allowed.contains(&key.as_str())) {
            None => Ok(()),
            Some(key) => {
                let text = format!(r#"Additional properties aren't allowed, found "{key}" as one of its keys"#);
                Err(invalid("", text))
            }
        }
    }
}

/// An object that clients send.
pub trait RequestBody: DeserializeOwned + JsonSchema {
    /// Rules beyond the types of fields.
    const RULES: &[Rule];
    const FIELDS: &'static [Field];
}

/// A rule about one field of an object.
pub enum Rule {
    /// One of these values, or absent or empty.
    OneOf(&'static str, &'static [&'static str]),
    /// One of these values.
    OneOfRequired(&'static str, &'static [&'static str]),
    Required(&'static str),
    /// An absolute URI, when there is one.
    Uri(&'static str),
}

impl Rule {
    fn check(&self, fields: &Map<String, Value>) -> Result<()> {
        let text = |field: &str| {
            fields.get(field).map_or(Some(""), |value| if value.is_null() { Some("") } else { value.as_str() })
        };
        match *self {
            Self::OneOf(field, allowed) => match text(field) {
                Some(value) if !value.is_empty() => validation::one_of(field, value, allowed),
                _ => Ok(()),
            },
            Self::OneOfRequired(field, allowed) => {
                text(field).map_or(Ok(()), |value| validation::one_of(field, value, allowed))
            }
            Self::Required(field) if text(field) == Some("") => {
                let text = format!(r#"Required error. The data must be an object with "{field}" as one of its keys"#);
                Err(invalid("", text))
            }
            Self::Uri(field) => match text(field) {
                Some(value) if !value.is_empty() && url::Url::parse(value).is_err() => {
                    Err(invalid(field, "Value must be a valid URI, according to RFC3986."))
                }
                _ => Ok(()),
            },
            Self::Required(_) => Ok(()),
        }
    }
}
