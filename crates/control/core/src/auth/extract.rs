//! Hands the results of the admission to handlers.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use flynn_store::{Error, Result};
use flynn_types::controller::App;
use flynn_types::error::ApiError;
use futures_util::future::BoxFuture;

use super::caller::Caller;

/// The app in the request's path, on which the caller may do what the endpoint declares.
#[derive(Clone)]
pub struct Authorized(pub App);

/// Notices when the caller of a stream or terminal loses the right to it.
#[derive(Clone)]
pub struct Revocation(pub Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>);

impl Revocation {
    /// Runs `work` until it ends, or until the right is lost.
    pub async fn guard(self, work: impl Future<Output = ()>) {
        tokio::select! {
            () = work => {}
            () = self.0() => {}
        }
    }
}

macro_rules! from_admission {
    ($($type:ident),*) => {$(
        impl<S: Sync> FromRequestParts<S> for $type {
            type Rejection = Error;

            async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
                let text = concat!("the permission of this endpoint yields no ", stringify!($type));
                Ok(parts.extensions.get::<Self>().ok_or_else(|| ApiError::internal(text))?.clone())
            }
        }
    )*};
}

from_admission!(Caller, Authorized, Revocation);
