//! Keys, passwords and tokens that must not reach a log.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A value that never prints: `Debug` hides it, and there is no `Display`.
///
/// It serializes as the bare value, because state files and requests must carry it. `==` does not take constant time, so do
/// not use it to check a caller's key.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret<T = String>(T);

impl<T> Secret<T> {
    pub fn new(value: T) -> Self {
        Self(value)
    }

    /// Returns the value. Call this where the value is sent or checked, not earlier.
    pub fn expose(&self) -> &T {
        &self.0
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::Secret;

    #[test]
    fn a_secret_is_stored_as_plain_text_but_never_printed() {
        let key: Secret = serde_json::from_str(r#""hunter2""#).unwrap();
        assert_eq!(serde_json::to_string(&key).unwrap(), r#""hunter2""#);
        assert_eq!(format!("{key:?} {key:#?}"), "(secret) (secret)");
    }
}
