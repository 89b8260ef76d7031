//! The permission that each endpoint declares.

use std::collections::BTreeMap;

use flynn_store as store;
use flynn_store::{DeploymentUuid, ReleaseUuid, Result};
use flynn_types::access::{Action, Role};
use flynn_types::engine::InstanceName;

use super::caller::Caller;
use super::extract::Authorized;
use crate::state::ApiState;

/// The values for the placeholders in an endpoint's path.
pub type PathParameters = BTreeMap<String, String>;

/// Says who may call an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Everybody, even without credentials.
    Public,
    /// Everybody with credentials. The handler filters its list, or checks the objects that the request names.
    AnyCaller,
    /// Callers who may do this to `{app}`.
    App(Action),
    /// Like `App`, but everybody gets to the system apps with these names, and to database instances for reading.
    /// The handler limits what they can do there.
    AppOrTool(Action, &'static [&'static str]),
    /// Callers who may do this to the app of the release `{id}`.
    Release(Action),
    /// Callers who may do this to the app of the deployment `{id}`.
    Deployment(Action),
    /// Callers who may do this to all apps of the resource `{id}`.
    Resource(Action),
    /// Callers with this role in `{team}`.
    Team(Role),
    /// Cluster administrators.
    Cluster,
    /// Like `Cluster`, for the records that components write all the time. The audit log leaves these out.
    Platform,
}

impl Permission {
    /// Fails unless the caller has this permission. Returns the app, if the permission is for the one in the path.
    pub async fn check(self, api: &ApiState, caller: &Caller, path: &PathParameters) -> Result<Option<Authorized>> {
        match self {
            Self::Public | Self::AnyCaller => {}
            Self::Cluster | Self::Platform => caller.require_admin()?,
            Self::App(action) | Self::AppOrTool(action, _) => {
                let sql = &mut *api.sql().await?;
                let owned = store::access::find(sql, &path["app"]).await?;
                let is_tool = matches!(self, Self::AppOrTool(_, names) if names.contains(&&*owned.app.name))
                    || (matches!(self, Self::AppOrTool(Action::Read, _)) && InstanceName::of(&owned.app).is_some());
                if caller.may(action, &owned) || !(is_tool && owned.app.is_system()) {
                    caller.require_on(sql, action, &owned).await?;
                }
                return Ok(Some(Authorized(owned.app)));
            }
            Self::Release(action) => {
                let sql = &mut *api.sql().await?;
                let release = store::release::get(sql, ReleaseUuid::parse(&path["id"])?).await?;
                caller.require(sql, action, &release.app_id).await?;
            }
            Self::Deployment(action) => {
                let sql = &mut *api.sql().await?;
                let deployment = store::deployment::get(sql, DeploymentUuid::parse(&path["id"])?).await?;
                caller.require(sql, action, &deployment.app_id).await?;
            }
            Self::Resource(action) => {
                caller.require_on_resource(&mut *api.sql().await?, action, store::parse_uuid(&path["id"])?).await?;
            }
            Self::Team(role) => caller.require_in_team(&mut *api.sql().await?, role, &path["team"]).await?,
        }
        Ok(None)
    }
}
