//! A sync that is about to stop asks its primary to make writes wait.
//!
//! The server answers `NOREPLICAS` from the moment in which its sync disconnects, and the primary's peer learns of that only later.
//! The check must stay on at all other times, because it stops a primary whose sync has taken over.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, Method};
use flynn_http::{Authorization, Failure};
use flynn_identity::{Allow, Endpoints};
use flynn_types::error::{ApiError, ErrorCode, with_causes};
use flynn_types::rotation::password_hash;
use tracing::info;

use crate::database::{Mode, Upstream, Valkey};

/// An unreachable primary delays the stop of its sync by no more than this.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// A sync disconnects right after the response. If a sync is connected after this time, it has stayed or returned.
pub(crate) const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(2);

/// Peers prove themselves with the password, as they do for replication.
pub(crate) fn endpoints() -> Endpoints<Arc<Valkey>> {
    Endpoints::default().route(Method::POST, "/generations/{generation}/hold", Allow::Anyone, hold)
}

async fn hold(
    State(database): State<Arc<Valkey>>,
    Path(generation): Path<u64>,
    headers: HeaderMap,
) -> Result<(), Failure> {
    // Comparing digests reveals nothing about the password through its duration.
    let digest = Authorization::basic_password(&headers).map(|password| password_hash(&password));
    if digest != Some(password_hash(database.settings.admin_password.expose())) {
        return Err(
            ApiError::new(ErrorCode::Unauthorized, "only the peers of this instance may hold its writes").into()
        );
    }

    let _changing = database.changing.lock().await;
    if database.mode() != (Mode::Primary { generation, has_sync: true, open: true }) {
        return Err(ApiError::conflict(format!("this peer takes no writes in generation {generation}")).into());
    }
    let holding = async { database.hold_writes(&mut database.connect().await?).await };
    Ok(holding.await.map_err(|err| ApiError::unavailable(with_causes(&err)))?)
}

impl Valkey {
    /// The sync leaves after a failure too. A primary of an earlier release does not know the request.
    pub(crate) async fn announce_departure(&self, primary: &Upstream, generation: u64) {
        let api = SocketAddr::new(primary.address.ip(), crate::PORT + 1);
        let client = flynn_http::Client::new(&format!("http://{api}"))
            .with_basic_auth(self.settings.admin_password.expose())
            .with_timeout(REQUEST_TIMEOUT);
        if let Err(err) = client.send(Method::POST, &format!("/generations/{generation}/hold")).await {
            info!(err = with_causes(&err), "cannot ask the primary to make writes wait: stopping anyway");
        }
    }
}
