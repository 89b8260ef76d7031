//! The dashboard's site: its pages, logging in, its way to the API, and the OAuth issuer for the client.
//!
//! To a browser, apps on sibling domains are the same *site*, so `SameSite` protects nothing here. Instead, all cookies have
//! the prefix `__Host-`, and every request that changes something must come from this origin.
//!
//! **Invariant:** this site has no CORS, and the API takes no cookies at any other name.
//! **Invariant:** links are made from the configuration, never from a request's headers.

mod account;
mod api_gateway;
mod cookies;
mod forgotten;
mod invitation;
mod oauth;
mod pages;
mod password;
mod provider;
mod request;
mod session;
mod sso;
mod throttle;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{HeaderName, HeaderValue, Method, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use flynn_core::ApiState;
use flynn_core::audit::Recording;
use flynn_store::{Error, forbidden};
use flynn_types::error::ApiError;
use tower_service::Service as _;

use request::Origin;

const MAX_BODY_BYTES: usize = 16 << 10;

const SECURITY_HEADERS: [(HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
];

/// Returns a router that passes the requests for all other names to the API.
pub fn in_front_of(api_router: Router, api: ApiState) -> Router {
    let site = Router::new()
        .route("/auth/session", get(session::read))
        .route("/auth/login", post(session::log_in))
        .route("/auth/logout", post(session::log_out))
        .route("/auth/invitation", post(invitation::read))
        .route("/auth/invitation/accept", post(invitation::accept))
        .route("/auth/password", post(account::change_password))
        .route("/auth/totp", post(account::begin_totp))
        .route("/auth/totp/confirm", post(account::confirm_totp))
        .route("/auth/totp/disable", post(account::disable_totp))
        .route("/auth/recovery-codes", post(account::replace_recovery_codes))
        .route("/auth/forgot", post(forgotten::request_link))
        .route("/auth/reset", post(forgotten::set_password))
        .route("/auth/sso/connect", post(sso::begin_connection))
        .route("/auth/sso/disconnect", post(sso::disconnect))
        .route("/auth/sso", post(sso::begin))
        .route(sso::CALLBACK_PATH, get(sso::finish))
        .route("/auth/authorize", post(oauth::authorize))
        .route("/.well-known/oauth-authorization-server", get(oauth::metadata))
        .route("/oauth/token", post(oauth::token))
        .route("/oauth/revoke", post(oauth::revoke))
        .route("/oauth/audiences", get(oauth::audiences))
        .route("/assets/{name}", get(pages::asset))
        .route("/clients/{name}", get(pages::client))
        .fallback(get(pages::index))
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .with_state(api.clone());
    api_router.clone().layer(middleware::from_fn_with_state((api, site, api_router), dispatch))
}

async fn dispatch(
    State((api, mut site, api_router)): State<(ApiState, Router, Router)>,
    mut request: Request,
    next: Next,
) -> Response {
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).or(request.uri().host());
    let name = host.and_then(|host| host.split(':').next()).unwrap_or_default().trim_end_matches('.');
    let Some(domain) = api.config.dashboard_hosts().into_iter().find(|domain| domain.eq_ignore_ascii_case(name)) else {
        return next.run(request).await;
    };
    let origin = format!("https://{domain}");

    let api_target = api_gateway::target(&request);
    let is_foreign = is_foreign(&request, &origin, api_target.is_some());
    if let Some(target) = api_target.filter(|_| !is_foreign) {
        return with_security_headers(api_gateway::forward(api_router, request, target).await);
    }

    let recording = Recording::of(&request);
    // The API's router has left the parameters of its own paths there.
    request.extensions_mut().clear();
    request.extensions_mut().insert(Origin(origin));
    let handling = async {
        if is_foreign {
            return forbidden("the request does not come from a page of this site").into_response();
        }
        site.call(request).await.into_response()
    };

    let response = tokio::time::timeout(api.config.request_timeout, recording.record(&api, handling)).await;
    with_security_headers(
        response.map_err(|_| Error::from(ApiError::unavailable("the database does not answer"))).into_response(),
    )
}

/// Whether a page of another origin may have caused a request that only our own pages may make.
fn is_foreign(request: &Request, origin: &str, is_for_api: bool) -> bool {
    let headers = request.headers();
    // The endpoints for the client read no cookies.
    if request.uri().path().starts_with("/oauth/") {
        return false;
    }
    // A WebSocket starts with a GET.
    if !matches!(*request.method(), Method::GET | Method::HEAD) || headers.contains_key(header::UPGRADE) {
        return headers.get(header::ORIGIN).is_none_or(|sent| sent != origin);
    }
    // Another page could not read the response, but it could time it, or start a backup.
    is_for_api && headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none")
}

fn with_security_headers(mut response: Response) -> Response {
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}
