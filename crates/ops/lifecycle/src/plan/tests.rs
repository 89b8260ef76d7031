//! Plans for small clusters, with the actions applied as hosts and the scheduler would.

use flynn_inventory::{Inventory, PeerData};
use flynn_types::controller::VolumeState;
use flynn_types::host::VolumeInfo;
use flynn_types::inventory::DataRecords;
use flynn_types::roster::{Absence, moving_tag};
use flynn_types::time::GoTime;
use serde_json::json;

use super::*;
use crate::inventory::volume_record;
use crate::view::Host;

const DEDICATED: &str = "flynn-valkey-8-0000000a";

/// Returns hosts `a`, `b`, … with a primary, a sync and an async on the first three. `a` drains.
fn cluster(hosts: &[&str]) -> View {
    let mut view = without_jobs(hosts);
    let database = Some("pg".to_owned());
    view.processes.push(Process { app: "pg".into(), kind: "peer".into(), count: 3, database, ..Process::default() });
    let peers = [("a", Role::Primary), ("b", Role::Sync), ("c", Role::Async)].map(|(host, role)| {
        add_volume(&mut view, host, &format!("pg-{host}"), "pg", "peer");
        Peer { host: host.into(), role, is_ready: true, ..Peer::default() }
    });
    view.databases.push(Database {
        service: "pg".into(),
        desired_peers: 3,
        peers: peers.into(),
        ..Database::default()
    });
    view
}

/// Returns a cluster in which only `box.web` with its volume is left on `a`.
fn with_box() -> View {
    let mut view = cluster(&["a", "b", "c"]);
    view.databases[0].peers[0].role = Role::Async;
    view.databases[0].peers[2].role = Role::Primary;
    view.processes.push(Process { app: "box".into(), kind: "web".into(), count: 1, ..Process::default() });
    add_volume(&mut view, "a", "data", "box", "web");
    let job = Job { id: "a-1".into(), app: "box".into(), kind: "web".into(), volumes: vec!["data".into()] };
    host(&mut view, "a").jobs.push(job);
    view
}

fn host<'a>(view: &'a mut View, id: &str) -> &'a mut Host {
    view.hosts.get_mut(id).unwrap()
}

fn set_draining(view: &mut View, id: &str, is_draining: bool) {
    (host(view, id).is_draining, host(view, id).takes_jobs) = (is_draining, !is_draining);
}

fn add_volume(view: &mut View, host_id: &str, id: &str, app: &str, kind: &str) {
    host(view, host_id).volumes.push(VolumeInfo { id: id.into(), ..VolumeInfo::default() });
    let (host_id, app_id, job_type) = (host_id.into(), app.into(), kind.into());
    view.volumes.push(Volume {
        id: id.into(),
        host_id,
        app_id,
        job_type,
        state: VolumeState::Created,
        ..Volume::default()
    });
    take_inventory(view);
}

/// The resource in [`DEDICATED`] is deleted.
fn take_inventory(view: &mut View) {
    let mut records: DataRecords = serde_json::from_value(json!({
        "apps": [{ "id": "box", "name": "box" }, { "id": DEDICATED, "name": DEDICATED, "is_system": true }],
        "databases": [{ "id": "keys", "server": DEDICATED, "app_ids": ["box"], "deleted_at": "2030-01-01T00:00:00Z" }],
    }))
    .unwrap();
    records.volumes = view.volumes.iter().map(volume_record).collect();
    view.inventory = Inventory::new(&records);
}

/// Returns a cluster without any job or volume. `a` drains.
fn without_jobs(hosts: &[&str]) -> View {
    let hosts = hosts.iter().map(|id| ((*id).to_owned(), Host { takes_jobs: true, ..Host::default() })).collect();
    let mut view = View { hosts, ..View::default() };
    set_draining(&mut view, "a", true);
    view
}

fn apply(view: &mut View, action: Action) {
    match action {
        Action::SetTags(Tags { host: id, tags }) => {
            host(view, &id).tags.extend(tags);
            host(view, &id).tags.retain(|_, value| !value.is_empty());
        }
        Action::StopJob { host: id, job } => host(view, &id).jobs.retain(|it| it.id != job),
        Action::Copy(current) => {
            assert!(view.hosts["a"].jobs.is_empty(), "the job still writes");
            let (before, after) = current.marks();
            apply(view, Action::SetTags(before));
            let source = view.volumes.iter().find(|volume| current.has_source(&volume.id)).unwrap().clone();
            add_volume(view, &current.target, &current.volumes[0].1, &source.app_id, &source.job_type);
            apply(view, Action::SetTags(after));
        }
        Action::Decommission { volume, .. } => {
            view.volumes.iter_mut().find(|it| it.id == volume).unwrap().decommissioned_at = Some(GoTime::default());
            take_inventory(view);
        }
        other => panic!("{other:?}"),
    }
}

/// Applies at most `limit` actions, and returns the text of the next step.
fn run(view: &mut View, limit: usize) -> String {
    for _ in 0..limit {
        let Some(action) = drain(view, "a").and_then(|step| step.action) else { break };
        apply(view, action);
    }
    drain(view, "a").map(|step| step.progress.text).unwrap_or_default()
}

/// Returns the hosts on which a job of `box` could start.
fn usable(view: &View) -> Vec<&str> {
    let is_free = |volume: &&Volume| !view.hosts[&volume.host_id].tags.contains_key(&moving_tag(&volume.id));
    view.live_volumes().filter(|volume| volume.app_id == "box").filter(is_free).map(|volume| &*volume.host_id).collect()
}

#[test]
fn a_peer_hands_over_and_gets_a_new_volume_only_on_a_host_without_one() {
    let mut view = cluster(&["a", "b", "c"]);
    assert_eq!(run(&mut view, 0), "the primary of pg hands over");
    view.databases[0].peers[2].is_ready = false;
    assert_eq!(run(&mut view, 0), "waiting: pg has 2 of 3 peers");

    let mut view = cluster(&["a", "b", "c", "d"]);
    assert_eq!(run(&mut view, 1), "the primary of pg hands over");
    assert!(view.live_volumes().all(|volume| volume.host_id != "a"));
}

/// Returns a cluster whose primary and async share `a`, while `c` is free. The async's volume is listed first.
fn with_two_peers_on_one_host() -> View {
    let mut view = cluster(&["a", "b", "c"]);
    view.volumes.retain(|volume| volume.host_id == "b");
    for (position, name) in [(2, "async"), (0, "primary")] {
        add_volume(&mut view, "a", name, "pg", "peer");
        view.volumes.last_mut().unwrap().job_id = Some(format!("{name}-job"));
        let peer = &mut view.databases[0].peers[position];
        (peer.host, peer.job) = ("a".into(), format!("a-{name}-job"));
    }
    view
}

fn live_volume_ids(view: &View) -> Vec<&str> {
    view.live_volumes().map(|volume| volume.id.as_str()).collect()
}

#[test]
fn an_operator_drains_a_host_with_two_peers_and_only_one_moves_to_the_free_host() {
    let mut view = with_two_peers_on_one_host();
    add_volume(&mut view, "a", "left-by-a-failed-start", "pg", "peer");

    let mut with_late_record = view.clone();
    with_late_record.databases[0].peers[2].job = "a-restarted".into();
    assert_eq!(run(&mut with_late_record, 0), "waiting: the volume of a new pg peer is not recorded yet");

    assert_eq!(run(&mut view, 2), "the primary of pg hands over");
    assert_eq!(live_volume_ids(&view), ["pg-b", "async"]);

    // The same peer goes on after the roles have changed.
    view.databases[0].peers.swap(0, 2);
    (view.databases[0].peers[0].role, view.databases[0].peers[2].role) = (Role::Primary, Role::Async);
    assert_eq!(run(&mut view, 0), "the async of pg hands over");
}

#[test]
fn an_operator_drains_a_full_host_on_which_one_of_two_peers_has_stopped() {
    let mut view = with_two_peers_on_one_host();
    view.databases[0].peers.pop();

    let mut with_late_record = view.clone();
    with_late_record.databases[0].peers[0].job = "a-restarted".into();
    assert_eq!(run(&mut with_late_record, 0), "waiting: pg has 2 of 3 peers");

    assert_eq!(run(&mut view, 9), "waiting: pg has 2 of 3 peers");
    assert_eq!(live_volume_ids(&view), ["pg-b", "primary"]);
}

#[test]
fn a_drain_lets_a_migration_on_the_volume_finish_and_keeps_the_app_running_meanwhile() {
    for actions_before_the_migration in [0, 1] {
        let mut view = with_box();
        run(&mut view, actions_before_the_migration);
        let migration = Job { id: "a-2".into(), app: "box".into(), kind: String::new(), volumes: vec!["data".into()] };
        host(&mut view, "a").jobs.push(migration);

        assert_eq!(run(&mut view, 9), "waiting: the one-off job a-2 still runs; flynn-host stop a-2 ends it");
        assert_eq!(view.hosts["a"].jobs.len(), 2);

        host(&mut view, "a").jobs.pop();
        assert!(run(&mut view, 9).starts_with("a is drained"));
    }
}

#[test]
fn a_drain_stops_and_names_what_fits_nowhere() {
    let mut view = cluster(&["a", "b", "c"]);
    set_draining(&mut view, "b", true);
    assert!(run(&mut view, 0).starts_with("pg needs two peers"));

    let mut view = with_box();
    view.processes[1].tags.insert("disk".into(), "ssd".into());
    assert_eq!(run(&mut view, 9), "no other host can take box.web (job a-1)");
    assert_eq!(removal(&view, "a").losses, ["box: the volume  of web on a (data); no good copy remains"]);
}

#[test]
fn an_operator_undoes_a_drain_at_any_step_and_the_app_has_exactly_one_volume() {
    for (steps, expected) in ["a", "a", "a", "b", "b", "b", "b"].into_iter().enumerate() {
        let mut view = with_box();
        run(&mut view, steps);
        assert!(usable(&view).len() <= 1, "after {steps} steps");
        set_draining(&mut view, "a", false);
        assert_eq!((run(&mut view, 9).as_str(), usable(&view)), ("", vec![expected]), "after {steps} steps");
    }
}

#[test]
fn a_move_waits_for_a_target_that_may_have_newer_data() {
    let mut view = with_box();
    run(&mut view, 3);
    view.hosts.remove("b");
    assert_eq!(run(&mut view, 9), "waiting: b has the data of box.web, and is down");
}

#[test]
fn the_target_dies_during_the_copy_and_the_app_keeps_only_its_old_volume() {
    for steps_before_the_return in [1, 2, 3] {
        let mut view = with_box();
        run(&mut view, 2);
        let interrupted = Move::current("a", &view.hosts["a"]).unwrap();
        let copy = interrupted.volumes[0].1.clone();
        apply(&mut view, Action::SetTags(interrupted.marks().0));
        add_volume(&mut view, "b", &copy, "box", "web");

        let target = view.hosts.remove("b").unwrap();
        run(&mut view, steps_before_the_return);
        view.hosts.insert("b".into(), target);
        run(&mut view, 3 - steps_before_the_return);

        let live: Vec<_> = view.live_volumes().filter(|volume| volume.app_id == "box").map(|it| &it.id).collect();
        assert_eq!(live, ["data"], "after {steps_before_the_return} steps");
        assert_eq!(usable(&view), ["a"]);
        assert_eq!(abandoned_copy(&view), Some(Action::DiscardCopy { host: "b".into(), volume: copy }));
    }
}

#[test]
fn the_target_returns_with_an_empty_disk_and_the_app_keeps_only_its_old_volume() {
    let mut view = with_box();
    run(&mut view, 3);
    host(&mut view, "b").volumes.clear();
    host(&mut view, "b").tags.clear();
    set_draining(&mut view, "a", false);

    assert_eq!((run(&mut view, 9).as_str(), usable(&view)), ("", vec!["a"]));
}

#[test]
fn a_deposed_leader_completes_a_copy_that_was_given_up_and_the_app_keeps_its_old_volume() {
    let mut view = with_box();
    run(&mut view, 3);
    let copy = view.volumes.last().unwrap().id.clone();
    apply(&mut view, Action::Decommission { app: "box".into(), volume: copy });
    set_draining(&mut view, "a", false);

    assert_eq!((run(&mut view, 9).as_str(), usable(&view)), ("", vec!["a"]));
}

#[test]
fn a_copy_that_its_move_has_left_behind_is_discarded() {
    let mut view = with_box();
    run(&mut view, 3);
    assert_eq!(abandoned_copy(&view), None);
    host(&mut view, "a").tags.clear();
    assert!(matches!(abandoned_copy(&view), Some(Action::DiscardCopy { host, .. }) if host == "b"));
}

#[test]
fn silence_costs_a_database_its_volume_but_only_a_removal_costs_an_app_one() {
    let mut view = with_box();
    view.hosts.remove("a");
    view.databases[0].peers.remove(0);
    let mut next = |absence, has_free_host: bool| {
        view.roster.absences.absent.insert("a".into(), absence);
        view.hosts.insert("d".into(), Host { takes_jobs: has_free_host, ..Host::default() });
        replace_gone(&view).map(|step| step.progress.text)
    };
    assert_eq!([next(Absence::Down, true), next(Absence::Lost, false)], [None, None]);
    assert_eq!(next(Absence::Lost, true).unwrap(), "giving up the volume of pg.peer on a");
    assert_eq!(next(Absence::Removed, false).unwrap(), "giving up the volume of box.web on a");
}

#[test]
fn a_second_host_of_three_can_be_neither_drained_nor_removed() {
    let mut view = cluster(&["a", "b", "c"]);
    assert_eq!(drain_obstacle(&view, "a"), None);
    assert!(drain_obstacle(&view, "b").unwrap().ends_with("flynn-host drain --undo a"));
    assert_eq!(drain_obstacle(&cluster(&["a", "b", "c", "d"]), "b"), None);

    assert_eq!(removal(&view, "a").shortage, None);
    view.hosts.remove("b");
    assert!(removal(&view, "b").shortage.unwrap().ends_with("flynn-host drain --undo a"));
}

#[test]
fn a_host_is_not_drained_if_only_it_has_the_tag_of_a_job() {
    let mut view = with_box();
    set_draining(&mut view, "a", false);
    view.processes[1].tags.insert("ssd".into(), "true".into());
    host(&mut view, "a").tags.insert("ssd".into(), "true".into());
    assert!(drain_obstacle(&view, "a").unwrap().starts_with("no other host can take box.web"));
}

#[test]
fn a_host_with_an_empty_disk_gets_new_volumes_only_for_data_that_others_have() {
    let mut view = with_box();
    host(&mut view, "a").volumes.retain(|volume| volume.id != "data");
    assert_eq!(replace_gone(&view), None);

    view.processes[1].is_omni = true;
    assert_eq!(
        replace_gone(&view).unwrap().action,
        Some(Action::Decommission { app: "box".into(), volume: "data".into() })
    );
}

fn hosts_of(view: &View, app: &str) -> Vec<String> {
    view.live_volumes().filter(|volume| volume.app_id == app).map(|volume| volume.host_id.clone()).collect()
}

#[test]
fn the_volume_of_a_deleted_app_moves_to_a_host_with_the_same_tags() {
    let mut view = without_jobs(&["a", "b", "c"]);
    add_volume(&mut view, "a", "data", "box", "web");
    for id in ["a", "c"] {
        host(&mut view, id).tags.insert("disk".into(), "ssd".into());
    }
    assert_eq!(removal(&view, "a").losses.len(), 1);

    assert_eq!(run(&mut view, 9), "a is drained");

    assert_eq!(hosts_of(&view, "box"), ["c"]);
    assert_eq!(removal(&view, "a").losses, [""; 0]);
}

#[test]
fn a_stopped_peer_moves_only_to_a_host_without_one() {
    for (hosts, peers, expected) in [
        (&["a", "b", "c"][..], &["a"][..], &["b"][..]),
        (&["a", "b", "c"], &["a", "b", "c"], &["a", "b", "c"]),
        (&["a", "b", "c", "d"], &["a", "b", "c"], &["b", "c", "d"]),
    ] {
        let mut view = without_jobs(hosts);
        for peer in peers {
            add_volume(&mut view, peer, &format!("keys-{peer}"), DEDICATED, "valkey");
        }

        assert_eq!(run(&mut view, 9), "a is drained");

        assert_eq!(hosts_of(&view, DEDICATED), expected);
    }
}

#[test]
fn a_removal_lists_the_only_peer_of_a_database_and_the_snapshots_that_a_drain_has_left() {
    let mut view = with_box();
    let meta = [(SNAPSHOT_OF.to_owned(), "data".to_owned())].into();
    host(&mut view, "a").volumes.push(VolumeInfo { id: "monday".into(), meta, ..VolumeInfo::default() });
    run(&mut view, 9);
    add_volume(&mut view, "a", "keys", DEDICATED, "valkey");

    assert_eq!(
        removal(&view, "a").losses,
        [
            format!("box: all data of its deleted redis database in {DEDICATED} (keys); no good copy remains"),
            "box: the snapshots of the volume  of web (1)".to_owned(),
        ]
    );
}

#[test]
fn a_removal_lists_the_database_whose_other_peer_is_still_making_its_first_copy() {
    let mut view = without_jobs(&["a", "b"]);
    add_volume(&mut view, "a", "keys", DEDICATED, "valkey");
    add_volume(&mut view, "b", "copy", DEDICATED, "valkey");
    let sync = Peer { host: "b".into(), role: Role::Sync, data: Some(PeerData::Unconfirmed), ..Peer::default() };
    view.databases.push(Database { service: DEDICATED.into(), peers: vec![sync], ..Database::default() });

    let losses = removal(&view, "a").losses;

    assert!(losses[0].starts_with("box: perhaps all data of its deleted redis database"), "{losses:?}");
}

#[test]
fn a_cache_restarts_on_another_host() {
    let mut view = without_jobs(&["a", "b"]);
    let cache = Process { app: "cache".into(), kind: "valkey".into(), count: 1, is_cache: true, ..Process::default() };
    view.processes.push(cache);
    host(&mut view, "a").jobs.push(Job {
        id: "a-1".into(),
        app: "cache".into(),
        kind: "valkey".into(),
        volumes: vec![],
    });

    assert_eq!(drain_obstacle(&view, "a"), None);
    assert_eq!(run(&mut view, 0), "the cache cache.valkey restarts on another host, without its keys");
    assert_eq!(run(&mut view, 1), "a is drained");
}

#[test]
fn a_promoted_peer_gets_new_peers_once_each_of_them_has_a_host() {
    let mut view = cluster(&["a", "b", "c", "d"]);
    view.databases[0].is_singleton = true;
    view.databases[0].peers = vec![Peer { host: "c".into(), role: Role::Primary, is_ready: true, ..Peer::default() }];
    for lost in ["a", "b"] {
        view.hosts.remove(lost);
        view.roster.absences.absent.insert(lost.into(), Absence::Lost);
    }
    assert_eq!(replace_gone(&view), None);

    view.hosts.insert("e".into(), Host { takes_jobs: true, ..Host::default() });
    assert_eq!(replace_gone(&view).unwrap().progress.text, "giving up the volume of pg.peer on a");
}

#[test]
fn a_host_is_not_drained_if_only_it_has_the_tag_of_a_sleeping_app() {
    let mut view = with_box();
    set_draining(&mut view, "a", false);
    let tags = BTreeMap::from([("ssd".to_owned(), "true".to_owned())]);
    host(&mut view, "a").tags.clone_from(&tags);
    view.processes.push(Process { app: "sleeper".into(), kind: "web".into(), count: 1, tags, ..Process::default() });

    assert!(drain_obstacle(&view, "a").unwrap().starts_with("no other host can take sleeper.web"));
}

#[test]
fn a_shared_volume_moves_to_a_host_that_can_run_all_of_its_apps() {
    for target in ["b", "c"] {
        let mut view = with_box();
        let tags = BTreeMap::from([("ssd".to_owned(), "true".to_owned())]);
        host(&mut view, target).tags.clone_from(&tags);
        let worker = Process { app: "worker".into(), kind: "app".into(), count: 1, tags, ..Process::default() };
        view.processes.push(Process { lender: Some("box".into()), ..worker });

        run(&mut view, 20);
        assert_eq!(hosts_of(&view, "box"), [target]);
    }
}
