//! Volumes that the apps of a project share.

use flynn_types::controller::{DETACHED, VolumeReq, volume_meta};
use flynn_types::project::{BORROWED_VOLUMES, VOLUME_OWNER};

use super::cluster::{Cluster, formation, with};
use crate::Event;

/// Starts the worker first, so that it has to wait for the volume of the web app.
fn project(owner: &str) -> Cluster {
    let mut cluster = Cluster::new(3);
    let mut worker = formation("worker", "r1", &[("app", 1)]);
    let meta = [(BORROWED_VOLUMES, "web app uploads"), (VOLUME_OWNER, owner)];
    worker.release.as_mut().unwrap().meta = meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    cluster.put(worker);
    cluster.settle();

    let volume = VolumeReq { path: "/.volumes/uploads".into(), delete_on_stop: false };
    cluster.put(with(formation("web", "r1", &[("app", 1)]), "app", |process| process.volumes.push(volume)));
    cluster.settle();
    cluster
}

/// Returns the host and the volume of an app's job.
fn mount_of(cluster: &Cluster, app: &str) -> (String, String) {
    let (host, job) = cluster.only(app, "r1", "app");
    (host.to_string(), cluster.world().host_job_spec(job, &host).unwrap().config.volumes[0].volume.clone())
}

#[test]
fn a_user_replaces_a_shared_volume_and_both_apps_restart_on_the_new_one() {
    let mut cluster = project("web");
    let before = mount_of(&cluster, "web");
    assert_eq!(mount_of(&cluster, "worker"), before);

    let record = cluster.controller.volumes.get_mut(&before.1).unwrap();
    record.meta.insert(volume_meta::NUMBER.to_owned(), DETACHED.to_string());
    let event = Event::Volume(Box::new(record.clone()));
    cluster.event(&event);
    cluster.settle();

    assert_ne!(mount_of(&cluster, "web"), before);
    assert_eq!(mount_of(&cluster, "worker"), mount_of(&cluster, "web"));
}

#[test]
fn an_app_outside_of_the_project_gets_no_volume_and_does_not_start() {
    assert_eq!(project("").reasons(), ["it shares the volume uploads, which web of its project does not have yet"]);
}
