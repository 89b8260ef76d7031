//! Inventories of a small cluster with the hosts `a` to `e`.

use flynn_types::discoverd::Instance;
use flynn_types::engine::ENGINES;
use flynn_types::inventory::DataRecords;
use flynn_types::sirenia::{ClusterState, DatabaseInfo, Role};
use flynn_types::time::GoTime;
use serde_json::{Value, json};

use super::*;

const SHARED: &str = "flynn-postgres-17";
const DEDICATED: &str = "flynn-mariadb-11-0000000a";

fn day(number: u32) -> String {
    format!("2030-01-{number:02}T03:00:00Z")
}

fn time(number: u32) -> GoTime {
    serde_json::from_value(day(number).into()).unwrap()
}

/// `shop` has a database in `server`, whose peers have volumes on these hosts.
fn with_server(server: &str, hosts: &str) -> Value {
    let volumes: Vec<_> =
        hosts.chars().map(|host| json!({ "id": format!("peer-{host}"), "app_id": "1", "host": host })).collect();
    json!({
        "apps": [{ "id": "1", "name": server, "is_system": true }, { "id": "2", "name": "shop" }],
        "volumes": volumes,
        "databases": [{ "id": "orders", "server": server, "app_ids": ["2"] }],
        "copies": [],
    })
}

fn add(records: &mut Value, list: &str, record: Value) {
    records[list].as_array_mut().unwrap().push(record);
}

fn web_volume(id: &str, host: &str) -> Value {
    json!({ "id": id, "app_id": "2", "host": host, "job_type": "web", "path": "/data", "number": 1 })
}

fn peer(host: char, id: &str) -> Instance {
    let ids = ENGINES.iter().map(|engine| (engine.id_key().0, id.to_owned()));
    let meta = ids.chain([("FLYNN_JOB_ID".to_owned(), format!("{host}-1"))]).collect();
    Instance::new("tcp", "10.0.0.1:1", meta)
}

/// The hosts are those of the primary, the sync and the asyncs.
fn state(hosts: &str) -> ClusterState {
    let mut peers = hosts.chars().map(|host| peer(host, &host.to_string()));
    ClusterState { primary: peers.next(), sync: peers.next(), asyncs: peers.collect(), ..ClusterState::default() }
}

fn inventory(records: Value, roles: &str) -> Inventory {
    let records: DataRecords = serde_json::from_value(records).unwrap();
    let mut inventory = Inventory::new(&records);
    if !roles.is_empty() {
        inventory.servers[0].assign_roles(&state(roles), &[]);
    }
    inventory
}

fn hosts(ids: &str) -> Hosts<'_> {
    (0..ids.len()).map(|index| &ids[index..=index]).collect()
}

fn extent(inventory: &Inventory, lost: &str, absent: &str) -> Option<Extent> {
    inventory.loss(&hosts(lost), &hosts(absent)).first().map(|loss| loss.extent)
}

fn lines(losses: &[Loss]) -> Vec<String> {
    losses.iter().map(Loss::to_string).collect()
}

#[test]
fn each_engine_keeps_its_writes_in_other_peers() {
    let (newest, everything) = (Some(Extent::NewestWrites), Some(Extent::Everything));
    for (server, expected) in [
        (SHARED, [None, None, None, newest, everything]),
        ("flynn-mariadb-11", [None, None, None, newest, everything]),
        ("flynn-valkey-8-0000000a", [newest, None, newest, newest, everything]),
        ("flynn-mongodb-8", [None, newest, newest, newest, everything]),
    ] {
        let inventory = inventory(with_server(server, "abc"), "abc");
        assert_eq!(["a", "bc", "ac", "ab", "abc"].map(|lost| extent(&inventory, lost, "")), expected, "{server}");
    }
}

#[test]
fn a_database_with_a_single_peer_is_lost_with_its_host() {
    // The scale-out has only created the other volumes.
    let inventory = inventory(with_server(DEDICATED, "abc"), "a");

    let expected = format!("shop: all data of its mysql database in {DEDICATED} (orders); no good copy remains");
    assert_eq!(lines(&inventory.loss(&hosts("a"), &hosts(""))), [expected]);
    assert_eq!(extent(&inventory, "bc", ""), None);
}

#[test]
fn the_last_replica_is_listed_although_the_others_went_one_by_one() {
    let inventory = inventory(with_server(SHARED, "abc"), "abc");

    assert_eq!(extent(&inventory, "b", "a"), Some(Extent::NewestWrites));
    assert_eq!(extent(&inventory, "c", "ab"), Some(Extent::Everything));
    assert_eq!(extent(&inventory, "d", "abc"), None);
}

#[test]
fn a_peer_that_has_started_on_an_empty_volume_is_no_replica() {
    let mut inventory = inventory(with_server(SHARED, "abc"), "");

    inventory.servers[0].assign_roles(&state("abc"), &[peer('a', "new"), peer('b', "newer"), peer('c', "c")]);

    assert_eq!(extent(&inventory, "c", ""), Some(Extent::Everything));
}

#[test]
fn a_sync_replaces_a_lost_primary_only_after_it_has_caught_up() {
    use PeerData::{Current, Outdated, Unconfirmed};
    for (sync, other, expected) in [
        (Some(Current), Some(Unconfirmed), None),
        (Some(Outdated), Some(Outdated), Some(Extent::NewestWrites)),
        (None, Some(Outdated), Some(Extent::NewestWrites)),
        (Some(Unconfirmed), Some(Outdated), Some(Extent::NewestWrites)),
        (Some(Unconfirmed), Some(Unconfirmed), Some(Extent::PerhapsEverything)),
    ] {
        let mut inventory = inventory(with_server(SHARED, "abc"), "abc");
        let reports = [("b", sync), ("c", other)].into_iter().filter_map(|(host, data)| Some((host.to_owned(), data?)));

        inventory.servers[0].apply_reports(&reports.collect());

        assert_eq!(extent(&inventory, "a", ""), expected, "{sync:?}, {other:?}");
        assert_eq!(extent(&inventory, "bc", ""), None, "the primary has everything");
    }
}

#[test]
fn replicas_without_known_roles_may_be_outdated() {
    assert_eq!(extent(&inventory(with_server(SHARED, "abc"), ""), "c", ""), Some(Extent::NewestWrites));
}

#[test]
fn a_cache_loses_nothing() {
    assert_eq!(extent(&inventory(with_server("flynn-valkey-8-0000000a", ""), "a"), "a", ""), None);
}

#[test]
fn a_deleted_database_is_on_the_host_to_which_a_drain_has_moved_it() {
    let mut records = with_server(DEDICATED, "ad");
    records["volumes"][0]["decommissioned_at"] = day(2).into();
    records["databases"][0]["deleted_at"] = day(1).into();
    let inventory = inventory(records, "a");

    assert_eq!(extent(&inventory, "a", ""), None);
    assert!(lines(&inventory.loss(&hosts("d"), &hosts("")))[0].starts_with("shop: all data of its deleted mysql"));
}

#[test]
fn a_deleted_app_loses_its_volume_and_learns_of_the_last_copy_that_remains() {
    let mut records = with_server(SHARED, "");
    records["apps"][1]["deleted_at"] = day(5).into();
    add(&mut records, "volumes", web_volume("moved", "a"));
    add(&mut records, "volumes", web_volume("first", "b"));
    records["volumes"][1]["decommissioned_at"] = day(3).into();
    add(&mut records, "copies", json!({ "item": "moved", "backup": "new", "created_at": day(4), "host": "a" }));
    add(
        &mut records,
        "copies",
        json!({ "item": "first", "backup": "old", "created_at": day(2), "size_bytes": 3 << 20 }),
    );
    let inventory = inventory(records, "");

    assert_eq!(
        lines(&inventory.loss(&hosts("ab"), &hosts(""))),
        ["shop (deleted): the volume /data of web on a (moved); last good copy: 2030-01-02 03:00 UTC, backup old, 3MB"]
    );
    assert!(inventory.has_newest_copies_on(&hosts("a")) && !inventory.has_newest_copies_on(&hosts("b")));
}

#[test]
fn an_earlier_controller_hides_no_server_and_promises_nothing_about_copies() {
    let mut records = with_server(DEDICATED, "a");
    records["databases"] = json!([]);
    let inventory = Inventory { is_partial: true, ..inventory(records, "a") };

    let expected = format!("{DEDICATED}: any deleted database in this server");
    assert_eq!(lines(&inventory.loss(&hosts("a"), &hosts(""))), [expected]);
}

#[test]
fn a_full_disk_purges_the_oldest_deletion_that_has_data_on_it() {
    let mut records = with_server(SHARED, "abd");
    records["volumes"][2]["decommissioned_at"] = day(1).into();
    records["databases"][0]["deleted_at"] = day(2).into();
    records["apps"][1]["deleted_at"] = day(4).into();
    add(&mut records, "volumes", web_volume("files", "c"));
    add(&mut records, "volumes", web_volume("drained", "e"));
    records["volumes"][4]["decommissioned_at"] = day(1).into();
    let inventory = inventory(records, "");
    let purge =
        |full, before| inventory.oldest_purge(&hosts(full), time(before)).map(|it| (it.object, it.losses.len()));

    assert_eq!(purge("ac", 9), Some(("orders".to_owned(), 1)));
    assert_eq!(purge("c", 9), Some(("2".to_owned(), 2)));
    assert_eq!([purge("c", 3), purge("de", 9)], [None, None]);
}

#[test]
fn a_full_disk_purges_nothing_that_is_in_use() {
    let mut records = with_server(SHARED, "abc");
    add(&mut records, "volumes", web_volume("files", "a"));

    assert_eq!(inventory(records, "").oldest_purge(&hosts("a"), time(9)), None);
}

#[test]
fn the_host_with_the_only_copy_of_a_lost_database_is_not_removed_silently() {
    let mut records = with_server(SHARED, "abc");
    add(&mut records, "copies", json!({ "item": "orders", "backup": "last", "created_at": day(1), "host": "d" }));
    let expected = ["shop: the newest copy of its lost database (orders); no good copy remains"];

    let before = inventory(records.clone(), "abc");
    assert_eq!(extent(&before, "d", "ab"), None);
    assert_eq!(lines(&before.loss(&hosts("d"), &hosts("abc"))), expected);

    records["databases"][0]["server"] = "".into();
    assert_eq!(lines(&inventory(records, "abc").loss(&hosts("d"), &hosts(""))), expected);
}

#[test]
fn a_member_has_data_only_after_its_first_copy_and_all_of_it_only_after_catching_up() {
    for (role, xlog, start, expected) in [
        (Role::Sync, "", "2@0/03000000", PeerData::Unconfirmed),
        (Role::Sync, "0", "2", PeerData::Unconfirmed),
        (Role::Sync, "1@1/00000000", "2@0/03000000", PeerData::Outdated),
        (Role::Sync, "2@0/02FFFFFF", "2@0/03000000", PeerData::Outdated),
        (Role::Sync, "2@0/03000000", "2@0/03000000", PeerData::Current),
        (Role::Sync, "2@10", "2@9", PeerData::Current),
        (Role::Async, "3@10", "2@9", PeerData::Outdated),
        (Role::Primary, "3", "2", PeerData::Current),
        (Role::Deposed, "", "2", PeerData::Outdated),
    ] {
        let state = ClusterState { init_wal: start.to_owned(), ..ClusterState::default() };
        let info = DatabaseInfo { running: true, user_exists: true, xlog: xlog.to_owned(), ..DatabaseInfo::default() };
        assert_eq!(PeerData::of(role, &state, Some(&info)), expected, "{role} at {xlog}");
    }
}
