//! The addresses that may reach the ports between hosts without being members. In a cluster that has no secret, private
//! addresses may too; and all may if the file is missing, as on hosts that were set up by hand. The installer creates it.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use flynn_discoverd::Discoverd;
use flynn_durable::AtomicFile;
use flynn_membership::Membership;
use flynn_network::{InvalidNet, Ipv4Net, PortGuard, Restriction};
use tracing::warn;

use super::settings::Settings;

const FILE: &str = "/etc/flynn/allowed-addresses.txt";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Takes a network or a single address.
pub(crate) fn parse_network(text: &str) -> Result<Ipv4Net, InvalidNet> {
    if text.contains('/') { text.parse() } else { format!("{text}/32").parse() }
}

/// Whether a whole network lies in one of RFC 1918.
pub(crate) fn is_private(network: Ipv4Net) -> bool {
    network.address().is_private() && network.broadcast().is_private()
}

/// Returns `None` if there is no file.
pub(crate) fn read() -> anyhow::Result<Option<BTreeSet<Ipv4Net>>> {
    let text = match std::fs::read(FILE) {
        Err(err) if err.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => flynn_text::decode(&bytes.with_context(|| format!("read {FILE}"))?)
            .with_context(|| format!("read {FILE}"))?,
    };
    let words = text.lines().flat_map(|line| line.split('#').next().unwrap_or_default().split_whitespace());
    words.map(parse_network).collect::<Result<_, _>>().map(Some).with_context(|| format!("read {FILE}"))
}

pub(crate) fn write(list: &BTreeSet<Ipv4Net>) -> anyhow::Result<()> {
    let text: String = list.iter().map(|network| format!("{network}\n")).collect();
    AtomicFile::new(Path::new(FILE)).write(text).with_context(|| format!("write {FILE}"))
}

/// An unreadable file counts as an empty one.
fn read_or_empty() -> (Option<BTreeSet<Ipv4Net>>, Option<anyhow::Error>) {
    read().map_or_else(|err| (Some(BTreeSet::new()), Some(err)), |list| (list, None))
}

/// Returns the restriction for a cluster without a secret.
fn private_and(list: BTreeSet<Ipv4Net>, hosts: impl Iterator<Item = IpAddr>) -> Restriction {
    let hosts = hosts.filter_map(|address| parse_network(&address.to_string()).ok());
    Restriction::Private { allowed: list.into_iter().chain(hosts).collect() }
}

/// Closes the ports before they open. Keeps the rules of an earlier daemon, which also have the members.
pub(super) async fn restrict_at_start(settings: &Settings) -> anyhow::Result<()> {
    let (Some(list), _) = read_or_empty() else { return Ok(()) };
    let mut guard = PortGuard::new(settings.network_config())?;
    // With a secret, the daemon refuses strangers by itself, and these rules would delay the tunnel.
    if !flynn_membership::has_secret(&settings.state_dir) && !guard.is_restricted().await {
        let restriction = private_and(list, settings.peers.iter().copied());
        guard.restrict(&restriction).await.context("close the ports to public addresses")?;
    }
    Ok(())
}

/// Keeps the firewall and the membership in line with the file and the cluster's members.
pub(super) async fn enforce(
    mut guard: PortGuard,
    peers: Vec<IpAddr>,
    discoverd: Discoverd,
    membership: Arc<Membership>,
) {
    let mut last_error = None;
    loop {
        let (list, mut error) = read_or_empty();
        membership.set_allowed(list.clone().unwrap_or_default());
        let restriction = match membership.member_networks() {
            Some(members) => Some(Restriction::Tunnel { allowed: list.unwrap_or_default(), members }),
            None => {
                let members = discoverd.member_addresses().into_iter().map(|address| address.ip());
                list.map(|list| private_and(list, members.chain(peers.iter().copied())))
            }
        };
        if let Some(restriction) = restriction {
            error = guard.restrict(&restriction).await.err().map(Into::into).or(error);
        }
        let error = error.map(|err| format!("{err:#}"));
        if let Some(err) = error.as_ref().filter(|_| error != last_error) {
            warn!(err, "cannot apply the list of allowed addresses");
        }
        last_error = error;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
