//! Looks up the key for each request, for callers whose key changes while they run.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, header};

use super::{Client, ClientError};

#[derive(Clone)]
pub(super) struct KeySource(Arc<dyn Fn() -> BoxFuture<'static, Option<String>> + Send + Sync>);

impl fmt::Debug for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeySource")
    }
}

pub(super) fn basic_auth(key: &str) -> Option<HeaderValue> {
    let encoded = base64::prelude::BASE64_STANDARD.encode(format!(":{key}"));
    let mut value = HeaderValue::from_str(&format!("Basic {encoded}")).ok()?;
    value.set_sensitive(true);
    Some(value)
}

impl Client {
    /// Like [`Self::with_basic_auth`], but asks for the key before each attempt. Without a key, the server counts as unreachable.
    #[must_use]
    pub fn with_key_source<F>(mut self, source: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Option<String>> + Send + 'static,
    {
        self.key_source = Some(KeySource(Arc::new(move || source().boxed())));
        self
    }

    pub(super) async fn add_key(&self, headers: &mut HeaderMap, trusted: bool) -> Result<(), ClientError> {
        let Some(KeySource(source)) = self.key_source.as_ref().filter(|_| trusted) else { return Ok(()) };
        let missing =
            || ClientError::Connect { url: self.base.clone(), reason: "there is no key for it yet".to_owned() };
        headers.insert(header::AUTHORIZATION, source().await.as_deref().and_then(basic_auth).ok_or_else(missing)?);
        Ok(())
    }
}
