//! Routes that each name their callers.

use std::net::SocketAddr;

use axum::extract::{ConnectInfo, Request, State};
use axum::handler::Handler;
use axum::http::Method;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use axum::{Extension, Router};
use flynn_http::{Failure, with_text_fallbacks};

use crate::{Allow, Identities};

/// The endpoints of an API whose handlers share the state `S`.
pub struct Endpoints<S> {
    router: Router<S>,
    rules: Vec<Rule>,
}

/// An endpoint and its callers.
#[derive(Clone, Debug)]
pub struct Rule {
    pub method: Method,
    /// With placeholders in braces.
    pub path: &'static str,
    pub allow: Allow,
}

impl<S: Clone + Send + Sync + 'static> Default for Endpoints<S> {
    fn default() -> Self {
        Self { router: Router::new(), rules: Vec::new() }
    }
}

impl<S: Clone + Send + Sync + 'static> Endpoints<S> {
    #[must_use]
    pub fn route<T: 'static>(
        mut self,
        method: Method,
        path: &'static str,
        allow: Allow,
        handler: impl Handler<T, S>,
    ) -> Self {
        let filter = MethodFilter::try_from(method.clone()).expect("a standard method");
        self.router = self.router.route(path, on(filter, handler).route_layer(from_fn_with_state(allow, admit)));
        self.rules.push(Rule { method, path, allow });
        self
    }

    /// Sends all other requests to a handler that enforces these rules itself.
    #[must_use]
    pub fn fallback<T: 'static>(mut self, rules: impl IntoIterator<Item = Rule>, handler: impl Handler<T, S>) -> Self {
        self.router = self.router.fallback(handler);
        self.rules.extend(rules);
        self
    }

    pub fn into_rules(self) -> Vec<Rule> {
        self.rules
    }

    /// Returns a router for [`flynn_http::serve`].
    pub fn into_router(self, state: S, identities: Identities) -> Router {
        with_text_fallbacks(self.into_routes(state, identities))
    }

    /// Like [`Self::into_router`], for merging with other routes: adds no responses for unknown paths.
    pub fn into_routes(self, state: S, identities: Identities) -> Router {
        self.router.layer(Extension(identities)).with_state(state)
    }
}

async fn admit(
    State(allow): State<Allow>,
    Extension(identities): Extension<Identities>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    identities.check(peer.ip(), allow).await?;
    Ok(next.run(request).await)
}
