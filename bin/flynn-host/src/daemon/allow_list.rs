//! The public addresses that may reach the ports between hosts. Without the file, all may, as on hosts that were set up
//! by hand. The installer creates it.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use flynn_discoverd::Discoverd;
use flynn_durable::AtomicFile;
use flynn_network::{InvalidNet, Ipv4Net, PublicAccess};
use tracing::warn;

use super::settings::Settings;

const FILE: &str = "/etc/flynn/allowed-addresses.txt";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Takes a network or a single address.
pub(crate) fn parse_network(text: &str) -> Result<Ipv4Net, InvalidNet> {
    if text.contains('/') { text.parse() } else { format!("{text}/32").parse() }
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

/// Returns the list with these addresses, or `None` if there is no file. An unreadable file allows only these addresses.
fn allowed(addresses: impl Iterator<Item = IpAddr>) -> (Option<BTreeSet<Ipv4Net>>, Option<anyhow::Error>) {
    let (list, err) = read().map_or_else(|err| (Some(BTreeSet::new()), Some(err)), |list| (list, None));
    let addresses = addresses.filter_map(|address| parse_network(&address.to_string()).ok());
    (list.map(|list| list.into_iter().chain(addresses).collect()), err)
}

/// Closes the ports before they open. Keeps the rules of an earlier daemon, which also have the members.
pub(super) async fn restrict_at_start(settings: &Settings) -> anyhow::Result<()> {
    let (Some(allowed), _) = allowed(settings.peers.iter().copied()) else { return Ok(()) };
    let mut access = PublicAccess::new(settings.network_config())?;
    if !access.is_restricted().await {
        access.restrict(&allowed).await.context("close the ports to public addresses")?;
    }
    Ok(())
}

/// Keeps the firewall in line with the file and the cluster's members.
pub(super) async fn enforce(mut access: PublicAccess, peers: Vec<IpAddr>, discoverd: Discoverd) {
    let mut last_error = None;
    loop {
        let members = discoverd.member_addresses().into_iter().map(|address| address.ip());
        let (allowed, mut error) = allowed(members.chain(peers.iter().copied()));
        if let Some(allowed) = allowed {
            error = access.restrict(&allowed).await.err().map(Into::into).or(error);
        }
        let error = error.map(|err| format!("{err:#}"));
        if let Some(err) = error.as_ref().filter(|_| error != last_error) {
            warn!(err, "cannot apply the list of allowed addresses");
        }
        last_error = error;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
