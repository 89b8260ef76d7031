//! Job numbers, their volumes, and restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_types::controller::{DETACHED, JOB_NUMBER, volume_meta};

use super::cluster::{Cluster, data, formation};
use crate::Event;
use crate::world::FormationKey;

fn shop(count: i64) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.put(data(formation("shop", "r1", &[("web", count)]), "web"));
    cluster.settle();
    cluster
}

/// Returns the volume of each running job, by the job's number.
fn mounts(cluster: &Cluster, release: &str) -> BTreeMap<String, String> {
    let key = FormationKey::new("shop", release);
    let jobs = cluster.hosts.values().flat_map(|host| host.active(&key, "web").map(|job| &host.jobs[&job].report));
    jobs.map(|job| (job.adopted.meta[JOB_NUMBER].clone(), job.volumes[0].id.clone())).collect()
}

fn scale(cluster: &mut Cluster, release: &str, count: i64) {
    cluster.put(data(formation("shop", release, &[("web", count)]), "web"));
    cluster.settle();
}

#[test]
fn a_user_scales_down_and_up_and_each_job_has_its_own_data_again() {
    let mut cluster = shop(3);
    let before = mounts(&cluster, "r1");

    scale(&mut cluster, "r1", 1);
    assert_eq!(mounts(&cluster, "r1"), [("1".to_owned(), before["1"].clone())].into());
    scale(&mut cluster, "r1", 0);
    cluster.start_scheduler(7);
    cluster.settle();
    cluster.lead(1);
    scale(&mut cluster, "r2", 3);

    assert_eq!(mounts(&cluster, "r2"), before);
    cluster.check();
}

#[test]
fn a_deployment_hands_the_volumes_over_one_by_one() {
    let mut cluster = shop(3);
    let before = mounts(&cluster, "r1");

    for step in 1..=3 {
        scale(&mut cluster, "r2", step);
        scale(&mut cluster, "r1", 3 - step);
        let mut both = mounts(&cluster, "r1");
        both.extend(mounts(&cluster, "r2"));
        assert_eq!(both, before, "step {step}");
    }
    assert_eq!(mounts(&cluster, "r2"), before);
}

#[test]
fn two_releases_that_start_together_do_not_create_two_volumes() {
    let mut cluster = Cluster::new(3);
    cluster.put(data(formation("shop", "r1", &[("web", 1)]), "web"));
    scale(&mut cluster, "r2", 1);
    assert_eq!(cluster.controller.volumes.len(), 1);
}

#[test]
fn a_user_attaches_another_volume_and_the_job_restarts_on_it() {
    let mut cluster = shop(2);
    let before = mounts(&cluster, "r1");
    scale(&mut cluster, "r1", 1);

    for (volume, number) in [(&before["2"], 1), (&before["1"], DETACHED)] {
        let record = cluster.controller.volumes.get_mut(volume).unwrap();
        record.meta.insert(volume_meta::NUMBER.to_owned(), number.to_string());
        let event = Event::Volume(Box::new(record.clone()));
        cluster.event(&event);
    }
    scale(&mut cluster, "r1", 2);

    let after = mounts(&cluster, "r1");
    assert_eq!(after["1"], before["2"]);
    assert_ne!(after["2"], before["1"], "a detached volume goes to no job");
}

#[test]
fn a_restarted_job_stops_only_after_its_replacement_runs() {
    let mut cluster = Cluster::new(2);
    cluster.put(formation("shop", "r1", &[("web", 1)]));
    cluster.settle();
    let (_, old) = cluster.only("shop", "r1", "web");

    cluster.event(&Event::Restart(old));
    for _ in 0..3000 {
        cluster.run(Duration::from_millis(1));
        assert!(cluster.count("shop", "r1", "web") > 0);
    }
    cluster.settle();

    let (_, new) = cluster.only("shop", "r1", "web");
    assert_ne!(new, old);
    assert_eq!(cluster.world().job(new).unwrap().number, Some(1));
}
