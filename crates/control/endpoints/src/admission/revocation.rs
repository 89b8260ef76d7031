//! Ends streams and terminals whose caller has lost the right to them.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use flynn_core::ApiState;
use flynn_core::auth::{self, Authorized, Caller, IssuedToken, PathParameters, Permission, Revocation};
use flynn_store::{Error, Result};
use futures_util::{FutureExt as _, StreamExt as _};

/// Half of the second within which a revocation takes effect.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The reasons for which a request was admitted.
struct Admission {
    api: ApiState,
    token: IssuedToken,
    caller: Caller,
    permission: Permission,
    /// The id stays valid when the app is renamed.
    app_id: Option<String>,
}

/// Costs nothing until somebody waits for the result.
pub(super) fn watch(
    api: &ApiState,
    caller: &Caller,
    token: Option<IssuedToken>,
    permission: Permission,
    app: Option<&Authorized>,
) -> Revocation {
    let Some(token) = token.filter(|_| caller.is_revocable()) else {
        return Revocation(Arc::new(|| std::future::pending().boxed()));
    };
    let app_id = app.map(|Authorized(app)| app.id.clone());
    let admission = Arc::new(Admission { api: api.clone(), token, caller: caller.clone(), permission, app_id });
    Revocation(Arc::new(move || admission.clone().wait_until_lost().boxed()))
}

/// Breaks the connection, so that the client does not take a part of the stream for all of it.
pub(super) fn guard_stream(revocation: &Revocation, response: Response) -> Response {
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    // A task of its own, because a client that stops reading would suspend the check while it holds a connection.
    let revoked = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(revocation.0()));
    response.map(|body| {
        let chunks = body.into_data_stream().take_until(revoked);
        Body::from_stream(futures_util::stream::unfold(chunks, |mut chunks| async move {
            let chunk = chunks.next().await;
            let chunk = chunk.or_else(|| chunks.take_result().map(|_| Err(axum::Error::new("access was revoked"))))?;
            Some((chunk, chunks))
        }))
    })
}

impl Admission {
    async fn wait_until_lost(self: Arc<Self>) {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            // Nothing can be revoked while the database fails over.
            if !matches!(self.recheck().await, Ok(()) | Err(Error::Database(_))) {
                return;
            }
        }
    }

    async fn recheck(&self) -> Result<()> {
        let bearer = auth::find_bearer(&mut *self.api.sql().await?, &self.token).await?;
        // A terminal outlasts a login's access token.
        let bearer = bearer.filter(|bearer| !bearer.has_expired || bearer.caller.api_token.is_none());
        let caller = bearer.ok_or(Error::Concealed)?.caller;

        match &self.app_id {
            Some(id) => {
                let path = PathParameters::from([("app".to_owned(), id.clone())]);
                self.permission.check(&self.api, &caller, &path).await.map(drop)
            }
            // A stream of events filters by the rights at its start. Its client resumes it with the new ones.
            None if caller == self.caller => Ok(()),
            None => Err(Error::Concealed),
        }
    }
}
