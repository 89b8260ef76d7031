//! Carries out the plan's actions.

use std::collections::BTreeMap;

use flynn_host_client::Client as HostClient;
use flynn_network::Leases;
use flynn_types::controller::{Volume, volume_meta};
use flynn_types::host::{PullCoordinate, VolumeInfo};
use flynn_types::roster::{Absences, SNAPSHOT_OF, moving_tag};

use crate::plan::{Action, Move, Tags};
use crate::{Lifecycle, LifecycleError, database, lifecycle};

impl Lifecycle {
    pub(crate) async fn execute(&self, action: &Action) -> Result<(), LifecycleError> {
        match action {
            Action::HandOver { service, kind, peer } => {
                database::hand_over(&self.cluster.discoverd, service, kind, peer).await?;
                self.host(&peer.host).await?.stop_job(&peer.job).await?;
            }
            Action::Decommission { app, volume } => {
                self.cluster.controller().await?.decommission_any_volume(app, volume).await?;
            }
            Action::SetTags(tags) => self.set_tags(tags).await?,
            Action::StopJob { host, job } => self.host(host).await?.stop_job(job).await?,
            Action::Copy(current) => {
                let (before, after) = current.marks();
                self.set_tags(&before).await?;
                self.copy(current).await?;
                self.set_tags(&after).await?;
            }
            Action::DiscardCopy { host, volume } => {
                let host = self.host(host).await?;
                destroy(&host, volume).await?;
                host.set_tags(&BTreeMap::from([(moving_tag(volume), String::new())])).await?;
            }
        }
        Ok(())
    }

    async fn set_tags(&self, Tags { host, tags }: &Tags) -> Result<(), LifecycleError> {
        Ok(self.host(host).await?.set_tags(tags).await?)
    }

    async fn copy(&self, current: &Move) -> Result<(), LifecycleError> {
        let (source, target) = (self.host(&current.source).await?, self.host(&current.target).await?);
        let records = self.cluster.controller().await?.volume_list().await?;
        for (volume, copy) in &current.volumes {
            // An earlier attempt may have left it.
            destroy(&target, copy).await?;
            let mut info = VolumeInfo { id: copy.clone(), ..source.volume(volume).await? };
            // Only the controller knows the number of a volume that was adopted or attached to another job.
            let number = records.iter().find(|record| record.id == *volume).and_then(Volume::number);
            info.meta.extend(number.map(|number| (volume_meta::NUMBER.to_owned(), number.to_string())));
            target.create_volume("default", Some(&info)).await?;
            let snapshot_id = source.snapshot_volume(volume).await?.id;
            let from = PullCoordinate { host_id: current.source.clone(), snapshot_id };
            let received = target.pull_snapshot(copy, &from).await;
            source.destroy_volume(&from.snapshot_id).await?;
            target.destroy_volume(&received?.id).await?;
        }
        let jobs = source.jobs(true).await?;
        match jobs.values().map(lifecycle::job).find(|job| job.volumes.iter().any(|id| current.has_source(id))) {
            Some(job) => Err(LifecycleError::Other(format!("job {} used the volume while it was copied", job.id))),
            None => Ok(()),
        }
    }

    /// Frees the subnets of removed hosts.
    pub(crate) async fn release_subnets(&self, absences: &Absences) -> Result<(), LifecycleError> {
        let removed = absences.gone().filter(|host| absences.is_removed(host)).filter_map(|host| host.parse().ok());
        let removed: Vec<_> = removed.collect();
        let forget = |leases: Option<Leases>| {
            let mut leases = leases?;
            (removed.iter().filter(|host| leases.forget(host)).count() > 0).then_some(leases)
        };
        Ok(self.cluster.discoverd.document(flynn_network::lease::SERVICE).update(forget).await.map(drop)?)
    }
}

/// Destroys a volume with its snapshots, if it exists.
async fn destroy(host: &HostClient, id: &str) -> Result<(), LifecycleError> {
    let mut volumes = host.volumes().await?;
    volumes.retain(|volume| volume.id == id || volume.meta.get(SNAPSHOT_OF).is_some_and(|of| of == id));
    volumes.sort_by_key(|volume| volume.id == id);
    for volume in volumes {
        host.destroy_volume(&volume.id).await?;
    }
    Ok(())
}
