//! Reads and changes the network policy in discoverd.

use flynn_discoverd_client::{Client as Discoverd, DiscoverdError};
use flynn_store::{Error, Result};
use flynn_types::error::ApiError;
use flynn_types::network::{NetworkPolicy, SERVICE};

use crate::state::ApiState;

pub fn discoverd(api: &ApiState) -> Result<&Discoverd> {
    Ok(api.discoverd().ok_or_else(|| ApiError::unavailable("there is no network policy without discoverd"))?)
}

fn unavailable(err: DiscoverdError) -> Error {
    ApiError::unavailable(format!("cannot ask discoverd for the network policy: {err}")).into()
}

pub async fn policy(api: &ApiState) -> Result<NetworkPolicy> {
    let stored = discoverd(api)?.document(SERVICE).read().await.map_err(unavailable)?;
    Ok(stored.map(|revision| revision.value).unwrap_or_default())
}

pub async fn change(api: &ApiState, edit: impl Fn(&mut NetworkPolicy)) -> Result<()> {
    let edited = |stored: Option<NetworkPolicy>| {
        let mut policy = stored.unwrap_or_default();
        edit(&mut policy);
        Some(policy)
    };
    discoverd(api)?.document(SERVICE).update(edited).await.map(drop).map_err(unavailable)
}
