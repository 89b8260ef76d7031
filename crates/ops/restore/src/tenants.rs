//! Restores the resources that live in database instances. The cluster's controller starts the instances that it lacks.

use std::collections::BTreeSet;

use flynn_controller_client::Client;
use flynn_database::saved_dumps;
use flynn_types::controller::Resource;
use flynn_types::engine::{ResourceOptions, TenantId};
use tokio::sync::Mutex;

use crate::error::{Result, ResultExt as _, failure};
use crate::saved::{Backup, SavedApp};
use crate::scratch::Server;

pub(crate) struct Tenants<'a> {
    pub(crate) saved: &'a Backup,
    pub(crate) server: &'a Server,
    pub(crate) cluster: &'a Client,
    /// Several apps may share a resource, and the first of them is already running again.
    pub(crate) restored: Mutex<BTreeSet<String>>,
}

impl Tenants<'_> {
    /// Fails, before anything of the app is changed, if a dump or an engine is missing.
    pub(crate) async fn check(&self, app: &SavedApp) -> Result<()> {
        for (id, resource) in app.tenants() {
            let (provider, checking) = (id.instance.engine.provider, || format!("check the database {}", resource.id));
            let dumps = saved_dumps::waiting(&mut self.server.connect(&self.saved.database).await?)
                .await
                .with_context(checking)?;
            if !dumps.contains(&resource.external_id) {
                return Err(failure(format!("the backup lacks the data of its {provider} resource {}", resource.id)));
            }
            if self.cluster.provider(provider).await.with_context(checking)?.is_none() {
                return Err(failure(format!("this cluster has no provider {provider}")));
            }
        }
        Ok(())
    }

    pub(crate) async fn restore(&self, id: &TenantId, resource: &Resource) -> Result<()> {
        let mut restored = self.restored.lock().await;
        if restored.contains(&resource.id) {
            return Ok(());
        }

        let loading = || format!("load the database {}", resource.id);
        let release = self.saved.client.current_release(&id.instance.to_string()).await.with_context(loading)?;
        let mut sql = self.server.connect(&self.saved.database).await?;
        let limits = saved_dumps::limits(&mut sql, &resource.external_id).await.with_context(loading)?;
        let dump = saved_dumps::read(sql, id.to_string());
        let options = ResourceOptions::of_instance(id.instance, &release);
        self.cluster.restore_resource(&resource.id, &options, dump).await.with_context(loading)?;

        let here = Resource { provider_id: id.instance.engine.provider.to_owned(), ..resource.clone() };
        self.cluster.set_database_limits(&here, &limits).await.with_context(loading)?;
        restored.insert(resource.id.clone());
        Ok(())
    }
}
