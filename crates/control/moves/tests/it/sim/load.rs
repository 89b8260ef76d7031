//! A database server and its disk, for the real load. The dumps have MySQL's format, with one line for each row.

use async_trait::async_trait;
use flynn_destination::streams::{self, Chunks};
use flynn_instances::load::{self, Disks, Target};
use flynn_store::{Error, Result};
use flynn_types::database::DatabaseLimits;
use flynn_types::engine::Engine;
use futures_util::TryStreamExt as _;

use super::Mutation;
use super::effects::{next_tick, permanent, transient};
use super::invariants::ROOM;
use super::world::{BACKUP, ORIGINAL, RESERVE_ROWS, Rows, SharedWorld, Tenant, own_limits};

pub(super) const TENANT_LEASE_TICKS: u64 = 100;
/// Every dump has more rows.
const DEFAULT_SIZE_LIMIT: u64 = 2;
/// The load of a large dump takes no more ticks than this, so that it ends within its lease.
const MAX_LOAD_TICKS: usize = 8;

/// Follows `flynn_instances::tenant::create_as`.
pub(super) async fn create_tenant(world: &SharedWorld, id: &str) -> Result<()> {
    let lease = |ticks| {
        let mut world = world.lock();
        let now = world.now;
        world.records.remove_at(id, now + ticks, now);
    };

    lease(TENANT_LEASE_TICKS);
    next_tick().await;
    world.lock().tenants.insert(id.to_owned(), Tenant::default());
    next_tick().await;
    if !world.lock().is_mutated(Mutation::NoSecondLease) {
        lease(TENANT_LEASE_TICKS);
    }

    let rows = {
        let world = world.lock();
        if world.is_restore { BACKUP } else { world.tenants[ORIGINAL].rows }
    };
    let server = Server { world, id, dumped: rows };
    let filled = load::fill(&server, &server, dump_of(rows), &own_limits()).await;
    if filled.is_err() {
        lease(0);
    }
    filled.map(drop).map_err(Error::from)
}

fn dump_of(rows: Rows) -> Chunks {
    let mut text = "-- Dumping data for table `orders`\n".to_owned();
    text.extend(
        (0..Rows::BITS - rows.leading_zeros()).filter(|row| rows >> row & 1 == 1).map(|row| format!("({row}\n")),
    );
    streams::from_bytes(text + "UNLOCK TABLES;\n")
}

struct Server<'a> {
    world: &'a SharedWorld,
    id: &'a str,
    dumped: Rows,
}

impl Server<'_> {
    fn with_tenant<T>(&self, request: impl FnOnce(&mut Tenant) -> T) -> Result<T> {
        let mut world = self.world.lock();
        if world.fault(80, "the server of the copy fails over") {
            return Err(transient("no primary"));
        }
        world.tenants.get_mut(self.id).map(request).ok_or_else(|| permanent("no such tenant"))
    }

    /// Each batch takes the room of one row.
    fn insert(&self, batch: &[u32]) -> Result<()> {
        let mut world = self.world.lock();
        let has_room = world.free_rows > 0;
        world.require(has_room, ROOM, "the live database cannot write");
        world.free_rows = world.free_rows.saturating_sub(1);
        let lost = usize::from(world.fault(60, "the load loses a row"));
        drop(world);

        let is_within_limit = self.with_tenant(|tenant| {
            batch[lost..].iter().for_each(|row| tenant.rows |= 1 << row);
            let limit = tenant.limits.size_bytes.unwrap_or(DEFAULT_SIZE_LIMIT);
            limit == 0 || u64::from(tenant.rows.count_ones()) <= limit
        })?;
        if is_within_limit { Ok(()) } else { Err(permanent("the database is too large")) }
    }
}

#[async_trait]
impl Target for Server<'_> {
    fn engine(&self) -> &Engine {
        &Engine::MARIADB
    }

    async fn set_limits(&self, limits: &DatabaseLimits) -> Result<()> {
        next_tick().await;
        let ignoring = if *limits == own_limits() { Mutation::LimitsNotApplied } else { Mutation::LimitsNotLifted };
        if self.world.lock().is_mutated(ignoring) {
            return Ok(());
        }
        self.with_tenant(|tenant| tenant.limits = *limits)
    }

    async fn load(&self, dump: Chunks) -> Result<()> {
        let text = String::from_utf8(dump.try_collect::<Vec<_>>().await?.concat()).unwrap();
        let rows: Vec<u32> = text.lines().filter_map(|line| line.strip_prefix('(')?.parse().ok()).collect();
        for batch in rows.chunks(rows.len().div_ceil(MAX_LOAD_TICKS)) {
            next_tick().await;
            self.insert(batch)?;
        }
        Ok(())
    }

    async fn dump_with_counts(&self) -> Result<Chunks> {
        next_tick().await;
        let rows = self.with_tenant(|tenant| tenant.rows)?;
        Ok(dump_of(if self.world.lock().is_mutated(Mutation::NoVerification) { self.dumped } else { rows }))
    }
}

#[async_trait]
impl Disks for Server<'_> {
    async fn check_room(&self) -> Result<()> {
        let world = self.world.lock();
        let has_room = world.free_rows >= RESERVE_ROWS || world.is_mutated(Mutation::NoRoomCheck);
        if has_room { Ok(()) } else { Err(permanent("no room")) }
    }

    async fn wait_until_full(&self) -> Error {
        loop {
            next_tick().await;
            let is_measured = !self.world.lock().is_mutated(Mutation::NoRoomCheckDuringLoad);
            if is_measured && let Err(err) = self.check_room().await {
                return err;
            }
        }
    }
}
