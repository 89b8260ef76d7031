//! Makes one node a cluster of its own, after a majority of the nodes is gone for good.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;

use openraft::storage::RaftLogStorage as _;
use openraft::{CommittedLeaderId, EntryPayload, LogId, Membership, Vote};

use super::log_store::encode;
use super::open::{OpenMode, Store, open};
use super::writer::{Write, key};
use super::{Entry, Member};
use crate::Config;

/// Appends a membership of only this node to the log of a closed store. At its next start, the node elects itself and commits
/// all entries that it has.
///
/// The node gets a new id, so it refuses the messages of its former peers. The call does nothing unless the store still has
/// the id `old_node`, and is therefore safe to repeat.
pub async fn continue_alone(config: &Config, old_node: u64) -> io::Result<()> {
    let path = config.store.clone();
    let opened = flynn_tasks::blocking(move || open(&path, OpenMode::InPlace)).await?;
    let Store { mut log, node, thread } = opened.map_err(io::Error::other)?;

    if node == old_node {
        let last = log.get_log_state().await.map_err(io::Error::other)?.last_log_id.unwrap_or_default();
        let vote = log.read_vote().await.map_err(io::Error::other)?.unwrap_or_default();
        let term = vote.leader_id.term.max(last.leader_id.term) + 1;

        let new_node = rand::random_range(1..=u64::MAX);
        let member = Member { addr: config.advertise.to_string(), host: config.host_id.clone() };
        let membership = Membership::new(vec![[new_node].into()], BTreeMap::from([(new_node, member)]));
        let log_id = LogId::new(CommittedLeaderId::new(term, new_node), last.index + 1);
        let entry = Entry { log_id, payload: EntryPayload::Membership(membership) };

        let transaction = vec![
            Write::Append(vec![(log_id.index, encode(&entry)?)]),
            Write::Metadata(key::COMMITTED, encode(&Some(log_id))?),
            Write::Metadata(key::VOTE, encode(&Vote::new(term, new_node))?),
            Write::Metadata(key::NODE_ID, encode(&new_node)?),
            Write::Metadata(key::PEERS, encode(&BTreeSet::<SocketAddr>::new())?),
        ];
        log.writer.write(transaction).await?;
    }

    // The file stays locked until its writer has ended.
    drop(log);
    flynn_tasks::blocking(move || thread.join()).await?.map_err(|_| io::Error::other("the store's writer panicked"))
}
