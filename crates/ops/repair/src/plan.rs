//! Finds the components that are down and the jobs to restart them from. Pure.

use std::collections::BTreeSet;
use std::fmt;

use flynn_types::discoverd::Instance;
use flynn_types::host::{ActiveJob, Job, metadata};
use flynn_types::id::HostId;

use crate::view::View;

/// The app that controller and scheduler are processes of.
const CONTROLLER_APP: &str = "controller";
const CONTROLLER: &str = "web";
const SCHEDULER: &str = "scheduler";
/// The instance metadata that holds its job's id.
const JOB_ID: &str = "FLYNN_JOB_ID";

/// A component that must run before the scheduler can do the rest, in dependency order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Component {
    /// This database's primary.
    Primary(String),
    /// This database's synchronous standby, without which the primary cannot commit.
    Sync(String),
    Controller,
    Scheduler,
}

impl fmt::Display for Component {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Primary(service) => write!(f, "the primary of {service}"),
            Self::Sync(service) => write!(f, "the sync of {service}"),
            Self::Controller => f.write_str("the controller"),
            Self::Scheduler => f.write_str("the scheduler"),
        }
    }
}

/// A job to restart by copying it.
#[derive(Clone, Debug, PartialEq)]
pub struct Restart {
    pub host: HostId,
    /// The job that exited.
    pub job: ActiveJob,
}

/// A component that is down.
#[derive(Clone, Debug, PartialEq)]
pub struct DownComponent {
    pub component: Component,
    /// The jobs to restart it from, best first. Empty if no reachable host has one.
    pub candidates: Vec<Restart>,
}

/// Returns the components that are down, in dependency order.
pub fn missing(view: &View) -> Vec<DownComponent> {
    let databases = view.databases.iter().flat_map(|(service, state)| {
        let primary = state.primary.as_ref().map(|peer| (Component::Primary(service.clone()), peer));
        let sync = state.sync.as_ref().map(|peer| (Component::Sync(service.clone()), peer));
        // This includes frozen states, such as a singleton's: a restarted peer keeps its role.
        let peers = primary.into_iter().chain(sync);
        peers.filter_map(|(component, peer)| {
            Some(DownComponent { component, candidates: peer_jobs(view, service, peer)? })
        })
    });
    let controller = (!view.controller).then(|| stateless(view, CONTROLLER)).flatten();
    let scheduler = (!view.scheduler).then(|| stateless(view, SCHEDULER)).flatten();
    let controller = controller.map(|candidates| DownComponent { component: Component::Controller, candidates });
    let scheduler = scheduler.map(|candidates| DownComponent { component: Component::Scheduler, candidates });
    databases.chain(controller).chain(scheduler).collect()
}

fn jobs<'a>(view: &'a View, app: &'a str, kind: &'a str) -> impl Iterator<Item = (&'a HostId, &'a ActiveJob)> {
    let all = view.hosts.iter().flat_map(|(id, jobs)| jobs.iter().map(move |job| (id, job)));
    all.filter(move |(_, job)| job.job.meta(metadata::APP_NAME) == app && job.job.meta(metadata::TYPE) == kind)
}

/// Newest first.
fn starts<'a>(jobs: impl Iterator<Item = (&'a HostId, &'a ActiveJob)>) -> Vec<Restart> {
    let mut jobs: Vec<_> = jobs.collect();
    jobs.sort_by_key(|(_, job)| std::cmp::Reverse((job.created_at, &job.job.id)));
    jobs.into_iter().map(|(host, job)| Restart { host: host.clone(), job: job.clone() }).collect()
}

/// Returns the newest job of each release, so that a broken release falls back to an older one. Returns `None` if a job
/// is active.
fn stateless(view: &View, kind: &str) -> Option<Vec<Restart>> {
    if jobs(view, CONTROLLER_APP, kind).any(|(_, job)| job.status.is_active()) {
        return None;
    }
    let mut releases = BTreeSet::new();
    let mut found = starts(jobs(view, CONTROLLER_APP, kind));
    found.retain(|start| releases.insert(start.job.job.meta(metadata::RELEASE).to_owned()));

    // Every host has a scheduler, but the survivor of a cluster may never have had a controller.
    if found.is_empty() && kind == CONTROLLER {
        found.extend(starts(jobs(view, CONTROLLER_APP, SCHEDULER)).into_iter().find_map(as_controller));
    }
    Some(found)
}

/// Turns a scheduler into a controller of the same release. They differ only in their subcommand.
fn as_controller(mut restart: Restart) -> Option<Restart> {
    let job = &mut restart.job.job;
    *job.config.args.iter_mut().find(|word| *word == SCHEDULER)? = "controller".to_owned();
    job.metadata.insert(metadata::TYPE.to_owned(), CONTROLLER.to_owned());
    job.config.env.insert("FLYNN_PROCESS_TYPE".to_owned(), CONTROLLER.to_owned());
    Some(restart)
}

/// The volume that outlives the job.
fn data_volume(job: &Job) -> Option<&str> {
    let volume = job.config.volumes.iter().find(|volume| !volume.delete_on_stop)?;
    Some(&volume.volume)
}

/// Returns the last job on a peer's volume, or `None` if one is active.
fn peer_jobs(view: &View, service: &str, peer: &Instance) -> Option<Vec<Restart>> {
    let name = peer.meta.get(JOB_ID).map_or("", String::as_str);
    let named = jobs(view, service, service).find(|(_, job)| job.job.id == name);
    // The peer may have restarted under a new job id that the state does not have yet.
    let of_peer: Vec<_> = match named.map(|(host, job)| (host, data_volume(&job.job))) {
        Some((at, Some(volume))) => {
            let same = |host: &HostId, job: &ActiveJob| host == at && data_volume(&job.job) == Some(volume);
            jobs(view, service, service).filter(|(host, job)| same(host, job)).collect()
        }
        Some((_, None)) => named.into_iter().collect(),
        // The host has no record of that job, so any of its jobs of this database may be the peer.
        None => {
            let at = name.split_once('-').map_or("", |(host, _)| host);
            jobs(view, service, service).filter(|(host, _)| host.as_str() == at).collect()
        }
    };
    if of_peer.iter().any(|(_, job)| job.status.is_active()) {
        return None;
    }
    let mut found = starts(of_peer.into_iter());
    found.truncate(1);
    Some(found)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use chrono::{TimeDelta, Utc};
    use flynn_types::host::{JobStatus, VolumeBinding};
    use flynn_types::sirenia::{ClusterState, Freeze};
    use flynn_types::time::GoTime;

    use super::*;

    /// Returns a job that was created `age` seconds ago.
    fn job(id: &str, app: &str, kind: &str, release: &str, status: JobStatus, age: i64) -> ActiveJob {
        let meta = [(metadata::APP_NAME, app), (metadata::TYPE, kind), (metadata::RELEASE, release)];
        let metadata = meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let job = Job { id: id.to_owned(), metadata, ..Job::default() };
        let created_at = GoTime::from(Utc::now() - TimeDelta::seconds(age));
        ActiveJob { job, status, created_at, ..ActiveJob::default() }
    }

    fn peer(id: &str, volume: &str, status: JobStatus, age: i64) -> ActiveJob {
        let mut peer = job(id, "postgres", "postgres", "r1", status, age);
        peer.job.config.volumes =
            vec![VolumeBinding { target: "/data".into(), volume: volume.into(), ..VolumeBinding::default() }];
        peer
    }

    fn view(jobs: Vec<ActiveJob>) -> View {
        let mut hosts = BTreeMap::<HostId, Vec<ActiveJob>>::new();
        for job in jobs {
            let host = job.job.id.split('-').next().unwrap().parse().unwrap();
            hosts.entry(host).or_default().push(job);
        }
        View { hosts, controller: true, scheduler: true, ..View::default() }
    }

    fn state(primary: &str, sync: Option<&str>) -> ClusterState {
        let instance = |id: &str| Instance::new("tcp", "10.0.0.1:5432", [(JOB_ID.to_owned(), id.to_owned())].into());
        ClusterState {
            generation: 1,
            primary: Some(instance(primary)),
            sync: sync.map(instance),
            ..ClusterState::default()
        }
    }

    /// Returns the missing components with their candidates' ids.
    fn found(view: &View) -> Vec<(String, Vec<String>)> {
        let ids = |candidates: Vec<Restart>| candidates.into_iter().map(|start| start.job.job.id).collect();
        missing(view).into_iter().map(|missing| (missing.component.to_string(), ids(missing.candidates))).collect()
    }

    fn is(component: &str, ids: &[&str]) -> (String, Vec<String>) {
        (component.to_owned(), ids.iter().map(|id| (*id).to_owned()).collect())
    }

    use JobStatus::{Crashed, Done, Failed, Running, Starting};

    #[test]
    fn nothing_is_missing_from_a_healthy_cluster() {
        assert_eq!(found(&view(Vec::new())), []);
        let mut view = view(vec![peer("a-1", "v1", Running, 9), job("a-2", "controller", "web", "r1", Failed, 9)]);
        view.databases.insert("postgres".into(), state("a-1", None));
        assert_eq!(found(&view), []);
    }

    #[test]
    fn processes_without_data_are_started_from_the_newest_job_of_each_release() {
        let mut view = view(vec![
            job("a-1", "controller", "web", "old", Done, 90),
            job("a-2", "controller", "web", "new", Crashed, 20),
            job("b-3", "controller", "web", "new", Failed, 10),
            job("b-4", "controller", "scheduler", "new", Crashed, 30),
            job("b-5", "shop", "web", "new", Crashed, 1),
        ]);
        (view.controller, view.scheduler) = (false, false);
        assert_eq!(found(&view), [is("the controller", &["b-3", "a-1"]), is("the scheduler", &["b-4"])]);
    }

    #[test]
    fn an_active_unregistered_job_is_not_restarted() {
        let mut view = view(vec![
            job("a-1", "controller", "web", "r1", Starting, 9),
            job("a-2", "controller", "scheduler", "r1", Running, 9),
        ]);
        (view.controller, view.scheduler) = (false, false);
        assert_eq!(found(&view), []);
    }

    #[test]
    fn components_without_jobs_are_reported() {
        let mut view = view(Vec::new());
        (view.controller, view.scheduler) = (false, false);
        view.databases.insert("postgres".into(), state("a-1", None));
        let components = ["the primary of postgres", "the controller", "the scheduler"];
        assert_eq!(found(&view), components.map(|component| is(component, &[])));
    }

    #[test]
    fn a_peer_is_started_on_its_volume_whatever_its_last_job_was() {
        let jobs = vec![
            peer("a-1", "v1", Failed, 90),
            peer("a-2", "v1", Failed, 50),
            peer("a-3", "other", Running, 10),
            peer("b-4", "v2", Failed, 10),
        ];
        let mut view = view(jobs);
        view.databases.insert("postgres".into(), state("a-1", Some("b-4")));
        let both = [is("the primary of postgres", &["a-2"]), is("the sync of postgres", &["b-4"])];
        assert_eq!(found(&view), both);
        view.databases.get_mut("postgres").unwrap().freeze = Some(Freeze::default());
        assert_eq!(found(&view), both);
    }

    #[test]
    fn a_restarted_peer_is_not_missing() {
        let mut view = view(vec![peer("a-1", "v1", Failed, 90), peer("a-2", "v1", Running, 50)]);
        view.databases.insert("postgres".into(), state("a-1", None));
        assert_eq!(found(&view), []);
        // The job's record is missing, but an active job on that host may be the peer.
        view.databases.insert("postgres".into(), state("a-0", None));
        assert_eq!(found(&view), []);
        view.databases.insert("postgres".into(), state("b-0", None));
        assert_eq!(found(&view), [is("the primary of postgres", &[])]);
    }
}
