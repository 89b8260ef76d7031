//! Placement of jobs on hosts.

use std::time::Duration;

use flynn_types::controller::VolumeState;
use flynn_types::resource::{ResourceType, Resources};
use flynn_types::router::{Route, StreamEvent, StreamEventKind};

use super::cluster::{Cluster, data, formation, omni, tagged, with};
use super::hosts::{power_cut, reconnect};
use crate::world::{FormationKey, ResourceAmounts};
use crate::{Action, Event};

#[test]
fn jobs_of_a_type_are_spread_over_the_hosts() {
    let mut cluster = Cluster::new(3);
    cluster.put(formation("shop", "r1", &[("web", 6), ("worker", 3)]));
    cluster.settle();
    let even = |count| [1, 2, 3].map(|host| (format!("host{host}"), count));
    assert_eq!(cluster.spread("shop", "r1", "web"), even(2));
    assert_eq!(cluster.spread("shop", "r1", "worker"), even(1));
}

#[test]
fn single_jobs_of_many_apps_are_spread_by_what_they_request_and_hosts_have() {
    let mut cluster = Cluster::new(2);
    cluster.add_host("host3", &[]);
    cluster.host("host3").capacity = ResourceAmounts { memory: 128 << 30, cpu: 32_000 };
    cluster.settle();
    for number in 0..40 {
        cluster.put(formation(&format!("app{number}"), "r1", &[("web", 1)]));
        cluster.settle();
    }
    let jobs = |id: &str| cluster.world().host(&id.parse().unwrap()).unwrap().jobs.len();
    assert_eq!((jobs("host1"), jobs("host2"), jobs("host3")), (10, 10, 20), "host3 is twice as large");
}

#[test]
fn jobs_with_tags_are_even_among_matching_hosts() {
    let mut cluster = Cluster::new(1);
    cluster.add_host("host2", &[("disk", "ssd")]);
    cluster.add_host("host3", &[("disk", "ssd"), ("cpu", "fast")]);
    cluster.settle();
    let ssd: &[(&str, &str)] = &[("disk", "ssd")];
    cluster.put(tagged(formation("a", "r1", &[("web", 4)]), "web", ssd));
    cluster.put(tagged(formation("b", "r1", &[("web", 4)]), "web", &[("disk", "ssd"), ("cpu", "fast")]));
    cluster.put(tagged(formation("c", "r1", &[("web", 1)]), "web", &[("disk", "hdd")]));
    cluster.settle();
    assert_eq!(cluster.spread("a", "r1", "web"), [("host2".into(), 2), ("host3".into(), 2)]);
    assert_eq!(cluster.spread("b", "r1", "web"), [("host3".into(), 4)]);
    assert_eq!(cluster.reasons(), ["no host has tag disk=hdd"], "a value must be equal");
    cluster.check();
}

#[test]
fn jobs_follow_tags_of_hosts_and_wait_when_none_matches() {
    let mut cluster = Cluster::new(1);
    cluster.add_host("host2", &[("disk", "ssd")]);
    cluster.put(tagged(formation("a", "r1", &[("web", 4)]), "web", &[("disk", "ssd")]));
    cluster.settle();
    let tag = |cluster: &mut Cluster, host: &str, on: bool| {
        let tags = &mut cluster.host(host).tags;
        if on {
            drop(tags.insert("disk".into(), "ssd".into()))
        } else {
            drop(tags.remove("disk"))
        }
        cluster.discovery(host);
        cluster.settle();
    };
    assert_eq!(cluster.spread("a", "r1", "web"), [("host2".into(), 4)]);
    tag(&mut cluster, "host1", true);
    tag(&mut cluster, "host2", false);
    assert_eq!(cluster.spread("a", "r1", "web"), [("host1".into(), 4)]);
    tag(&mut cluster, "host1", false);
    assert_eq!(cluster.count("a", "r1", "web"), 0);
    assert_eq!(cluster.reasons(), ["no host has tag disk=ssd"]);
    assert!(cluster.world().jobs().all(|job| job.state().as_str() == "blocked"));
    assert_eq!(cluster.world().jobs().count(), 4);
    tag(&mut cluster, "host2", true);
    assert_eq!(cluster.spread("a", "r1", "web"), [("host2".into(), 4)]);
    cluster.check();
}

#[test]
fn a_tag_that_is_taken_away_from_a_formation_counts() {
    let mut cluster = Cluster::new(1);
    cluster.put(tagged(formation("a", "r1", &[("web", 1)]), "web", &[("disk", "ssd")]));
    cluster.settle();
    assert_eq!(cluster.count("a", "r1", "web"), 0);
    cluster.put(formation("a", "r1", &[("web", 1)]));
    cluster.settle();
    assert_eq!(cluster.count("a", "r1", "web"), 1);
}

#[test]
fn a_job_too_large_for_every_host_has_a_reason() {
    let mut cluster = Cluster::new(2);
    cluster.host("host2").capacity.memory = 32 << 30;
    cluster.run(Duration::from_secs(31));
    let big = with(formation("a", "r1", &[("web", 1)]), "web", |process| {
        process.resources = Resources::parse("memory=100GB").unwrap();
        process.resources.0.get_mut(&ResourceType::Memory).unwrap().request = Some(100 << 30);
    });
    cluster.put(big);
    cluster.settle();
    assert_eq!(cluster.reasons(), ["it requests 100GB of memory, and the largest host, host1, has 64GB"]);
    cluster.add_host("host3", &[]);
    cluster.host("host3").capacity.memory = 200 << 30;
    cluster.settle();
    assert_eq!(cluster.spread("a", "r1", "web"), [("host3".into(), 1)]);
}

#[test]
fn a_host_that_could_not_start_a_job_is_avoided_by_it() {
    let mut cluster = Cluster::new(2);
    cluster.host("host1").refuses = Some("image layer is gone".into());
    cluster.put(formation("a", "r1", &[("web", 4)]));
    cluster.run(Duration::from_secs(3));
    assert_eq!(cluster.spread("a", "r1", "web"), [("host2".into(), 4)]);
    cluster.host("host2").refuses = Some("image layer is gone".into());
    cluster.scale("a", "r1", &[("web", 5)]);
    cluster.run(Duration::from_secs(3));
    let reasons = cluster.reasons();
    assert!(reasons[0].ends_with("could not start it, trying again: image layer is gone"), "{reasons:?}");
    cluster.host("host1").refuses = None;
    cluster.run(Duration::from_secs(35));
    assert_eq!(cluster.count("a", "r1", "web"), 5, "it keeps trying, also on hosts it avoids");
    cluster.check();
}

#[test]
fn a_host_gets_no_more_jobs_than_it_runs_and_others_come_before_that() {
    let mut cluster = Cluster::new(2);
    for (host, max) in [("host1", 20), ("host2", 100)] {
        cluster.host(host).max_jobs = Some(max);
        cluster.discovery(host);
    }
    let count = |cluster: &mut Cluster, jobs| {
        cluster.scale("a", "r1", &[("web", jobs)]);
        cluster.settle();
        cluster.spread("a", "r1", "web").into_iter().map(|(_, jobs)| jobs).collect::<Vec<_>>()
    };
    cluster.put(formation("a", "r1", &[("web", 10)]));
    assert_eq!(count(&mut cluster, 30), [15, 15]);
    assert_eq!(count(&mut cluster, 90), [18, 72]);
    assert_eq!(count(&mut cluster, 130), [20, 100]);
    assert_eq!(
        cluster.reasons()[0],
        "no host with its tags takes jobs: host1 runs as many jobs as it can, host2 runs as many jobs as it can"
    );
    let host: flynn_types::id::HostId = "host1".parse().unwrap();
    let job = *cluster.hosts[&host].jobs.keys().next().unwrap();
    cluster.crash(&host, job);
    cluster.settle();
    assert_eq!(cluster.count("a", "r1", "web"), 120, "the place that became free is taken");
    cluster.check();
}

#[test]
fn two_hundred_jobs_start_soon_on_a_host_that_takes_four_at_a_time() {
    let mut cluster = Cluster::new(1);
    cluster.host("host1").starts_at_once = 4;
    cluster.put(formation("a", "r1", &[("web", 200)]));
    cluster.run(Duration::from_secs(30));
    assert_eq!(cluster.count("a", "r1", "web"), 200);
    cluster.check();
}

#[test]
fn system_apps_start_first_then_apps_with_routes() {
    let mut cluster = Cluster::new(0);
    cluster.event(&Event::RouterUp("router1".into()));
    let route = Route { id: "route".into(), service: "shop-web".into(), drain_backends: true, ..Route::default() };
    let event = StreamEvent { route: Some(route), ..StreamEvent::new(StreamEventKind::Set) };
    cluster.event(&Event::Router { router: "router1".into(), event });
    cluster.put(formation("batch", "r1", &[("worker", 1)]));
    cluster.put(with(formation("shop", "r1", &[("web", 1)]), "web", |web| web.service = "shop-web".into()));
    let mut blobstore = formation("blobstore", "r1", &[("web", 1)]);
    blobstore.app.as_mut().unwrap().meta.insert("flynn-system-app".into(), "true".into());
    cluster.put(blobstore);
    cluster.settle();
    cluster.committed.clear();
    cluster.add_host("host1", &[]);
    cluster.settle();
    let started = cluster.committed.iter().filter_map(|action| match action {
        Action::Start { job, .. } => Some(cluster.world().job(*job).unwrap().app.to_string()),
        _ => None,
    });
    assert_eq!(started.collect::<Vec<_>>(), ["blobstore", "shop", "batch"]);
}

#[test]
fn a_host_that_did_not_answer_is_the_last_choice_for_other_jobs_too() {
    let mut cluster = Cluster::new(2);
    cluster.host("host1").reachable = false;
    cluster.put(formation("a", "r1", &[("web", 1)]));
    cluster.run(Duration::from_secs(12));
    assert_eq!(cluster.spread("a", "r1", "web"), [("host2".into(), 1)]);
    cluster.put(formation("b", "r1", &[("web", 3)]));
    cluster.settle();
    assert_eq!(cluster.spread("b", "r1", "web"), [("host2".into(), 3)]);
}

#[test]
fn omni_with_tags_is_on_matching_hosts_only() {
    let mut cluster = Cluster::new(1);
    cluster.add_host("host2", &[("disk", "ssd")]);
    cluster.put(tagged(omni(formation("a", "r1", &[("agent", 1)]), "agent"), "agent", &[("disk", "ssd")]));
    cluster.settle();
    assert_eq!(cluster.spread("a", "r1", "agent"), [("host2".into(), 1)]);
    assert!(cluster.reasons().is_empty());
}

/// The volumes of the active jobs of `db`.
pub(super) fn volumes(cluster: &Cluster, app: &str, release: &str) -> Vec<String> {
    let key = FormationKey::new(app, release);
    let jobs = cluster.hosts.values().flat_map(|host| host.active(&key, "db").map(|job| &host.jobs[&job]));
    let mut ids: Vec<_> = jobs.flat_map(|job| &job.report.volumes).map(|volume| volume.id.clone()).collect();
    ids.sort();
    ids
}

#[test]
fn a_job_that_is_replaced_keeps_its_volume_and_no_two_share_one() {
    let mut cluster = Cluster::new(3);
    cluster.put(data(formation("pg", "r1", &[("db", 3)]), "db"));
    cluster.settle();
    let before = volumes(&cluster, "pg", "r1");
    assert_eq!(before.iter().collect::<std::collections::BTreeSet<_>>().len(), 3);
    let key = FormationKey::new("pg", "r1");
    for host in ["host1", "host2", "host3"] {
        let job = cluster.host(host).active(&key, "db").next().unwrap();
        cluster.crash(&host.parse().unwrap(), job);
        cluster.settle();
        assert_eq!(volumes(&cluster, "pg", "r1"), before);
    }
    let saved = cluster.controller.volumes.values().filter(|volume| volume.job_id.is_some()).count();
    assert_eq!(saved, 3);
    cluster.check();
}

#[test]
fn a_job_is_recorded_after_its_volume() {
    let mut cluster = Cluster::new(3);
    cluster.put(data(formation("pg", "r1", &[("db", 3)]), "db"));
    cluster.settle();
    assert!(cluster.controller.refused.is_empty(), "{:?}", cluster.controller.refused);
    assert_eq!(cluster.controller.jobs.len(), 3);
}

#[test]
fn a_free_volume_goes_to_another_release_of_the_app() {
    let mut cluster = Cluster::new(1);
    cluster.put(data(formation("pg", "r1", &[("db", 1)]), "db"));
    cluster.settle();
    let first = volumes(&cluster, "pg", "r1");
    cluster.put(data(formation("pg", "r2", &[("db", 1)]), "db"));
    cluster.put(data(formation("other", "r1", &[("db", 1)]), "db"));
    cluster.settle();
    assert_eq!(cluster.count("pg", "r2", "db"), 0, "the holder runs");
    assert_ne!(volumes(&cluster, "other", "r1"), first, "another app");
    cluster.scale("pg", "r2", &[("db", 0)]);
    cluster.scale("pg", "r1", &[("db", 0)]);
    cluster.settle();
    cluster.put(data(formation("pg", "r3", &[("db", 2)]), "db"));
    cluster.settle();
    let third = volumes(&cluster, "pg", "r3");
    assert!(third.contains(&first[0]), "the holder stopped");
    cluster.check();
}

#[test]
fn an_app_keeps_its_volume_after_its_first_release_is_deleted() {
    for is_omni in [false, true] {
        let release = |id| with(data(formation("files", id, &[("db", 1)]), "db"), "db", |it| it.omni = is_omni);
        let mut cluster = Cluster::new(1);
        cluster.put(release("r1"));
        cluster.settle();
        let before = volumes(&cluster, "files", "r1");
        cluster.scale("files", "r1", &[("db", 0)]);
        cluster.settle();
        // A scheduler that starts now never learns of the release.
        cluster.controller.formations.remove(&FormationKey::new("files", "r1"));
        cluster.start_scheduler(7);
        cluster.settle();
        cluster.lead(1);
        cluster.settle();
        cluster.put(release("r2"));
        cluster.settle();
        assert_eq!(volumes(&cluster, "files", "r2"), before);
        cluster.check();
    }
}

#[test]
fn omni_jobs_of_the_next_release_have_the_volumes_of_the_last_one() {
    let mut cluster = Cluster::new(3);
    let on_each_host = |release, count| omni(data(formation("files", release, &[("db", count)]), "db"), "db");
    cluster.put(on_each_host("r1", 1));
    cluster.settle();
    let before = volumes(&cluster, "files", "r1");
    assert_eq!(before.len(), 3);
    // The next release is there before the jobs of the last one have ended.
    cluster.scale("files", "r1", &[("db", 0)]);
    cluster.put(on_each_host("r2", 1));
    cluster.settle();
    assert_eq!(volumes(&cluster, "files", "r2"), before);
    cluster.check();
}

/// A formation of a database whose peers are of the type `db`.
pub(super) fn database(release: &str, count: i64) -> flynn_types::controller::ExpandedFormation {
    let mut formation = data(formation("pg", release, &[("db", count)]), "db");
    formation.release.as_mut().unwrap().env.insert("SIRENIA_PROCESS".into(), "db".into());
    formation
}

#[test]
fn a_singleton_keeps_its_data_across_releases_while_the_controller_is_down() {
    let mut cluster = Cluster::new(2);
    cluster.put(database("r1", 1));
    cluster.settle();
    let volume = volumes(&cluster, "pg", "r1");
    cluster.put(database("r2", 1));
    cluster.run(Duration::from_secs(5));
    assert_eq!(cluster.count("pg", "r2", "db"), 0, "it does not begin with an empty volume");
    assert!(cluster.reasons()[0].contains("is in use until job"), "{:?}", cluster.reasons());
    cluster.scale("pg", "r1", &[("db", 0)]);
    cluster.controller.down = true; // its database is this one
    cluster.settle();
    assert_eq!((cluster.count("pg", "r1", "db"), volumes(&cluster, "pg", "r2")), (0, volume));
    cluster.controller.down = false;
    cluster.run(Duration::from_secs(20));
    cluster.check();
}

#[test]
fn data_on_a_host_that_is_gone_is_waited_for() {
    let mut cluster = Cluster::new(2);
    cluster.put(data(formation("pg", "r1", &[("db", 1)]), "db"));
    cluster.settle();
    let (host, job) = cluster.only("pg", "r1", "db");
    let volume = volumes(&cluster, "pg", "r1");
    let now = cluster.now;
    let lost = cluster.host(host.as_str());
    (lost.registered, lost.reachable, lost.unreachable_since) = (false, false, Some(now));
    lost.power_off();
    cluster.discovery(host.as_str());
    cluster.run(Duration::from_secs(15));
    assert_eq!(cluster.count("pg", "r1", "db"), 0);
    let reasons = cluster.reasons();
    let expected = format!(
        "its volume {} is on {host}, which is not in the cluster; decommission the volume to start without its data",
        volume[0]
    );
    assert_eq!(reasons, [expected]);
    let back = cluster.host(host.as_str());
    (back.registered, back.reachable) = (true, true);
    cluster.discovery(host.as_str());
    cluster.settle();
    assert_eq!(volumes(&cluster, "pg", "r1"), volume);
    assert_ne!(cluster.only("pg", "r1", "db").1, job);
    cluster.check();
}

fn decommission(cluster: &mut Cluster, volume: &str) {
    let mut record = cluster.controller.volumes[volume].clone();
    record.decommissioned_at = Some(cluster.now.to_wire());
    cluster.event(&Event::Volume(Box::new(record)));
}

#[test]
fn a_decommissioned_volume_is_replaced_by_an_empty_one() {
    let mut cluster = Cluster::new(1);
    cluster.put(data(formation("pg", "r1", &[("db", 1)]), "db"));
    cluster.settle();
    let volume = volumes(&cluster, "pg", "r1");
    decommission(&mut cluster, &volume[0]);
    cluster.settle();
    assert_eq!(volumes(&cluster, "pg", "r1"), volume, "the job that uses it is not disturbed");
    let (host, job) = cluster.only("pg", "r1", "db");
    cluster.crash(&host, job);
    cluster.settle();
    assert_ne!(volumes(&cluster, "pg", "r1"), volume);
}

#[test]
fn the_abandoned_copy_of_a_drain_is_recorded_as_destroyed_though_its_host_was_not_followed() {
    let mut cluster = Cluster::new(1);
    cluster.put(data(formation("pg", "r1", &[("db", 2)]), "db"));
    cluster.settle();
    let copy = cluster.controller.volumes.keys().next().unwrap().clone();

    power_cut(&mut cluster, "host1");
    cluster.run(Duration::from_secs(15));
    decommission(&mut cluster, &copy);
    cluster.host("host1").volumes.clear();
    reconnect(&mut cluster, "host1");
    cluster.run(Duration::from_secs(120));

    let destroyed = cluster.controller.volumes.values().filter(|volume| volume.state == VolumeState::Destroyed);
    let destroyed: Vec<_> = destroyed.map(|volume| &volume.id).collect();
    assert_eq!(destroyed, [&copy], "the disk of the other volume may come back");
}

/// A host that only hangs may still create the volume. It would then be newer than a replacement, and take its place.
#[test]
fn a_job_waits_for_a_volume_that_a_lost_host_has_not_confirmed_until_it_is_decommissioned() {
    let mut cluster = Cluster::new(1);
    cluster.host("host1").reachable = false;
    cluster.put(data(formation("pg", "r1", &[("db", 1)]), "db"));
    cluster.run(Duration::from_millis(500));

    cluster.host("host1").shutting_down = true;
    cluster.discovery("host1");
    cluster.host("host1").registered = false;
    cluster.discovery("host1");
    cluster.add_host("host2", &[]);
    cluster.run(Duration::from_secs(60));
    assert_eq!(cluster.count("pg", "r1", "db"), 0);

    let volume = cluster.controller.volumes.keys().next().unwrap().clone();
    let reason = cluster.reasons().concat();
    assert!(reason.contains(&volume) && reason.contains("decommission the volume"), "{reason}");

    decommission(&mut cluster, &volume);
    cluster.run(Duration::from_secs(5));
    assert_eq!(cluster.spread("pg", "r1", "db"), [("host2".into(), 1)]);
}

#[test]
fn a_job_waits_while_its_volume_moves() {
    let mut cluster = Cluster::new(1);
    cluster.put(data(formation("box", "r1", &[("db", 1)]), "db"));
    cluster.settle();
    let volume = volumes(&cluster, "box", "r1");
    let (host, job) = cluster.only("box", "r1", "db");
    cluster.host("host1").tags.insert(flynn_types::roster::moving_tag(&volume[0]), "copying".into());
    cluster.discovery("host1");
    cluster.crash(&host, job);
    cluster.settle();
    assert_eq!(cluster.reasons(), [format!("its volume {} is moving to another host", volume[0])]);
    cluster.host("host1").tags.clear();
    cluster.discovery("host1");
    cluster.settle();
    assert_eq!(volumes(&cluster, "box", "r1"), volume);
}

#[test]
fn of_two_system_jobs_the_one_with_a_decommissioned_volume_is_stopped() {
    let mut cluster = Cluster::new(2);
    let mut system = data(formation("pg", "r1", &[("db", 1)]), "db");
    system.app.as_mut().unwrap().meta.insert("flynn-system-app".into(), "true".into());
    cluster.put(system);
    cluster.settle();
    let old = volumes(&cluster, "pg", "r1");
    decommission(&mut cluster, &old[0]);
    for count in [2, 1] {
        cluster.scale("pg", "r1", &[("db", count)]);
        cluster.settle();
    }
    assert_ne!(volumes(&cluster, "pg", "r1"), old);
}

#[test]
fn volumes_that_go_with_their_job_are_not_reused() {
    let mut cluster = Cluster::new(1);
    let scratch = with(data(formation("pg", "r1", &[("db", 1)]), "db"), "db", |process| {
        process.volumes[0].delete_on_stop = true;
    });
    cluster.put(scratch);
    cluster.settle();
    let volume = volumes(&cluster, "pg", "r1");
    let (host, job) = cluster.only("pg", "r1", "db");
    cluster.crash(&host, job);
    cluster.settle();
    assert_ne!(volumes(&cluster, "pg", "r1"), volume);
}

#[test]
fn a_failed_start_pins_no_volume_to_its_host() {
    let mut cluster = Cluster::new(2);
    cluster.host("host1").refuses = Some("no space left".into());
    cluster.host("host2").refuses = Some("no space left".into());
    cluster.put(data(formation("pg", "r1", &[("db", 1)]), "db"));
    cluster.run(Duration::from_secs(3));
    assert_eq!(cluster.world().volumes().count(), 0);
    cluster.host("host2").refuses = None;
    cluster.run(Duration::from_secs(30));
    assert_eq!(cluster.spread("pg", "r1", "db"), [("host2".into(), 1)]);
}

#[test]
fn a_job_with_several_volumes_goes_where_most_of_its_data_is() {
    let mut cluster = Cluster::new(2);
    let two = |release: &str, count| {
        with(data(formation("pg", release, &[("db", count)]), "db"), "db", |process| {
            process.volumes.push(flynn_types::controller::VolumeReq { path: "/log".into(), delete_on_stop: false });
        })
    };
    cluster.put(two("r1", 2));
    cluster.settle();
    let before = volumes(&cluster, "pg", "r1");
    assert_eq!(before.len(), 4);
    cluster.scale("pg", "r1", &[("db", 0)]);
    cluster.settle();
    cluster.scale("pg", "r1", &[("db", 2)]);
    cluster.settle();
    assert_eq!(volumes(&cluster, "pg", "r1"), before);
    cluster.check();
}

#[test]
fn a_server_of_one_gigabyte_runs_jobs_with_the_default_limit() {
    let mut cluster = Cluster::new(1);
    cluster.host("host1").capacity.memory = 960 << 20;
    cluster.run(Duration::from_secs(31));

    cluster.put(formation("a", "r1", &[("web", 1)]));
    cluster.settle();
    assert_eq!(cluster.spread("a", "r1", "web"), [("host1".into(), 1)]);
}
