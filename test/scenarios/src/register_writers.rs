//! Runs register writers while a test injects faults.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use flynn_discoverd_client::Revision;
use flynn_harness::{Cluster, wait_until};

use crate::registers::{History, names};
use crate::{Node, SETTLE_TIMEOUT, block_on, wait_until_formed};

const REGISTERS: usize = 4;

/// Runs a writer on every host during `faults`, then heals the network and checks the history.
pub fn with_register_writers(cluster: &Cluster, faults: impl FnOnce(&History)) -> History {
    let history = History::default();
    let stop = AtomicBool::new(false);
    let registers = names(REGISTERS);
    let all: Vec<_> = cluster.hosts().collect();
    thread::scope(|scope| {
        let writers: Vec<_> =
            all.iter().map(|host| scope.spawn(|| history.write_from(*host, &all, &registers, &stop))).collect();
        let first_write = wait_until(SETTLE_TIMEOUT, "writes are acknowledged", || match history.acknowledged() {
            0 => Err(0),
            _ => Ok(()),
        });
        // Stop the writers even if `faults` panics.
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            first_write.unwrap();
            faults(&history);
        }));
        cluster.heal().unwrap();
        stop.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.join().unwrap().unwrap();
        }
        if let Err(panic) = result {
            std::panic::resume_unwind(panic);
        }
    });
    wait_until_formed(cluster, 3, SETTLE_TIMEOUT).unwrap();
    let read = |node: Node<'_>| -> Result<BTreeMap<String, Revision<u64>>, String> {
        let read = |name: &String| Ok(Some((name.clone(), block_on(node.discoverd().document(name).read())?)));
        let found: Result<Vec<_>, flynn_discoverd_client::DiscoverdError> =
            registers.iter().filter_map(|name| read(name).transpose()).collect();
        let found = found.map_err(|err| err.to_string())?;
        Ok(found.into_iter().filter_map(|(name, revision)| Some((name, revision?))).collect())
    };
    let final_state = wait_until(SETTLE_TIMEOUT, "all hosts show the same registers", || {
        let views = all.iter().map(|host| read(Node::of(*host))).collect::<Result<Vec<_>, _>>()?;
        if views.windows(2).all(|pair| pair[0] == pair[1]) { Ok(views[0].clone()) } else { Err(format!("{views:?}")) }
    })
    .unwrap();
    let violations = history.violations(&final_state);
    assert!(
        violations.is_empty(),
        "{} violations, first: {:#?}",
        violations.len(),
        &violations[..violations.len().min(3)]
    );
    history
}
