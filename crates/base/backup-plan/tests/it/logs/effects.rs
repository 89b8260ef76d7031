//! The effects of logs. Those on the table do what the controller's SQL does.

use std::collections::BTreeSet;
use std::io::{Error, Result};

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use flynn_backup_plan::logs::{Addition, Archive, Archived, Servers};
use flynn_types::backup::LogMark;
use rand::RngExt as _;
use uuid::Uuid;

use super::server::{Object, Server};
use crate::controller::Controller;
use crate::world::{Fault, Mutation, Part, WRITER, World};

/// A backlog is cut into pieces of this many commits.
const MAX_PIECE_LENGTH: u64 = 6;

fn newest(world: &World, is_base: bool) -> Option<Archived> {
    world.logs.records.iter().filter(|it| it.is_base == is_base).max_by_key(|it| (it.at, it.position)).cloned()
}

fn add(world: &mut World, addition: Addition) -> bool {
    let base = newest(world, true).filter(|_| !world.has(Mutation::BaseSurvivesRecovery));
    let is_forced = !addition.archived.is_base && world.has(Mutation::AnyPieceFits);
    if !is_forced && !addition.fits(newest(world, false).as_ref(), base.as_ref()) {
        return false;
    }

    let Addition { archived, size_bytes, gap, .. } = addition;
    if archived.is_base || gap.is_some() {
        world.note(format!("{archived:?} is added"));
    }
    if let Some((_, reason)) = gap.filter(|_| !world.logs.may_have_gap) {
        world.violate(format!("the archive has a needless gap: {reason}"));
    }

    world.logs.sizes.entry(archived.id).or_insert(size_bytes);
    match world.logs.records.iter_mut().rfind(|it| it.id == archived.id) {
        Some(existing) => existing.at = archived.at,
        None => world.logs.records.push(archived),
    }
    true
}

#[async_trait]
impl Archive for Controller {
    fn random_id(&self) -> Uuid {
        Uuid::from_u128(self.world.lock().rng.random())
    }

    async fn writer(&self) -> Result<String> {
        Ok(WRITER.to_owned())
    }

    async fn newest(&self, _instance: &str, is_base: bool) -> Result<Option<Archived>> {
        self.query(move |world| newest(world, is_base)).await
    }

    async fn records(&self, _instance: &str) -> Result<Vec<Archived>> {
        self.query(|world| world.logs.records.clone()).await
    }

    async fn add(&self, addition: &Addition) -> Result<bool> {
        let addition = addition.clone();
        self.query(move |world| add(world, addition)).await
    }

    async fn forget(&self, id: Uuid) -> Result<()> {
        self.query(move |world| {
            let Some(index) = world.logs.records.iter().position(|it| it.id == id) else { return };
            let record = &world.logs.records[index];
            let is_expired = world.now - record.at > TimeDelta::days(7);
            if record.is_base && !is_expired && world.has(Mutation::BaseSurvivesRecovery) {
                return;
            }

            let record = world.logs.records.remove(index);
            if record.is_base {
                super::invariants::check_forgotten_base(world, &record);
                world.logs.forgotten_bases.push((record.object_name(), world.now));
                world.note(format!("the base copy {id} is forgotten"));
            }
        })
        .await
    }

    async fn set_usable_until(&self, id: Uuid, time: Option<DateTime<Utc>>) -> Result<()> {
        if self.has(Mutation::LostPiecesUnnoticed) {
            return Ok(());
        }
        self.query(move |world| {
            world.note(format!("the base copy {id} is usable until {time:?}"));
            world.logs.records.iter_mut().filter(|it| it.id == id).for_each(|it| it.usable_until = time);
        })
        .await
    }

    async fn is_outgrown(&self, base: &Archived) -> Result<bool> {
        let Archived { id, series, at, .. } = *base;
        self.query(move |world| {
            let pieces = world.logs.records.iter().filter(|it| !it.is_base && it.series == series && it.at > at);
            pieces.map(|piece| world.logs.sizes[&piece.id]).sum::<u64>() > world.logs.sizes[&id]
        })
        .await
    }

    async fn list_objects(&self, _folder: &str) -> Result<BTreeSet<String>> {
        self.request(Part::Store, |world| {
            let mut listing: BTreeSet<_> = world.logs.objects.keys().cloned().collect();
            if world.has(Mutation::UnrecordedObjectsStay) {
                listing = &listing & &world.logs.records.iter().map(Archived::object_name).collect();
            }
            Ok(listing)
        })
        .await
    }

    async fn delete_object(&self, name: &str) -> Result<()> {
        let name = name.to_owned();
        self.request(Part::Store, move |world| {
            world.logs.deletions += usize::from(world.logs.objects.remove(&name).is_some());
            Ok(())
        })
        .await
    }
}

impl Controller {
    async fn ask<T: Send + 'static>(
        &self,
        primary: usize,
        action: impl FnOnce(&mut Server, DateTime<Utc>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.request(Part::Server, move |world| {
            if world.logs.server.origin() != primary {
                return Err(Error::other("the peer is not the primary"));
            }
            let answer = action(&mut world.logs.server, world.now);

            // A primary is most dangerous to lose just after it has answered.
            let is_recovery = world.strikes(Fault::Recoveries, 0.01);
            if is_recovery || world.strikes(Fault::Failovers, 0.01) {
                super::fail_over(world, is_recovery);
            }
            answer
        })
        .await
    }

    async fn upload(&self, archived: &Archived, object: Object) -> Result<()> {
        let name = archived.object_name();
        self.request(Part::Store, move |world| {
            world.logs.objects.insert(name, object);
            Ok(())
        })
        .await
    }
}

#[async_trait]
impl Servers for Controller {
    /// Its origin.
    type Primary = usize;

    fn overwrites_dropped_log(&self, _instance: &str) -> bool {
        let world = self.world.lock();
        world.logs.server.is_postgres && !world.has(Mutation::NoOverwriteCheck)
    }

    async fn primary(&self, _instance: &str) -> Result<usize> {
        self.request(Part::Server, |world| Ok(world.logs.server.origin())).await
    }

    async fn mark(&self, primary: &usize) -> Result<LogMark> {
        let waits_for_sync = !self.has(Mutation::MarkBeforeSync);
        self.ask(*primary, move |server, now| Ok(server.mark(now, waits_for_sync))).await
    }

    async fn continues(&self, primary: &usize, last: &Archived) -> Result<bool> {
        let (origin, position) = (last.origin.clone(), last.position as usize);
        let continues = self.ask(*primary, move |server, _| Ok(server.continues(&origin, position))).await?;
        Ok(continues || self.has(Mutation::AnyPrimaryContinues))
    }

    async fn piece_end(&self, primary: &usize, start: u64, end: u64) -> Result<u64> {
        self.ask(*primary, move |_, _| Ok(end.min(start + MAX_PIECE_LENGTH))).await
    }

    async fn upload_piece(&self, primary: &usize, start: u64, piece: &Archived) -> Result<u64> {
        let end = piece.position;
        let object = self.ask(*primary, move |server, _| server.read(start as usize, end as usize)).await?;
        self.upload(piece, object).await?;
        Ok(end - start)
    }

    /// The log outgrows the copy after two or three days.
    async fn upload_base(&self, primary: &usize, base: &Archived) -> Result<u64> {
        let object = self.ask(*primary, |server, _| Ok(Object::Base(server.log().to_vec()))).await?;
        self.upload(base, object).await?;
        Ok(120)
    }

    async fn hold_log(&self, _instance: &str, position: Option<u64>) {
        let holding = self.request(Part::Server, move |world| {
            if let Some(position) = position {
                world.logs.server.hold = if world.has(Mutation::NoHold) { usize::MAX } else { position as usize };
            }
            Ok(())
        });
        let _ = holding.await; // the peers get the next request
    }
}
