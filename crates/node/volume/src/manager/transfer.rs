//! Sends snapshots to other hosts and receives theirs.

use std::io::{Read, Write};

use flynn_types::host::{SnapshotHave, VolumeInfo, VolumeType};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::SyncIoBridge;

use super::{VolumeManager, now};
use crate::error::VolumeError;
use crate::record::{SnapshotOf, VolumeRecord};

impl VolumeManager {
    /// Returns the names of a volume's snapshots, oldest first. A sender picks the base of an incremental stream from
    /// them.
    pub fn haves(&self, id: &str) -> Result<Vec<SnapshotHave>, VolumeError> {
        self.inner.entry(id)?;
        let names = self.inner.snapshots(id).into_iter().filter_map(|r| r.snapshot);
        Ok(names.map(|s| SnapshotHave { snap_id: s.name }).collect())
    }

    /// Writes a snapshot's stream: incremental from the last of `haves` if that exists here, else full. Fails if `sink`
    /// closes early.
    pub async fn send(
        &self,
        id: &str,
        haves: &[SnapshotHave],
        sink: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Result<(), VolumeError> {
        let permit = self.inner.transfers.clone().acquire_owned().await.map_err(|_| VolumeError::Stopped)?;
        let inner = self.inner.clone();
        let id = id.to_owned();
        let last = haves.last().cloned();
        let out = SyncIoBridge::new(sink);
        let work = move || {
            let _permit = permit;
            let mut out = out;
            let _lock = inner.lock_shared(&id, "it is being sent")?;
            let record = inner.usable(&id)?.record;
            let Some(of) = &record.snapshot else { return Err(VolumeError::NotASnapshot { id }) };
            let base = last.and_then(|have| {
                let siblings = inner.snapshots(&of.volume);
                siblings.into_iter().find(|r| r.snapshot.as_ref().is_some_and(|s| s.name == have.snap_id))
            });
            let base = base.filter(|base| base.info.id != id);
            let _base_lock = base.as_ref().map(|b| inner.lock_shared(&b.info.id, "it is being sent")).transpose()?;
            inner.provider(&record.provider)?.send(&record, base.as_ref(), &mut out)?;
            let done = out.flush().and_then(|()| out.shutdown());
            done.map_err(VolumeError::io("end the stream of", id))
        };
        flynn_tasks::blocking(work).await.map_err(|_| VolumeError::Stopped)?
    }

    /// Reads a snapshot's stream into a volume: its content is replaced, and the snapshot becomes a new volume. A
    /// truncated or invalid stream changes nothing.
    pub async fn receive(
        &self,
        id: &str,
        stream: impl AsyncRead + Send + Unpin + 'static,
    ) -> Result<VolumeInfo, VolumeError> {
        let permit = self.inner.transfers.clone().acquire_owned().await.map_err(|_| VolumeError::Stopped)?;
        let inner = self.inner.clone();
        let id = id.to_owned();
        let mut input = SyncIoBridge::new(stream);
        let work = move || {
            let _permit = permit;
            let _lock = inner.lock_exclusive(&id, "a snapshot is being received")?;
            let record = inner.usable(&id)?.record;
            if record.snapshot.is_some() {
                let reason = "it is a snapshot: only volumes can receive".to_owned();
                return Err(VolumeError::Failed { id, reason });
            }
            let meta = super::volumes::snapshot_meta(&record.info);
            let info =
                VolumeInfo { id: uuid::Uuid::new_v4().to_string(), kind: VolumeType::Data, meta, created_at: now() };
            let provider = inner.provider(&record.provider)?;
            let input: &mut dyn Read = &mut input;
            let received = provider.receive(&record, &info, &inner.snapshots(&id), input)?;
            let of = SnapshotOf { volume: id, name: received.name };
            inner.register(VolumeRecord::new(info.clone(), &record.provider, Some(of)))?;
            Ok(info)
        };
        flynn_tasks::blocking(work).await.map_err(|_| VolumeError::Stopped)?
    }
}
