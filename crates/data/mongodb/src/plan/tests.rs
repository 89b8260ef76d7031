use super::*;
use crate::replica_set::MemberState::{Primary, Recovering, Secondary, Unreachable};

fn id(name: char) -> PeerId {
    PeerId(name.to_string())
}

fn instance(name: char) -> Instance {
    let meta = [(ID_KEY.0.clone(), name.to_string())].into();
    Instance { index: name.into(), ..Instance::new("tcp", &format!("{name}:27017"), meta) }
}

/// A capital letter stands for a voter.
fn member((name, state): (char, MemberState)) -> Member {
    Member { id: id(name), votes: name.is_uppercase(), state, applied_term: 5, ..Member::default() }
}

/// Returns the world of the primary `A`, which has published its set.
fn primary(registered: &str, others: &[(char, MemberState)]) -> World {
    let others = others.iter().copied().map(member).collect();
    let set = ReplicaSet { term: 5, me: member(('A', Primary)), others, ..ReplicaSet::default() };
    let mut world = World { id: id('A'), volume_generation: 2, set: Some(set.clone()), ..World::default() };
    world.view.peers = registered.chars().map(instance).collect();

    let first = ClusterState { generation: 1, ..ClusterState::default() };
    world.view.cluster = Some(world.describe(&set, &instance('A'), &first));
    world
}

#[test]
fn a_voter_is_replaced_only_by_a_member_that_has_caught_up() {
    let sync = ('B', Secondary);
    for (registered, others, expected) in [
        ("AB", vec![sync, ('C', Unreachable)], None),
        ("ABd", vec![sync, ('C', Unreachable)], Some(Change::Add(id('d')))),
        ("ABd", vec![sync, ('C', Unreachable), ('d', Recovering)], None),
        ("ABd", vec![sync, ('C', Secondary), ('d', Secondary)], None),
        ("ABCd", vec![sync, ('C', Unreachable), ('d', Secondary)], None),
        ("ABd", vec![sync, ('C', Unreachable), ('d', Secondary)], Some(Change::Remove(id('C')))),
        ("ABd", vec![sync, ('d', Secondary)], Some(Change::GiveVote(id('d')))),
        ("AB", vec![sync, ('d', Unreachable)], Some(Change::Remove(id('d')))),
    ] {
        assert_eq!(
            primary(registered, &others).next_step(),
            expected.map(Step::Reconfigure),
            "{registered} {others:?}"
        );
    }
}

#[test]
fn a_singleton_accepts_only_the_peers_of_a_scale_out() {
    for (singleton, registered, accepts) in [(true, "Abc", false), (false, "Ab", false), (false, "Abc", true)] {
        let mut world = World { singleton, ..primary(registered, &[]) };
        world.view.cluster.as_mut().unwrap().singleton = true;

        assert_eq!(world.next_step(), accepts.then(|| Step::Reconfigure(Change::Add(id('b')))));
    }
}

#[test]
fn a_deposed_primary_does_not_publish() {
    let mut world = primary("ABC", &[('B', Secondary), ('C', Secondary)]);
    let state = world.view.cluster.as_mut().unwrap();
    (state.init_wal, state.primary) = ("6".to_owned(), Some(instance('B')));

    assert_eq!(world.next_step(), None);
}

#[test]
fn a_set_that_has_existed_is_not_initiated_again() {
    let emptied = World { set: None, volume_generation: 0, ..primary("A", &[]) };
    assert_eq!(emptied.next_step(), None);

    let mut without_state = primary("A", &[]);
    without_state.view.cluster = None;
    assert_eq!(without_state.next_step(), None);
}

#[test]
fn only_the_survivor_of_a_current_recovery_uses_force() {
    let mut world = primary("AB", &[('B', Unreachable), ('C', Unreachable)]);
    let recovery = flynn_sirenia::continue_alone(&world.view.cluster.unwrap(), instance('A'), Default::default());
    world.view.cluster = Some(recovery);
    assert!(!world.is_given_up() && World { id: id('B'), ..world.clone() }.is_given_up());

    world.volume_generation = 4;
    assert_eq!(world.next_step(), Some(Step::Reconfigure(Change::ContinueAlone)));
    world.volume_generation = 5;
    assert_eq!(world.next_step(), None);
}
