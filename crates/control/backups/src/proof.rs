//! Proves a stored backup: reads it back, restores each database into a scratch server, and compares the counts of rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use flynn_backup::complete::{PLATFORM, check_members};
use flynn_core::{ApiState, hosts};
use flynn_destination::streams::{self, Chunks};
use flynn_instances::{request_error, tenant};
use flynn_store::Result;
use flynn_types::backup::{Contents, SavedDatabase};
use flynn_types::controller::Resource;
use flynn_types::database::DatabaseLimits;
use flynn_types::engine::{Engine, PLATFORM_SERVER, ResourceOptions, TenantId};
use futures_util::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;
use tracing::info;

use crate::failure::failure;
use crate::row_counts::RowCounter;
use crate::{job, members, queries};

/// A single server with one tenant. If this controller dies, the tenant's lease ends, and another controller removes it.
struct Scratch {
    id: TenantId,
    resource: Resource,
    _lease: AbortOnDropHandle<()>,
}

struct Proof<'a> {
    api: &'a ApiState,
    contents: &'a Contents,
    /// An archive has the databases of one engine together, so one server runs at a time.
    scratch: Option<Scratch>,
}

pub(crate) async fn prove(api: &ApiState, archive: Chunks, contents: &Contents) -> Result<()> {
    let mut proof = Proof { api, contents, scratch: None };
    let proven = proof.check_all(archive).await;
    proven.and(proof.remove_scratch().await)?;

    if contents.is_incomplete { Err(failure("it lacks the volumes of a host that was down")) } else { Ok(()) }
}

impl Proof<'_> {
    async fn check_all(&mut self, archive: Chunks) -> Result<()> {
        let databases: BTreeMap<_, _> =
            self.contents.databases.iter().filter_map(|saved| Some((saved.member()?, saved))).collect();
        let (mut members, mut seen) = (members::split(archive), BTreeSet::new());
        while let Some((name, bytes)) = members.recv().await.transpose()? {
            if name == PLATFORM {
                let checked = self.check_platform(bytes).await;
                checked
                    .map_err(|err| failure(format!("the platform's databases do not restore: {}", err.message())))?;
            } else if let Some(saved) = databases.get(&name) {
                let checked = self.check_database(saved, streams::unpacked(&name, bytes)).await;
                checked.map_err(|err| {
                    failure(format!(
                        "the database {} of {} does not restore: {}",
                        saved.resource,
                        saved.app,
                        err.message()
                    ))
                })?;
            }
            seen.insert(name);
        }
        Ok(check_members(self.contents, &seen)?)
    }

    /// A proof must not fill a disk. Any host may get the scratch server, which holds the dump and a log too.
    async fn check_room(&self, size_bytes: u64) -> Result<()> {
        match hosts::disk_space(self.api).await?.into_iter().find(|(_, disk)| disk.spare() < 2 * size_bytes) {
            Some((host, _)) => {
                Err(failure(format!("{host} has no room for a scratch copy of {} MB", size_bytes >> 20)))
            }
            None => Ok(()),
        }
    }

    async fn check_platform(&self, dump: Chunks) -> Result<()> {
        let of_apps: u64 =
            self.contents.databases.iter().filter(|it| it.member().is_none()).map(|it| it.size_bytes).sum();
        let own = queries::controller_bytes(&mut *self.api.sql().await?).await?;
        self.check_room(of_apps + own + self.contents.platform_bytes).await?;

        let mut env = flynn_instances::release_of(&mut *self.api.sql().await?, "controller").await?.env;
        let database = env.remove("PGDATABASE").unwrap_or_default();
        let output = job::run_tool(self.api, PLATFORM_SERVER, &["scratch", "prove", &database], &[], dump).await?;
        Ok(output.try_collect::<Vec<_>>().await.map(drop)?)
    }

    async fn check_database(&mut self, saved: &SavedDatabase, dump: Chunks) -> Result<()> {
        let engine = engine_of(saved).ok_or_else(|| failure("its engine is unknown"))?;
        self.check_room(saved.size_bytes).await?;
        let resource = self.scratch_for(engine).await?;
        let (tenant, password) = (tenant::client(self.api, &resource).await?, &resource.env[engine.password_variable]);
        tenant.ensure(password).await.map_err(request_error)?;
        if engine.provider == PLATFORM_SERVER {
            let mut unlimited = DatabaseLimits::default();
            (unlimited.size_bytes, unlimited.temp_bytes) = (Some(0), Some(0));
            tenant.set_limits(&unlimited).await.map_err(request_error)?;
        }

        let expected = Arc::new(Mutex::new(RowCounter::of(engine.provider)));
        let counter = expected.clone();
        tenant::load(&tenant, password, dump.inspect_ok(move |chunk| counter.lock().feed(chunk)).boxed()).await?;

        let mut restored = RowCounter::of(engine.provider);
        if !restored.is_done {
            let mut dump = tenant.dump_with_counts(true).await.map_err(request_error)?.bytes;
            while !restored.is_done
                && let Some(chunk) = dump.try_next().await.map_err(request_error)?
            {
                restored.feed(&chunk);
            }
        }
        tenant.remove().await.map_err(request_error)?;

        info!(
            app = saved.app,
            provider = engine.provider,
            rows = restored.total(),
            "restored a database into a scratch server"
        );
        expected.lock().difference(&restored).map_or(Ok(()), |text| Err(failure(text)))
    }

    async fn scratch_for(&mut self, engine: &'static Engine) -> Result<Resource> {
        if let Some(scratch) = self.scratch.as_ref().filter(|scratch| scratch.id.instance.engine == engine) {
            return Ok(scratch.resource.clone());
        }
        self.remove_scratch().await?;

        let peers = self.contents.databases.iter().filter(|saved| engine_of(saved) == Some(engine));
        let memory_bytes = peers.filter_map(|saved| saved.options.memory_bytes).max().filter(|_| !engine.can_share);
        let options = ResourceOptions { dedicated: true, memory_bytes, is_scratch: true, ..ResourceOptions::default() };
        let resource = tenant::create(self.api, engine, &options, None).await?;

        let id = TenantId::parse(&resource.external_id).ok_or_else(|| failure("the scratch server has no tenant"))?;
        let (api, leased) = (self.api.clone(), id.clone());
        let lease = tokio::spawn(async move { match tenant::renew_lease(&api, &leased).await {} });
        self.scratch = Some(Scratch { id, resource: resource.clone(), _lease: AbortOnDropHandle::new(lease) });
        Ok(resource)
    }

    async fn remove_scratch(&mut self) -> Result<()> {
        let Some(scratch) = self.scratch.take() else { return Ok(()) };
        tenant::abandon(self.api, &scratch.id).await
    }
}

fn engine_of(saved: &SavedDatabase) -> Option<&'static Engine> {
    Some(TenantId::parse(&saved.external_id)?.instance.engine)
}
