//! Asks gitreceive for files of a git repository.

use std::time::Duration;

use axum::http::Method;
use flynn_core::ApiState;
use flynn_http::ClientError;
use flynn_project_types::receiver::{FETCH_PATH, Fetch, Fetched};
use flynn_store::{self as store, Result, invalid};
use flynn_types::access::component_key;
use flynn_types::error::ApiError;
use flynn_types::source::RECEIVER_SERVICE;

const FETCH_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) async fn files(api: &ApiState, fetch: &Fetch) -> Result<Fetched> {
    let discoverd = api.discoverd().ok_or_else(|| ApiError::conflict("only a cluster can fetch a repository"))?;
    let receivers = discoverd.instances(RECEIVER_SERVICE).await.unwrap_or_default();
    let own = store::release::system_env(&mut *api.sql().await?, "controller").await?;
    let key = component_key(
        own.get("AUTH_KEY").and_then(|keys| keys.split(',').next()).unwrap_or_default(),
        RECEIVER_SERVICE,
    );

    let mut reason = "it does not run".to_owned();
    for receiver in receivers {
        let client = flynn_http::Client::new(&format!("http://{}", receiver.addr))
            .with_basic_auth(&key)
            .with_timeout(FETCH_TIMEOUT);
        match client.send_json(Method::POST, FETCH_PATH, fetch).await {
            Ok(fetched) => return Ok(fetched),
            Err(ClientError::Status { status: 400, error }) => return Err(invalid("", &error.message)),
            Err(err) => reason = err.to_string(),
        }
    }
    Err(ApiError::unavailable(format!("cannot ask gitreceive for the repository: {reason}")).into())
}
