//! Chooses the volumes for a new blob.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::rows::Volume;

/// Number of hosts that hold each blob, if the cluster has that many.
pub(crate) const REPLICATION_FACTOR: usize = 2;

/// Why a blob cannot be placed now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PlacementError {
    #[error("a file has to be on {needed} hosts, and {up} can take files now")]
    TooFewHosts { needed: usize, up: usize },
    #[error("the disks are full: {needed} hosts must have room for {size} bytes, and {with_space} have")]
    Full { needed: usize, with_space: usize, size: u64 },
}

/// Returns volumes on different hosts for a blob of `size` bytes: the local one if it has room, and the emptiest.
///
/// Unreachable hosts count until they are marked as lost. Otherwise a short outage of one of two hosts would leave new
/// blobs with a single replica.
pub(super) fn choose(volumes: &[Volume], own: Option<Uuid>, size: u64) -> Result<Vec<&Volume>, PlacementError> {
    let hosts: BTreeSet<&str> = volumes.iter().filter(|volume| !volume.lost).map(|volume| &*volume.host).collect();
    let needed = hosts.len().clamp(1, REPLICATION_FACTOR);
    let mut best: BTreeMap<&str, &Volume> = BTreeMap::new();
    let has_room = |volume: &Volume| volume.free > size;
    let rank = |volume: &Volume| (!has_room(volume), Some(volume.id) != own, Reverse(volume.free), volume.id);
    for volume in volumes.iter().filter(|volume| volume.up && !volume.lost) {
        let of_host = best.entry(&volume.host).or_insert(volume);
        if rank(volume) < rank(of_host) {
            *of_host = volume;
        }
    }
    let up = best.len();
    let mut chosen: Vec<&Volume> = best.into_values().filter(|volume| has_room(volume)).collect();
    chosen.sort_by_key(|volume| rank(volume));
    match (up, chosen.len()) {
        (up, _) if up < needed => Err(PlacementError::TooFewHosts { needed, up }),
        (_, with_space) if with_space < needed => Err(PlacementError::Full { needed, with_space, size }),
        _ => {
            chosen.truncate(needed);
            Ok(chosen)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `host:free`, with the suffix `-` for an unreachable host and `!` for a lost one.
    fn volumes(text: &str) -> Vec<Volume> {
        let volume = |(at, word): (usize, &str)| {
            let (host, free) = word.split_once(':').unwrap();
            Volume {
                id: Uuid::from_u128(at as u128),
                host: host.to_owned(),
                address: String::new(),
                key: "".into(),
                free: free.trim_end_matches(['-', '!']).parse().unwrap(),
                up: !free.ends_with(['-', '!']),
                lost: free.ends_with('!'),
            }
        };
        text.split_whitespace().enumerate().map(volume).collect()
    }

    #[test]
    fn a_blob_is_placed_on_two_hosts_if_there_are_two() {
        let full = |needed, with_space| Err(PlacementError::Full { needed, with_space, size: 10 });
        let too_few = |needed, up| Err(PlacementError::TooFewHosts { needed, up });
        for (cluster, own, chosen) in [
            ("", None, too_few(1, 0)),
            ("a:50", Some(0), Ok(vec![0])),
            ("a:50 b:50", Some(1), Ok(vec![1, 0])),
            ("a:50 b:60 c:70", Some(0), Ok(vec![0, 2])),
            ("a:50 b:60 c:70", None, Ok(vec![2, 1])),
            // Another volume of the same host is not a second host.
            ("a:50 a:90", Some(0), Ok(vec![0])),
            ("a:50 a:90 b:20 b:30", Some(0), Ok(vec![0, 3])),
            // Unreachable or lost.
            ("a:50 b:50-", Some(0), too_few(2, 1)),
            ("a:50 b:50!", Some(0), Ok(vec![0])),
            ("a:50 b:50- c:50", Some(0), Ok(vec![0, 2])),
            // Full disks.
            ("a:10", Some(0), full(1, 0)),
            ("a:5 b:50 c:60", Some(0), Ok(vec![2, 1])),
            ("a:50 b:5 c:60", Some(0), Ok(vec![0, 2])),
            ("a:50 b:5", Some(0), full(2, 1)),
        ] {
            let volumes = volumes(cluster);
            let actual = choose(&volumes, own.map(Uuid::from_u128), 10);
            let actual = actual.map(|actual| actual.iter().map(|volume| volume.id.as_u128()).collect());
            assert_eq!(actual, chosen, "{cluster}");
        }
    }
}
