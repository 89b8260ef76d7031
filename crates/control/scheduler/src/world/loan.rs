//! The named volumes that a formation's jobs mount beside their owner, which is another app of the same project.

use std::sync::Arc;

use flynn_types::controller::{Release, VolumeState};
use flynn_types::id::AppId;
use flynn_types::project::{BORROWED_VOLUMES, NAMED_VOLUMES, VOLUME_OWNER};

use super::{Formation, Volume, World};
use crate::reason::Reason;

/// The key of a job's metadata with the ids of the volumes that it has borrowed. The next scheduler reads them there.
pub(crate) const BORROWED_IDS: &str = "flynn-borrowed-volumes";

impl Formation {
    pub(crate) fn borrows_volumes(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.release.meta.contains_key(BORROWED_VOLUMES))
    }
}

impl World {
    /// Returns the volumes of the owner's first job that a release asks for. They are on one host.
    pub(crate) fn borrowed_volumes(&self, release: &Release) -> Result<Vec<&Volume>, Reason> {
        let Some(loan) = release.meta.get(BORROWED_VOLUMES) else { return Ok(Vec::new()) };
        let mut words = loan.split(' ');
        let owner = words.next().unwrap_or_default();
        let kind: Arc<str> = words.next().unwrap_or_default().into();
        let app = Arc::new(AppId::new(release.meta.get(VOLUME_OWNER).map_or("", String::as_str)));

        let mut volumes: Vec<&Volume> = Vec::new();
        for name in words {
            // While a drain copies a volume, there are two. As for the owner, the newer one counts.
            let all = self.volumes.created_for(&app, &kind, &format!("{NAMED_VOLUMES}{name}"));
            let own = all.filter(|volume| volume.is_reusable() && volume.number == Some(1));
            let newest = own.max_by_key(|volume| (volume.created_at.is_none(), volume.created_at));

            match newest.filter(|volume| volume.state != VolumeState::Pending) {
                Some(volume) if volumes.iter().all(|other| other.host == volume.host) => volumes.push(volume),
                _ => return Err(Reason::SharedVolume { name: name.to_owned(), owner: owner.to_owned() }),
            }
        }
        Ok(volumes)
    }

    /// Makes the next plan examine the formations that may have borrowed the volume at this path.
    pub(crate) fn mark_borrowers(&mut self, path: &str) {
        if path.starts_with(NAMED_VOLUMES) {
            let borrowers = self.formations.iter().filter(|(_, formation)| formation.borrows_volumes());
            self.dirty.formations.extend(borrowers.map(|(index, _)| index));
        }
    }
}
