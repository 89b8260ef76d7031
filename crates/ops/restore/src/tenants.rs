//! Restores the resources that live in database instances. The cluster's controller starts the instances that it lacks.

use std::collections::BTreeSet;

use flynn_controller_client::Client;
use flynn_database::saved_dumps;
use flynn_destination::streams::{self, Chunks};
use flynn_types::controller::Resource;
use flynn_types::database::DatabaseLimits;
use flynn_types::engine::{ResourceOptions, TenantId};
use tokio::sync::Mutex;

use crate::error::{Result, ResultExt as _, failure};
use crate::saved::{SavedApp, SavedCluster};
use crate::scratch::Server;

pub(crate) struct Tenants<'a> {
    pub(crate) saved: &'a SavedCluster,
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
            let external_id = &app.original(resource).external_id;
            let is_saved = match &self.saved.archive {
                Some(archive) => archive.contents.databases.iter().any(|saved| saved.external_id == *external_id),
                None => saved_dumps::waiting(&mut self.server.connect(&self.saved.database).await?)
                    .await
                    .with_context(checking)?
                    .contains(external_id),
            };
            if !is_saved {
                return Err(failure(format!("the backup lacks the data of its {provider} resource {}", resource.id)));
            }
            if self.cluster.provider(provider).await.with_context(checking)?.is_none() {
                return Err(failure(format!("this cluster has no provider {provider}")));
            }
        }
        Ok(())
    }

    pub(crate) async fn restore(&self, id: &TenantId, resource: &Resource, original: &Resource) -> Result<()> {
        let mut restored = self.restored.lock().await;
        if restored.contains(&resource.id) {
            return Ok(());
        }

        let loading = || format!("load the database {}", resource.id);
        let (dump, options, limits) = self.dump_of(original).await?;
        self.cluster.restore_resource(&resource.id, &options, dump).await.with_context(loading)?;

        let here = Resource { provider_id: id.instance.engine.provider.to_owned(), ..resource.clone() };
        self.cluster.set_database_limits(&here, &limits).await.with_context(loading)?;
        restored.insert(resource.id.clone());
        Ok(())
    }

    async fn dump_of(&self, original: &Resource) -> Result<(Chunks, ResourceOptions, DatabaseLimits)> {
        let missing = || failure(format!("the backup lacks the database {}", original.id));
        if let Some(archive) = &self.saved.archive {
            let saved =
                archive.contents.databases.iter().find(|saved| saved.resource == original.id).ok_or_else(missing)?;
            let member = saved.member().ok_or_else(missing)?;
            return Ok((streams::unpacked(&member, archive.member(&member)?), saved.options.clone(), saved.limits));
        }

        let (id, reading) = (TenantId::parse(&original.external_id).ok_or_else(missing)?, || {
            format!("read the database {}", original.id)
        });
        let release = self.saved.client.current_release(&id.instance.to_string()).await.with_context(reading)?;
        let mut sql = self.server.connect(&self.saved.database).await?;
        let limits = saved_dumps::limits(&mut sql, &original.external_id).await.with_context(reading)?;
        Ok((
            Box::pin(saved_dumps::read(sql, id.to_string())),
            ResourceOptions::of_instance(id.instance, &release),
            limits,
        ))
    }
}
