//! Writes a new blob to all of its replicas concurrently.

use bytes::Bytes;
use futures_util::future::join_all;
use tracing::warn;
use uuid::Uuid;

use super::peer::Upload;
use super::rows::Volume;
use super::{Volumes, placement, rows};
use crate::backend::local;
use crate::error::Error;

/// A blob that is being written. Dropping it before [`Writer::finish`] discards the data.
#[derive(Debug)]
pub(crate) struct Writer {
    volumes: Volumes,
    object: Uuid,
    size: u64,
    /// The number of replicas required for success.
    needed: usize,
    replicas: Vec<Replica>,
    /// Volumes that have failed, and why the last one did.
    failed: Vec<Uuid>,
    failure: Option<Error>,
}

#[derive(Debug)]
struct Replica {
    volume: Uuid,
    host: String,
    file: Sink,
}

#[derive(Debug)]
enum Sink {
    Local(local::Writer),
    Peer(Upload),
}

impl Volumes {
    /// Starts writing a blob. `size` is 0 if unknown.
    pub(crate) async fn create(&self, object: Uuid, size: u64) -> Result<Writer, Error> {
        let all = rows::volumes(&self.shared.pool, &self.shared.name).await?;
        let chosen = placement::choose(&all, self.own_id(), size)?;
        let ids: Vec<Uuid> = chosen.iter().map(|volume| volume.id).collect();
        rows::reserve(&self.shared.pool, object, &ids).await?;
        let mut replicas = Vec::with_capacity(chosen.len());
        for volume in &chosen {
            replicas.push(self.create_replica(volume, object).await?);
        }
        let volumes = self.clone();
        let needed = chosen.len();
        Ok(Writer { volumes, object, size: 0, needed, replicas, failed: Vec::new(), failure: None })
    }

    async fn create_replica(&self, volume: &Volume, object: Uuid) -> Result<Replica, Error> {
        let file = match self.shared.own.get().filter(|own| own.id == volume.id) {
            Some(own) => Sink::Local(own.files.create(object).await?),
            None => Sink::Peer(self.shared.peers.upload(volume, object)),
        };
        Ok(Replica { volume: volume.id, host: volume.host.clone(), file })
    }
}

impl Writer {
    /// Writes to all replicas concurrently and drops those that fail. Returns the last error if none is left.
    pub(crate) async fn write(&mut self, chunk: Bytes) -> Result<(), Error> {
        self.size += chunk.len() as u64;
        let writes = self.replicas.iter_mut().map(|replica| async {
            match &mut replica.file {
                Sink::Local(writer) => writer.write(chunk.clone()).await,
                Sink::Peer(upload) => upload.write(chunk.clone()).await,
            }
        });
        let written = join_all(writes).await;
        let replicas = std::mem::take(&mut self.replicas);
        for (replica, written) in replicas.into_iter().zip(written) {
            match written {
                Ok(()) => self.replicas.push(replica),
                Err(err) => self.fail(replica.volume, &replica.host, err),
            }
        }
        if self.replicas.is_empty() { Err(self.last_failure()) } else { Ok(()) }
    }

    /// Waits until the blob is on disk on enough hosts. For each failed replica, another host copies the blob from a
    /// complete one.
    pub(crate) async fn finish(mut self) -> Result<(), Error> {
        let finishes = std::mem::take(&mut self.replicas).into_iter().map(async |replica| {
            let result = match replica.file {
                Sink::Local(writer) => writer.finish().await,
                Sink::Peer(upload) => upload.finish().await,
            };
            (replica.volume, replica.host, result)
        });
        let mut complete = Vec::new();
        for (volume, host, result) in join_all(finishes).await {
            match result {
                Ok(()) => complete.push(volume),
                Err(err) => self.fail(volume, &host, err),
            }
        }
        let pool = &self.volumes.shared.pool;
        let mut replicas = rows::record_upload(pool, self.object, &complete).await?;
        while replicas < self.needed {
            if replicas == 0 || !self.replace_replica(&complete).await? {
                return Err(self.last_failure());
            }
            replicas += 1;
        }
        Ok(())
    }

    /// Makes one more host copy the blob from the complete replicas. Returns whether any host succeeded.
    async fn replace_replica(&mut self, complete: &[Uuid]) -> Result<bool, Error> {
        let shared = &self.volumes.shared;
        let all = rows::volumes(&shared.pool, &shared.name).await?;
        let hosts: Vec<&str> = all.iter().filter(|it| complete.contains(&it.id)).map(|it| &*it.host).collect();
        let free = all.iter().filter(|it| it.up && it.free > self.size && !hosts.contains(&&*it.host));
        let next = free.filter(|it| !self.failed.contains(&it.id)).max_by_key(|it| it.free);
        let Some(volume) = next.cloned() else { return Ok(false) };
        rows::reserve(&shared.pool, self.object, &[volume.id]).await?;
        let restored = match shared.own.get().filter(|own| own.id == volume.id) {
            Some(own) => self.volumes.restore(own, self.object, None).await,
            None => shared.peers.restore(&volume, self.object).await,
        };
        let restored = restored.and_then(|stored| {
            let host = volume.host.clone();
            let size = self.size;
            if stored == size { Ok(()) } else { Err(Error::Truncated { host, size, stored }) }
        });
        rows::record_restore(&shared.pool, self.object, volume.id, restored.is_ok()).await?;
        match restored {
            Ok(()) => Ok(true),
            Err(err) => {
                self.fail(volume.id, &volume.host, err);
                Box::pin(self.replace_replica(complete)).await
            }
        }
    }

    fn fail(&mut self, volume: Uuid, host: &str, err: Error) {
        warn!(object = %self.object, host, err = &err as &dyn std::error::Error, "cannot write a replica");
        self.failed.push(volume);
        self.failure = Some(err);
    }

    fn last_failure(&mut self) -> Error {
        self.failure.take().unwrap_or(Error::Unreachable { object: self.object })
    }
}
