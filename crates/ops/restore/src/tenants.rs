//! Loads the resources that live in database instances. The cluster's controller starts the instances that it lacks.

use flynn_controller_client::Client;
use flynn_database::saved_dumps;
use flynn_destination::streams::{self, Chunks};
use flynn_types::controller::Resource;
use flynn_types::database::DatabaseLimits;
use flynn_types::engine::{ResourceOptions, TenantId};

use crate::error::{Result, ResultExt as _, failure};
use crate::saved::SavedCluster;
use crate::scratch::Server;

pub(crate) struct Tenants<'a> {
    pub(crate) saved: &'a SavedCluster,
    pub(crate) server: &'a Server,
    pub(crate) cluster: &'a Client,
}

impl Tenants<'_> {
    /// Fills a recorded resource with the data that the backup has for `original`.
    pub(crate) async fn load(&self, resource: &Resource, original: &Resource) -> Result<()> {
        let loading = || format!("load the database {}", original.id);
        let (dump, options, limits) = self.dump_of(original).await?;
        self.cluster.restore_resource(&resource.id, &options, dump).await.with_context(loading)?;
        self.cluster.set_database_limits(resource, &limits).await.with_context(loading).map(drop)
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
