//! Finds the apps behind the roles of the server, for components that are its superuser.
//!
//! They read the controller's tables instead of asking its API, which may be down for the very reason that they look into.

use std::collections::BTreeMap;

use flynn_catalogue::Catalogue;
use flynn_discoverd_client::{Client as Discoverd, DiscoverdError};
use flynn_types::discoverd::{CONTROLLER_SERVICE, ControllerMeta};
use sqlx::PgConnection;

/// The apps that have a role's database as a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owner {
    pub apps: Vec<String>,
    pub is_platform: bool,
}

/// Returns the name of the controller's database, or `None` before a controller has run.
pub async fn controller_database(discovery: &Discoverd) -> Result<Option<String>, DiscoverdError> {
    let meta = discovery.document::<Option<ControllerMeta>>(CONTROLLER_SERVICE).read().await?;
    Ok(meta.and_then(|meta| meta.value).map(|meta| meta.database))
}

/// Returns the owners by role. `sql` is a connection to the controller's database.
pub async fn by_role(sql: &mut PgConnection) -> sqlx::Result<BTreeMap<String, Owner>> {
    // The provider's id of a resource is `/databases/ROLE:DATABASE`.
    let query = "SELECT substring(external_id FROM '([^/]*):'), apps.name, coalesce(apps.meta->>'flynn-system-app' = 'true', false)
        FROM public.resources JOIN public.app_resources USING (resource_id) JOIN public.apps USING (app_id)
        WHERE external_id LIKE '%:%' AND num_nonnulls(resources.deleted_at, app_resources.deleted_at, apps.deleted_at) = 0
        ORDER BY apps.name";
    let rows: Vec<(String, String, bool)> = sqlx::query_as(query).fetch_all(sql).await?;

    let mut owners = BTreeMap::<String, Owner>::new();
    for (role, app, is_system) in rows {
        let owner = owners.entry(role).or_default();
        owner.is_platform |= is_system && Catalogue::own().component(&app).is_some();
        owner.apps.push(app);
    }
    Ok(owners)
}
