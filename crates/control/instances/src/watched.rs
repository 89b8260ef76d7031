//! Finds the cause of a failed upload.

use std::sync::{Arc, OnceLock};

use flynn_destination::streams::Chunks;
use flynn_store::Result;
use flynn_types::error::ApiError;
use futures_util::{StreamExt as _, TryStreamExt as _};

/// Remembers why a stream has failed. An HTTP request with that stream as its body only reports a broken connection.
pub struct Watched(Arc<OnceLock<String>>);

impl Watched {
    pub fn of(stream: Chunks) -> (Chunks, Self) {
        let reason = Arc::new(OnceLock::new());
        let watched = Self(reason.clone());
        (stream.inspect_err(move |err| drop(reason.set(err.to_string()))).boxed(), watched)
    }

    pub fn explain<T>(self, result: Result<T>) -> Result<T> {
        self.0.get().map_or(result, |reason| Err(ApiError::conflict(reason).into()))
    }
}
