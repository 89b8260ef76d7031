//! The store against openraft's own suite.

use std::sync::Arc;

use openraft::testing::{StoreBuilder, Suite};

use super::log_store::LogStore;
use super::open::{OpenMode, open};
use super::state_machine::StateMachine;
use super::{StorageError, TypeConfig};
use crate::replica::Replica;

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, tempfile::TempDir> for Builder {
    async fn build(&self) -> Result<(tempfile::TempDir, LogStore, StateMachine), StorageError> {
        let directory = tempfile::tempdir().unwrap();
        let store = open(&directory.path().join("raft.redb"), OpenMode::InPlace).unwrap();
        let machine = StateMachine::new(Replica::new(), store.log.clone()).unwrap();
        Ok((directory, store.log, machine))
    }
}

#[test]
fn the_store_passes_the_openraft_suite() {
    Suite::test_all(Builder).unwrap();
}

#[test]
fn a_store_keeps_its_node_id_and_a_new_one_has_another() {
    let directory = tempfile::tempdir().unwrap();
    let id_of = |name: &str| {
        let store = open(&directory.path().join(name), OpenMode::InPlace).unwrap();
        let database = Arc::downgrade(&store.log.database);
        let node = store.node;
        drop(store.log);
        store.thread.join().unwrap();
        assert!(database.upgrade().is_none(), "the file is closed");
        node
    };
    let (a, b) = (id_of("a"), id_of("b"));
    assert_ne!(a, b);
    assert_eq!((a, b), (id_of("a"), id_of("b")));
}
