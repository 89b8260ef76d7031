//! Creates a resource: in an instance, or at the server of its provider.

use flynn_core::auth::Caller;
use flynn_core::resources::{self, NewResource};
use flynn_core::{ApiState, audit};
use flynn_store as store;
use flynn_store::Result;
use flynn_types::controller::{Resource, ResourceReq};
use flynn_types::engine::ENGINES;
use sqlx::PgConnection;

use crate::order::Order;
use crate::server::image_of;
use crate::tenant::DumpSource;

/// Creates a resource, and attaches it to the request's apps under `name`.
pub async fn provision(
    api: &ApiState,
    caller: &Caller,
    provider: &str,
    mut request: ResourceReq,
    name: &str,
    dump_of: DumpSource,
) -> Result<Resource> {
    add_providers(&mut *api.sql().await?).await?;
    let mut change = api.change().await?;
    let provider = store::resource::get_provider(change.sql(), provider).await?;
    audit::describe(format!("Add a resource of {}", provider.name));

    // Validates first, to avoid provisioning a resource that would have to be removed again.
    let owners = resources::check_owners(&mut change, caller, &request.apps, name).await?;
    request.apps = owners.iter().map(|owner| owner.app.id.clone()).collect();
    let order = Order::of(change.sql(), caller, &provider, &request, &owners).await?;
    if let Some(original) = order.as_ref().and_then(Order::original) {
        let owner = store::access::of_resource(change.sql(), store::parse_uuid(&original.id)?).await?.pop();
        let source = owner.map(|owner| format!(" of {}", owner.app.name)).unwrap_or_default();
        let targets: Vec<_> = owners.iter().map(|owner| owner.app.name.as_str()).collect();
        audit::describe(format!(
            "Copy the {} resource {}{source} to {}",
            provider.name,
            original.id,
            targets.join(", ")
        ));
    }
    let memory_bytes = order.as_ref().map_or(0, Order::memory_bytes);
    resources::check_quota(&mut change, caller, owners.first().map(|owner| &owner.app), memory_bytes).await?;
    drop(change);

    // Continues if the client disconnects: a provisioned resource must be recorded or removed.
    let new = NewResource { caller: caller.clone(), provider, request, name: name.to_owned(), memory_bytes };
    let task_api = api.clone();
    api.run_to_completion(async move {
        let Some(order) = order else { return new.provision_at_provider(&task_api).await };

        // If the resource cannot be recorded, its tenant is removed when its lease ends.
        let resource = order.fulfil(&task_api, dump_of).await?;
        let recorded = new.record(&task_api, &resource).await;
        task_api.wakeups.instances.wake();
        recorded
    })
    .await
}

/// Records a provider for each engine whose image the cluster has got since the last call.
pub async fn add_providers(sql: &mut PgConnection) -> Result<()> {
    let known = store::resource::providers(sql).await?;
    for engine in ENGINES.iter().filter(|engine| known.iter().all(|provider| provider.name != engine.provider)) {
        if image_of(sql, engine).await?.is_some() {
            let insert = sqlx::query("INSERT INTO providers (name, url) VALUES ($1, $2) ON CONFLICT DO NOTHING");
            insert.bind(engine.provider).bind(resources::provider_url(engine)).execute(&mut *sql).await?;
        }
    }
    Ok(())
}
