//! The users of a database beside its owner: the interim one of a rotation, and one that only reads.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_core::app_data::owner::{Owner, replace_credential};
use flynn_core::auth::Caller;
use flynn_core::{ApiState, resources};
use flynn_http::ClientError;
use flynn_store::credentials::Credentials;
use flynn_store::{self as store, Error, Result, forbidden, invalid};
use flynn_types::access::Action;
use flynn_types::controller::{App, Resource};
use flynn_types::engine::Engine;
use flynn_types::error::ApiError;
use flynn_types::rotation::DatabaseLogin;
use sqlx::PgConnection;
use tokio::time::Instant;

use crate::cluster::request_error;
use crate::tenant;

/// A Redis gets its passwords through discovery, usually within milliseconds.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A resource in a server of this cluster, with all of its passwords.
pub(crate) struct Database {
    pub(crate) engine: &'static Engine,
    pub(crate) resource: Resource,
    pub(crate) credentials: Credentials,
    user: String,
}

impl Database {
    pub(crate) async fn find(sql: &mut PgConnection, id: &str) -> Result<Self> {
        let resource = store::resource::get(sql, store::parse_uuid(id)?).await?;
        let provider = store::resource::get_provider(sql, &resource.provider_id).await?;
        let owner = Owner::of(&provider.name, &resource).filter(|_| resources::is_in_our_server(&provider, &resource));
        let Some(Owner { engine, user, .. }) = owner else {
            let text = format!("this {} resource is not in a server of this cluster: ask its provider", provider.name);
            return Err(invalid("", text));
        };

        let user = user.to_owned();
        Ok(Self { engine, user, credentials: store::credentials::get(sql, id).await?, resource })
    }

    /// Finds a database of the app, for a caller who may do this to all of the database's apps.
    pub(crate) async fn of_app(
        sql: &mut PgConnection,
        caller: &Caller,
        action: Action,
        app: &App,
        id: &str,
    ) -> Result<Self> {
        let owners = store::access::of_resource(sql, store::parse_uuid(id)?).await?;
        if owners.iter().all(|owner| owner.app.id != app.id) {
            return Err(Error::NotFound.naming("resource", id));
        }

        for owner in &owners {
            if !caller.may(Action::Read, owner) {
                return Err(forbidden("an app of another team uses this database too: ask a cluster administrator"));
            }
            // The releases of system apps have their own copies of the credentials, which hosts use directly.
            if owner.app.is_system() {
                return Err(invalid("", format!("the system app {} uses this database", owner.app.name)));
            }
            caller.require_on(sql, action, owner).await?;
        }

        let database = Self::find(sql, id).await.map_err(|err| err.naming("resource", id))?;
        tenant::check_loaded(sql, &database.resource).await?;
        Ok(database)
    }

    /// A Redis has one user, and its clients often send only a password.
    pub(crate) fn has_further_users(&self) -> bool {
        self.engine.can_share
    }

    pub(crate) fn password(&self) -> &str {
        &self.resource.env[self.engine.password_variable]
    }

    /// Returns the resource's variables for the read-only user, or none if there is no such user.
    pub(crate) fn read_only_variables(&self) -> BTreeMap<String, String> {
        if self.credentials.read_only.is_empty() {
            return BTreeMap::new();
        }
        let mut resource = self.resource.clone();
        replace_credential(&mut resource, self.password(), &self.credentials.read_only);
        replace_credential(&mut resource, &self.user, &DatabaseLogin::ReadOnly.user(&self.user));
        resource.env
    }

    pub(crate) async fn ensure_login(&self, api: &ApiState, login: DatabaseLogin, password: &str) -> Result<()> {
        let client = tenant::client(api, &self.resource).await?;
        match until_arrived(|| client.ensure_login(login, password)).await {
            Err(err) if err.is_not_found() => Err(ApiError::conflict(
                "the server has no such database, or runs an earlier release: see `flynn-host status`",
            )
            .into()),
            ensured => ensured.map_err(request_error),
        }
    }

    pub(crate) async fn remove_login(&self, api: &ApiState, login: DatabaseLogin) -> Result<()> {
        let client = tenant::client(api, &self.resource).await?;
        until_arrived(|| client.remove_login(login)).await.map_err(request_error)
    }
}

async fn until_arrived<F: Future<Output = Result<(), ClientError>>>(
    request: impl Fn() -> F,
) -> Result<(), ClientError> {
    let deadline = Instant::now() + ARRIVAL_TIMEOUT;
    loop {
        match request().await {
            Err(err) if err.is_retryable() && Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}
