//! Proves what a backup has stored: reads it back, restores each database into a scratch server, and compares the counts of rows.

use std::collections::{BTreeMap, BTreeSet};

use flynn_backup::complete::{ITEMS, PLATFORM, check_members};
use flynn_backup_plan::copies::Verdict;
use flynn_core::{ApiState, hosts};
use flynn_destination::copies::ItemData;
use flynn_destination::members;
use flynn_destination::streams::{self, Chunks};
use flynn_instances::load::LoadError;
use flynn_instances::{request_error, tenant};
use flynn_sirenia_client::TenantClient;
use flynn_store::Result;
use flynn_types::backup::{Contents, SavedDatabase};
use flynn_types::controller::Resource;
use flynn_types::engine::{Engine, InstanceName, PLATFORM_SERVER, ResourceOptions, TenantId};
use futures_util::TryStreamExt as _;
use tokio_util::task::AbortOnDropHandle;
use tracing::info;

use crate::failure::failure;
use crate::items::engine_of;
use crate::omissions::{NO_SNAPSHOT, TABLE_HISTORY, UNFINISHED_RESTORE, UNLOGGED_ROWS};
use crate::{job, queries};

/// A single server with one tenant. If this controller dies, the tenant's lease ends, and another controller removes it.
struct Scratch {
    id: TenantId,
    resource: Resource,
    _lease: AbortOnDropHandle<()>,
}

/// Proves the copies of one backup, with one scratch server at a time.
pub(crate) struct Prover {
    api: ApiState,
    databases: Vec<SavedDatabase>,
    scratch: Option<Scratch>,
    /// The reason why an engine's server does not start. Waiting for it again would take minutes for each database.
    broken_engines: BTreeMap<&'static str, String>,
}

pub(crate) async fn prove_platform(api: &ApiState, archive: Chunks, contents: &Contents) -> Result<()> {
    let (mut members, mut seen) = (members::split(archive), BTreeSet::new());
    while let Some((name, bytes)) = members.recv().await.transpose()? {
        if name == PLATFORM {
            let checked = check_platform(api, bytes, contents).await;
            checked.map_err(|err| failure(format!("the platform's databases do not restore: {}", err.message())))?;
        }
        seen.insert(name);
    }

    if !seen.remove(ITEMS) {
        return Err(failure(format!("the backup lacks {ITEMS}")));
    }
    Ok(check_members(contents, &seen)?)
}

async fn check_platform(api: &ApiState, dump: Chunks, contents: &Contents) -> Result<()> {
    let of_apps: u64 = contents.databases.iter().map(|it| it.size_bytes).sum();
    let own = queries::controller_bytes(&mut *api.sql().await?).await?;
    check_room(api, of_apps + own + contents.platform_bytes).await?;

    let mut env = flynn_instances::release_of(&mut *api.sql().await?, "controller").await?.env;
    let database = env.remove("PGDATABASE").unwrap_or_default();
    let output = job::run_tool(api, PLATFORM_SERVER, &["scratch", "prove", &database], &[], dump).await?;
    Ok(output.try_collect::<Vec<_>>().await.map(drop)?)
}

/// A proof must not fill a disk. Any host may get the scratch server, which holds the dump and a log too.
pub(crate) async fn check_room(api: &ApiState, size_bytes: u64) -> Result<()> {
    match hosts::disk_space(api).await?.into_iter().find(|(_, disk)| disk.spare() < 2 * size_bytes) {
        Some((host, _)) => Err(failure(format!("{host} has no room for a scratch copy of {} MB", size_bytes >> 20))),
        None => Ok(()),
    }
}

impl Prover {
    pub(crate) fn new(api: &ApiState, databases: Vec<SavedDatabase>) -> Self {
        Self { api: api.clone(), databases, scratch: None, broken_engines: BTreeMap::new() }
    }

    pub(crate) async fn prove(&mut self, copy: ItemData) -> Verdict {
        let member = copy.member().unwrap_or_default();
        let Some(saved) = copy.contents.databases.first().filter(|saved| !saved.options.cache) else {
            // The checksum is all that a volume or a cache has.
            return match copy.data.try_for_each(|_| std::future::ready(Ok(()))).await {
                Ok(()) => Verdict::Good,
                Err(err) => Verdict::Bad(err.to_string()),
            };
        };

        let (tenant, instance, password) = match Box::pin(self.empty_tenant(saved)).await {
            Ok(prepared) => prepared,
            Err(err) => return Verdict::Untested(err.message()),
        };
        let dump = streams::unpacked(&member, copy.data);
        let checked = tenant::fill(&self.api, instance, &tenant, &password, dump, &saved.limits).await;
        if let Ok(rows) = checked {
            let provider = instance.engine.provider;
            info!(app = saved.app, provider, rows, "restored a database into a scratch server");
        }

        // The next database must not suffer from what this one has done to the server.
        if checked.is_err() || tenant.remove().await.is_err() {
            let _ = self.remove_scratch().await; // its lease ends anyway
        }
        let lacks = |omission: &str| copy.contents.left_out.iter().any(|it| it == omission);
        let lacks_history = copy.contents.left_out.iter().any(|it| it.starts_with(TABLE_HISTORY));
        match checked {
            Ok(_) if lacks(UNFINISHED_RESTORE) => Verdict::Bad(format!("it lacks {UNFINISHED_RESTORE}")),
            Ok(_) if lacks(NO_SNAPSHOT) => Verdict::Untested("it may not be from one moment".to_owned()),
            Ok(_) if lacks(UNLOGGED_ROWS) => Verdict::Untested(format!("it lacks {UNLOGGED_ROWS}")),
            Ok(_) if lacks_history => Verdict::Untested("it lacks the history of system-versioned tables".to_owned()),
            Ok(_) => Verdict::Good,
            Err(LoadError::NoRoom(err)) => Verdict::Untested(err.message()),
            Err(LoadError::Failed(err)) => Verdict::Bad(format!("it does not restore: {}", err.message())),
        }
    }

    /// Returns a tenant of a scratch server, with that server and the password.
    async fn empty_tenant(&mut self, saved: &SavedDatabase) -> Result<(TenantClient, InstanceName, String)> {
        let engine = engine_of(saved)?;
        check_room(&self.api, saved.size_bytes).await?;
        if let Some(reason) = self.broken_engines.get(engine.provider) {
            return Err(failure(reason));
        }
        let resource = match Box::pin(self.scratch_for(engine)).await {
            Ok(resource) => resource,
            Err(err) => return Err(failure(&*self.broken_engines.entry(engine.provider).or_insert(err.message()))),
        };

        let password = resource.env.get(engine.password_variable).cloned().unwrap_or_default();
        let tenant = tenant::client(&self.api, &resource).await?;
        tenant.ensure(&password).await.map_err(request_error)?;
        Ok((tenant, id_of(&resource)?.instance, password))
    }

    async fn scratch_for(&mut self, engine: &'static Engine) -> Result<Resource> {
        if let Some(scratch) = self.scratch.as_ref().filter(|scratch| scratch.id.instance.engine == engine) {
            return Ok(scratch.resource.clone());
        }
        self.remove_scratch().await?;

        let peers = self.databases.iter().filter(|saved| !saved.options.cache && engine_of(saved).ok() == Some(engine));
        let memory_bytes = peers.filter_map(|saved| saved.options.memory_bytes).max().filter(|_| !engine.can_share);
        let options = ResourceOptions { dedicated: true, memory_bytes, is_scratch: true, ..ResourceOptions::default() };
        let resource = tenant::create(&self.api, engine, &options, None).await?;

        let id = id_of(&resource)?;
        let (api, leased) = (self.api.clone(), id.clone());
        let lease = tokio::spawn(async move { match tenant::renew_lease(&api, &leased).await {} });
        self.scratch = Some(Scratch { id, resource: resource.clone(), _lease: AbortOnDropHandle::new(lease) });
        Ok(resource)
    }

    pub(crate) async fn remove_scratch(&mut self) -> Result<()> {
        let Some(scratch) = self.scratch.take() else { return Ok(()) };
        tenant::abandon(&self.api, &scratch.id).await
    }
}

fn id_of(scratch: &Resource) -> Result<TenantId> {
    TenantId::parse(&scratch.external_id).ok_or_else(|| failure("the scratch server has no tenant"))
}
