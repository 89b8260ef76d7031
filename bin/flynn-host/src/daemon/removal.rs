//! The end of a host that an operator has removed from its cluster.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use flynn_discoverd::Discoverd;
use flynn_discoverd_client::Client;
use flynn_durable::AtomicFile;
use flynn_types::roster::{self, Absences};
use futures_util::future::join_all;

use super::options::CONFIG_FILE;
use super::settings::Settings;

const NOTICE: &str = "This host was removed from its cluster. `flynn-host init --peer-ips IPLIST` lets it join one.\n";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the others get to take this host's vote. Of two hosts, both must agree to that.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// The files in the state directory that tie a host to its cluster.
const MEMBERSHIP_FILES: [&str; 2] = ["discoverd.redb", "network-lease.json"];

/// Returns the file beside a configuration file that keeps the daemon from running.
pub(crate) fn marker_beside(config: &Path) -> PathBuf {
    config.with_file_name("removed.txt")
}

fn marker() -> PathBuf {
    marker_beside(&std::env::var_os("FLYNN_HOST_CONFIG").map_or_else(|| CONFIG_FILE.into(), PathBuf::from))
}

pub(super) fn is_marked() -> bool {
    marker().exists()
}

pub(super) fn mark() -> anyhow::Result<()> {
    let path = marker();
    let written =
        path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| AtomicFile::new(&path).write(NOTICE));
    written.with_context(|| format!("write {}", path.display()))
}

/// Waits until the cluster lists this node as removed.
pub(super) async fn wait_until_removed(discoverd: Discoverd, client: Client) {
    let is_removed = |absences: &Absences| absences.removed_nodes.contains(&discoverd.node_id());
    let in_own_copy = async {
        let mut revisions = client.document(roster::SERVICE).watch();
        while !revisions.next().await.is_ok_and(|revision| is_removed(&revision.value)) {}
    };
    // A host that was down at the time gets no more changes.
    let at_others = async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let is_member = discoverd.members().is_some_and(|members| members.contains_key(&discoverd.node_id()));
            // Two hosts that return after a recovery elect a leader of their own, and the survivor is silent to them.
            let others = if is_member { discoverd.silent_member_addresses() } else { discoverd.member_addresses() };
            let copies = others.into_iter().map(async |address| {
                let client = Client::from_list(&format!("http://{address}")).ok()?.with_retry_timeout(Duration::ZERO);
                client.document::<Absences>(roster::SERVICE).read().await.ok()?
            });
            if join_all(copies).await.iter().flatten().any(|revision| is_removed(&revision.value)) {
                return;
            }
        }
    };
    tokio::select! {
        () = in_own_copy => {}
        () = at_others => {}
    }
    let released = async {
        while discoverd.votes() {
            tokio::time::sleep(POLL_INTERVAL / 10).await;
        }
    };
    let _ = tokio::time::timeout(VOTE_TIMEOUT, released).await; // a node may not hear of the last change
}

/// Forgets the cluster, and waits for `flynn-host init`. Volumes stay.
pub(super) async fn wait_for_init(settings: &Settings) -> anyhow::Result<()> {
    super::cleanup::clean_up(settings).await?;
    for path in MEMBERSHIP_FILES.iter().chain(&flynn_membership::FILES).map(|name| settings.state_dir.join(name)) {
        match std::fs::remove_file(&path) {
            Err(err) if err.kind() == ErrorKind::NotFound => {}
            removed => removed.with_context(|| format!("remove {}", path.display()))?,
        }
    }
    tracing::warn!("{}", NOTICE.trim_end());
    flynn_handover::notify(&format!("READY=1\nSTATUS={NOTICE}"));
    while is_marked() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
