//! Decodes a list of formations one at a time.

use std::fmt;

use flynn_http_client::ClientError;
use flynn_types::controller::ExpandedFormation;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::Client;

pub(crate) const ACTIVE_FORMATIONS: &str = "/formations?active=true";

/// Formations as JSON. A decoded formation is several times as large, and allocators keep much of a process's peak memory.
#[derive(Clone, Deserialize)]
pub struct FormationList(Vec<Box<RawValue>>);

impl Client {
    /// Like [`Client::active_formations`], for long-running callers that need only one formation at a time.
    pub async fn active_formation_list(&self) -> Result<FormationList, ClientError> {
        self.http.get_json(ACTIVE_FORMATIONS).await
    }
}

impl FormationList {
    pub fn decode(self) -> impl Iterator<Item = Result<ExpandedFormation, ClientError>> {
        self.0.into_iter().map(|json| {
            serde_json::from_str(json.get())
                .map_err(|err| ClientError::Decode { url: ACTIVE_FORMATIONS.to_owned(), reason: err.to_string() })
        })
    }
}

/// Omits the JSON, which holds the secrets of all apps.
impl fmt::Debug for FormationList {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} formations", self.0.len())
    }
}
