//! Chooses the secrets that responses contain. The audit log records each secret that a person receives.

use flynn_types::access::{ONLY_PREFIX, SECRETS_HEADER};

use crate::Client;

impl Client {
    /// Returns a client whose responses have [`flynn_types::access::HIDDEN`] in place of every secret.
    ///
    /// An older controller still shows all that the caller may see.
    #[must_use]
    pub fn without_secrets(&self) -> Self {
        self.with_secrets(&[])
    }

    /// Like [`Self::without_secrets`], but shows the values of the variables with these names.
    #[must_use]
    pub fn with_secrets(&self, names: &[&str]) -> Self {
        // The header cannot carry such a name.
        if names.iter().any(|name| name.contains(|c: char| c == ',' || c.is_whitespace() || c.is_control())) {
            return self.with_all_secrets();
        }
        self.with_secrets_header(format!("{ONLY_PREFIX}{}", names.join(",")))
    }

    /// Returns a client that gets every secret that the caller may see, as a new client does.
    #[must_use]
    pub fn with_all_secrets(&self) -> Self {
        self.with_secrets_header("all".to_owned())
    }

    fn with_secrets_header(&self, value: String) -> Self {
        Self { http: self.http.clone().with_headers([(&SECRETS_HEADER.to_owned(), &value)]) }
    }
}
