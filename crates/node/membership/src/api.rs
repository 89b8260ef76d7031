//! The endpoints of this crate on the host API, and the guard for that whole API.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::Method;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::{Json, Router};
use flynn_discoverd::Admission as _;
use flynn_http::Failure;
use flynn_identity::{Allow, Endpoints, Identities, Rule, is_local_address};
use flynn_types::error::{ApiError, ErrorCode, with_causes};

use crate::membership::now;
use crate::state::INVITATION_SECONDS;
use crate::{JoinProblem, Membership, MembershipError, NextSecret, SecretIds};

/// `POST` returns a token as a JSON string.
pub const JOIN_TOKEN_PATH: &str = "/host/join-token";
/// `GET` returns the addresses that use this host's ports and that a secret would lock out.
pub const OUTSIDE_CALLERS_PATH: &str = "/host/outside-callers";
/// `GET` returns the [`JoinProblem`]s of the last minute.
pub const JOIN_PROBLEMS_PATH: &str = "/host/join-problems";

/// `GET` returns the [`SecretIds`]. `PUT` with the id of the next secret switches to that secret.
pub const SECRET_PATH: &str = "/host/secret";
/// `PUT` stores a [`NextSecret`], or creates one for `null`, and returns it.
pub const NEXT_SECRET_PATH: &str = "/host/secret/next";

/// Lets the response, and the requests to the other hosts, pass through the tunnel before its keys change.
const SWITCH_DELAY: Duration = Duration::from_millis(500);

fn endpoints() -> Endpoints<Arc<Membership>> {
    Endpoints::default()
        .route(Method::POST, JOIN_TOKEN_PATH, Allow::HOST_CONTROLLERS, join_token)
        .route(Method::GET, OUTSIDE_CALLERS_PATH, Allow::HOST_CONTROLLERS, outside_callers)
        .route(Method::GET, JOIN_PROBLEMS_PATH, Allow::HOST_CONTROLLERS, join_problems)
        .route(Method::GET, SECRET_PATH, Allow::HOST_CONTROLLERS, secret_ids)
        .route(Method::PUT, SECRET_PATH, Allow::HOST_CONTROLLERS, switch_secret)
        .route(Method::PUT, NEXT_SECRET_PATH, Allow::HOST_CONTROLLERS, prepare_secret)
}

pub fn rules() -> Vec<Rule> {
    endpoints().into_rules()
}

/// Returns the endpoints. The caller adds the check of the host's key.
pub fn router(membership: Arc<Membership>, identities: Identities) -> Router {
    endpoints().into_routes(membership, identities)
}

/// Refuses strangers on all routes. The firewall does so too, but it covers neither IPv6 nor the moment after another
/// program has deleted it.
pub fn for_members(router: Router, membership: Arc<Membership>) -> Router {
    router.layer(from_fn_with_state(membership, admit))
}

async fn admit(
    State(membership): State<Arc<Membership>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let ip = peer.ip().to_canonical();
    // A program on this host has the address that it connects to.
    let local = if is_local_address(ip) { ip } else { membership.own_address().into() };
    if membership.is_member(SocketAddr::new(ip, peer.port()), local) {
        return Ok(next.run(request).await);
    }
    Err(ApiError::new(ErrorCode::Forbidden, format!("this address is no member; see flynn-host allow {ip}")).into())
}

async fn join_token(State(membership): State<Arc<Membership>>) -> Result<Json<String>, Failure> {
    let no_secret = || ApiError::object_not_found("this cluster has no secret, so hosts join it without a token");
    Ok(Json(membership.secret().ok_or_else(no_secret)?.token(now() + INVITATION_SECONDS).expose()))
}

async fn outside_callers(State(membership): State<Arc<Membership>>) -> Json<BTreeSet<IpAddr>> {
    let state = membership.state.lock();
    Json(if state.secret.is_some() { BTreeSet::new() } else { state.outside_callers() })
}

async fn join_problems(State(membership): State<Arc<Membership>>) -> Json<Vec<JoinProblem>> {
    Json(membership.join_problems.lock().current(now()))
}

impl From<MembershipError> for Failure {
    fn from(err: MembershipError) -> Self {
        match err {
            MembershipError::NoSecret | MembershipError::OtherRotation => ApiError::conflict(err.to_string()).into(),
            _ => ApiError::internal(with_causes(&err)).into(),
        }
    }
}

async fn secret_ids(State(membership): State<Arc<Membership>>) -> Result<Json<SecretIds>, Failure> {
    Ok(Json(membership.secret_ids()?))
}

async fn prepare_secret(
    State(membership): State<Arc<Membership>>,
    flynn_http::Json(given): flynn_http::Json<Option<NextSecret>>,
) -> Result<Json<NextSecret>, Failure> {
    Ok(Json(membership.prepare_secret(given).await?))
}

async fn switch_secret(
    State(membership): State<Arc<Membership>>,
    flynn_http::Json(id): flynn_http::Json<String>,
) -> Result<Json<SecretIds>, Failure> {
    let ids = membership.secret_ids()?;
    if ids.next.as_ref() != Some(&id) {
        return Err(MembershipError::OtherRotation.into());
    }

    tokio::spawn(async move {
        tokio::time::sleep(SWITCH_DELAY).await;
        let switched = membership.switch_to_next(&id).await;
        membership.report("cannot change to the cluster's new secret", switched.err().map(|err| with_causes(&err)));
    });
    Ok(Json(ids))
}
