//! The host's id and address. They are chosen at the first start and kept in a file, so that a new host name or a new
//! default route does not make it another host.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use flynn_durable::AtomicFile;
use flynn_types::id::HostId;
use serde::{Deserialize, Serialize};

use super::options::Options;
use super::{external_ip, host_id};

/// The firmware's serial number of the machine. Virtual machines that are made from one disk image differ in it.
const MACHINE_UUID: &str = "/sys/class/dmi/id/product_uuid";

/// The content of `identity.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) id: HostId,
    pub(super) external_ip: Ipv4Addr,
    /// The interface that had the address.
    pub(super) device: Option<String>,
    /// `None` where the firmware has no UUID.
    machine: Option<String>,
}

impl Identity {
    /// Returns the recorded address with its interface.
    pub(super) fn address(&self) -> (Ipv4Addr, Option<&str>) {
        (self.external_ip, self.device.as_deref())
    }

    /// Returns `None` before the first start, and after a version that wrote no file.
    pub(super) fn load(options: &Options) -> anyhow::Result<Option<Self>> {
        let path = path(options);
        match std::fs::read(&path) {
            Err(err) if err.kind() == ErrorKind::NotFound => Ok(None),
            json => json
                .and_then(|json| Ok(serde_json::from_slice(&json)?))
                .with_context(|| format!("read {}", path.display())),
        }
    }

    /// Returns the identity for this start. Options take precedence over the file.
    pub(super) async fn choose(options: &Options) -> anyhow::Result<Self> {
        let recorded = Self::load(options)?;
        if !options.clean_up && recorded.as_ref().is_some_and(Self::is_of_another_machine) {
            let finding = flynn_check::Finding::of_copied_state(&options.state_dir());
            bail!("{}: {}", finding.problem, finding.remedy);
        }
        let external_ip = external_ip::choose(options, recorded.as_ref().map(Self::address))?;
        let id = match (&options.id, &recorded) {
            (Some(id), _) => id.clone(),
            (None, Some(recorded)) => recorded.id.to_string(),
            (None, None) => host_id::choose(options, external_ip).await?,
        };
        ensure!(!id.contains('-'), "host id must not contain dashes");
        Ok(Self {
            id: id.parse().with_context(|| format!("invalid host id {id:?}"))?,
            external_ip,
            device: external_ip::device_of(external_ip),
            machine: machine_uuid(),
        })
    }

    /// Writes only a change, so that a host with a full disk starts.
    pub(super) fn save(&self, options: &Options) -> anyhow::Result<()> {
        if Self::load(options)?.as_ref() == Some(self) {
            return Ok(());
        }
        let (path, json) = (path(options), serde_json::to_vec_pretty(self)?);
        let written = options.create_state_dir().and_then(|()| AtomicFile::new(&path).write(json));
        written.with_context(|| format!("write {}", path.display()))
    }

    /// Whether the state was written on other hardware. A copy would use the Raft identity of its original.
    pub(super) fn is_of_another_machine(&self) -> bool {
        self.machine.as_ref().zip(machine_uuid()).is_some_and(|(recorded, own)| *recorded != own)
    }
}

/// Records that the state belongs to this machine.
pub(crate) fn adopt_state(options: &Options) -> anyhow::Result<()> {
    Identity::load(options)?.map_or(Ok(()), |identity| Identity { machine: machine_uuid(), ..identity }.save(options))
}

fn path(options: &Options) -> PathBuf {
    options.state_dir().join("identity.json")
}

fn machine_uuid() -> Option<String> {
    // Firmware and kernel versions disagree about the case and about the byte order of the first three groups.
    let uuid = std::fs::read_to_string(MACHINE_UUID).ok()?.trim().parse::<uuid::Uuid>().ok()?;
    let swapped = uuid::Uuid::from_bytes_le(uuid.into_bytes());
    Some(uuid.min(swapped).to_string())
}
