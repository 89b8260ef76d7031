//! Query parameters, and the pages of long lists.

use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use flynn_store::{Error, Result, invalid};
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Like axum's `Query`, with the API's form of errors.
pub struct QueryInput<T>(pub T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for QueryInput<T> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        Ok(Self(Query::try_from_uri(&parts.uri).map_err(|err| invalid("", err.body_text()))?.0))
    }
}

/// A part of a list. Items that are added at the top do not shift it.
#[derive(Deserialize, JsonSchema)]
pub struct Page {
    /// The most items to return. The default is all of them.
    limit: Option<usize>,
    /// The `id` of the last item of the previous page; its `uuid` for a job, and its `number` in a history.
    after: Option<String>,
}

impl Page {
    pub fn of<T>(&self, mut items: Vec<T>, id: fn(&T) -> String) -> Result<Vec<T>> {
        if let Some(after) = &self.after {
            let last = items.iter().position(|item| id(item) == *after);
            items.drain(
                ..=last.ok_or_else(|| invalid("after", "names no item of the list: start with the first page"))?,
            );
        }
        items.truncate(self.limit.unwrap_or(usize::MAX));
        Ok(items)
    }
}
