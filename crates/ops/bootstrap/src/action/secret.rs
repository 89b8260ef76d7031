//! Random secrets.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, Engine as _};
use flynn_types::secret::Secret;
use rand::Rng as _;
use serde::Deserialize;
use uuid::Uuid;

use super::outcome::Outcome;
use crate::context::Context;
use crate::error::Result;
use crate::records::GeneratedSecret;

/// In bytes.
const DEFAULT_LENGTH: usize = 16;
/// More than this would be a mistake.
const MAX_LENGTH: usize = 4096;

/// Generates a secret, unless `data` provides one.
#[derive(Deserialize)]
#[serde(default)]
pub(crate) struct GenRandom {
    length: usize,
    encoding: Encoding,
    data: Secret,
}

impl Default for GenRandom {
    fn default() -> Self {
        Self { length: DEFAULT_LENGTH, encoding: Encoding::Hex, data: Secret::default() }
    }
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    #[default]
    #[serde(alias = "")]
    Hex,
    Base64,
    Base64Safe,
    Uuid,
}

impl GenRandom {
    pub(super) async fn run(self, context: &mut Context<'_>) -> Result<Outcome> {
        let secret: GeneratedSecret = context.plan_once(|| GeneratedSecret { data: self.generate().into() })?;
        let summary = context.options.show_secrets.then(|| secret.data.expose().clone());
        Ok(Outcome { summary, ..Outcome::secret(&secret)? })
    }

    fn generate(&self) -> String {
        if !self.data.expose().is_empty() {
            return self.data.expose().clone();
        }
        let length = if self.length == 0 { DEFAULT_LENGTH } else { self.length.min(MAX_LENGTH) };
        let mut bytes = vec![0; length];
        rand::rng().fill_bytes(&mut bytes);
        match self.encoding {
            Encoding::Hex => hex::encode(bytes),
            Encoding::Base64 => BASE64_STANDARD.encode(bytes),
            Encoding::Base64Safe => BASE64_URL_SAFE.encode(bytes),
            Encoding::Uuid => Uuid::new_v4().to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generate(fields: &str) -> String {
        serde_json::from_str::<GenRandom>(fields).unwrap().generate()
    }

    #[test]
    fn secrets_have_the_requested_length_and_encoding() {
        assert_eq!((generate("{}").len(), hex::decode(generate("{}")).is_ok()), (32, true));
        assert_eq!(BASE64_STANDARD.decode(generate(r#"{"length":32,"encoding":"base64"}"#)).unwrap().len(), 32);
        assert!(generate(r#"{"encoding":"uuid"}"#).parse::<Uuid>().is_ok());
        assert_eq!(generate(r#"{"data":"mine"}"#), "mine");
        assert_eq!(generate(r#"{"data":""}"#).len(), 32, "empty data counts as unset");
        assert_ne!(generate("{}"), generate("{}"));
    }
}
