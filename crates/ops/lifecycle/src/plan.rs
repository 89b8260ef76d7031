//! Chooses the next steps. Pure: the driver may lose, repeat or interrupt any of them.

mod moves;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use flynn_inventory::{Hosts, Loss};
use flynn_types::controller::Volume;
use flynn_types::roster::SNAPSHOT_OF;
use flynn_types::sirenia::Role;

pub(crate) use moves::{Move, abandoned_copy};

use crate::database::{Database, Peer};
use crate::view::{Host, Job, Process, View};
use crate::{Outcome, Progress};

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    /// The peer leaves, and its job is stopped. The scheduler starts the next one.
    HandOver {
        service: String,
        kind: String,
        peer: Box<Peer>,
    },
    Decommission {
        app: String,
        volume: String,
    },
    SetTags(Tags),
    StopJob {
        host: String,
        job: String,
    },
    Copy(Move),
    DiscardCopy {
        host: String,
        volume: String,
    },
}

/// Changes to a host's tags. An empty value deletes one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tags {
    pub(crate) host: String,
    pub(crate) tags: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Step {
    pub(crate) progress: Progress,
    pub(crate) action: Option<Action>,
}

/// The consequences of a host's removal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Removal {
    pub(crate) is_running: bool,
    /// Why a running host cannot be removed yet.
    pub(crate) obstacle: Option<String>,
    /// Why the other hosts cannot do without this one.
    pub(crate) shortage: Option<String>,
    /// One line for each volume and database whose data, or newest data, no other host has.
    pub(crate) losses: Vec<String>,
    /// The host stores the newest good copy of some volume or database.
    pub(crate) has_newest_backups: bool,
    /// The other hosts that respond.
    pub(crate) remaining_hosts: usize,
}

impl Step {
    fn act(text: String, action: Action) -> Self {
        Self { progress: Progress::running(text), action: Some(action) }
    }

    fn wait(reason: &str) -> Self {
        Self { progress: Progress::running(format!("waiting: {reason}")), action: None }
    }

    fn wait_for_one_off_job(job: &Job) -> Self {
        Self::wait(&format!("the one-off job {0} still runs; flynn-host stop {0} ends it", job.id))
    }

    fn end(outcome: Outcome, text: String) -> Self {
        Self { progress: Progress { text, outcome }, action: None }
    }

    fn tag(text: String, tags: Tags) -> Self {
        Self::act(text, Action::SetTags(tags))
    }

    fn decommission(text: String, volume: &Volume) -> Self {
        Self::act(text, Action::Decommission { app: volume.app_id.clone(), volume: volume.id.clone() })
    }
}

/// Returns the next step on a host that drains, or that has a move left from an earlier drain.
pub(crate) fn drain(view: &View, id: &str) -> Option<Step> {
    let host = view.hosts.get(id)?;
    let failure = view.roster.drains.get(id).filter(|progress| progress.outcome == Outcome::Failed);
    if let Some(current) = Move::current(id, host) {
        return Some(current.next_step(view, host.is_draining && failure.is_none()));
    }
    if !host.is_draining {
        return None;
    }
    let step = failure.map(|failure| Step { progress: failure.clone(), action: None });
    let step = step.or_else(|| databases(view).find_map(|(database, process)| drain_peer(view, id, database, process)));
    // A job that fits nowhere is named before any job is paused.
    let step = step.or_else(|| host.jobs.iter().find_map(|job| check_room(view, job)));
    let step = step.or_else(|| host.jobs.iter().find_map(|job| restart_cache(view, id, job)));
    let step = step.or_else(|| moves::begin(view, id)).or_else(|| host.jobs.iter().find_map(|job| wait_for(view, job)));
    Some(step.unwrap_or_else(|| {
        let staying = view.databases.iter().filter(|database| database.peer_on(id).is_some());
        let notes = staying
            .map(|database| format!("; its {} peer stays as an async, because all hosts have one", database.service));
        Step::end(Outcome::Done, format!("{id} is drained{}", notes.collect::<String>()))
    }))
}

/// Returns why a drain of this host could not finish, before it has begun. The view must list the host's jobs.
pub(crate) fn drain_obstacle(view: &View, id: &str) -> Option<String> {
    let only_here = view.processes.iter().find(|process| is_movable(process) && view.hosts_for(Some(process)).eq([id]));

    let mut view = view.clone();
    let host = view.hosts.get_mut(id)?;
    host.is_draining = true;
    host.takes_jobs = false;

    for (database, process) in databases(&view) {
        let service = &database.service;
        if database.peer_on(id).is_none() || (database.is_singleton && view.is_temporary(database)) {
            continue;
        }
        if database.is_singleton {
            return Some(format!("{service} has no other peer: type flynn cluster scale-out first"));
        }

        // A host that takes no jobs keeps its peer, but gets no new one.
        let open_hosts: Vec<_> = view.hosts_for(Some(process)).collect();
        let other_peers = database.peers.iter().filter(|peer| !open_hosts.contains(&peer.host.as_str())).count();
        if open_hosts.len() < 2 || open_hosts.len() + other_peers < process.count {
            return Some(format!(
                "{service} needs two peers on other hosts that take jobs: {}",
                way_to_more_hosts(&view, id)
            ));
        }
    }

    // Drains that are still under way must not lose their last target either.
    for (draining, host) in view.hosts.iter().filter(|(_, host)| host.is_draining) {
        let step = host.jobs.iter().find_map(|job| check_room(&view, job)).or_else(|| moves::begin(&view, draining));
        if let Some(step) = step.filter(|step| step.progress.outcome == Outcome::Blocked) {
            return Some(format!("{}: {}", step.progress.text, way_to_more_hosts(&view, id)));
        }
    }

    // A sleeping app has no job on the host, but needs a place to wake up.
    let name = only_here.map(|process| view.name(&process.app, &process.kind))?;
    Some(format!("no other host can take {name}: {}", way_to_more_hosts(&view, id)))
}

fn way_to_more_hosts(view: &View, leaving: &str) -> String {
    let is_drained =
        |(id, host): &(&String, &Host)| host.is_draining && *id != leaving && !view.roster.absences.is_removed(id);
    match view.hosts.iter().find(is_drained) {
        Some((drained, _)) => format!("add a host, or type flynn-host drain --undo {drained}"),
        None => "add or start a host".to_owned(),
    }
}

fn databases(view: &View) -> impl Iterator<Item = (&Database, &Process)> {
    let process =
        |database: &Database| view.processes.iter().find(|it| it.database.as_ref() == Some(&database.service));
    view.databases.iter().filter_map(move |database| Some((database, process(database)?)))
}

fn is_of(volume: &Volume, process: &Process) -> bool {
    volume.app_id == process.app && volume.job_type == process.kind
}

fn has_free_host(view: &View, database: &Database, process: &Process) -> bool {
    view.hosts_for(Some(process)).any(|host| database.peer_on(host).is_none())
}

fn can_replace_missing_peer(view: &View, database: &Database, process: &Process) -> bool {
    let lacks_peer = database.is_writable() && database.peers.len() < process.count;
    // A promoted peer is a singleton until all of its new peers have started, and each of those needs a host.
    let has_room = if database.is_singleton {
        view.hosts_for(Some(process)).count() >= process.count
    } else {
        has_free_host(view, database, process)
    };
    lacks_peer && has_room
}

fn drain_peer(view: &View, id: &str, database: &Database, process: &Process) -> Option<Step> {
    let service = &database.service;
    let volumes: Vec<_> = view.volumes.iter().filter(|volume| volume.host_id == id && is_of(volume, process)).collect();
    if volumes.is_empty() {
        return None;
    }
    if database.is_singleton && database.peer_on(id).is_some() {
        if view.is_temporary(database) {
            return Some(Step::wait(&format!("the temporary database server {service} still runs")));
        }
        let reason = format!("{service} has no other peer: type flynn cluster scale-out first");
        return Some(Step::end(Outcome::Blocked, reason));
    }

    // A peer of this host does not run, as on a full disk.
    let peers: Vec<_> = database.peers_on(id).collect();
    let give_up = |volume| Some(Step::decommission(format!("moving the {service} peer to another host"), volume));
    if let Some(volume) = unused_volume(&volumes, &peers).filter(|_| can_replace_missing_peer(view, database, process))
    {
        return give_up(volume);
    }
    if let Err(reason) = database.check_whole() {
        return Some(Step::wait(&reason));
    }

    // Peers that share this host move one after the other, because each of them needs a free host of its own.
    let peer = next_to_move(&volumes, &peers)?;
    let other_peers: Vec<_> = peers.iter().copied().filter(|other| other.job != peer.job).collect();
    if !are_recorded(&volumes, &other_peers) {
        return Some(Step::wait(&format!("the volume of a new {service} peer is not recorded yet")));
    }

    let live_volume = live_volume_without(&volumes, &other_peers);
    let is_draining = |peer: &&Peer| view.hosts.get(&peer.host).is_none_or(|host| host.is_draining);
    match live_volume {
        _ if !database.can_spare_a_peer() => {}
        Some(volume) if has_free_host(view, database, process) => return give_up(volume),
        Some(_) if peer.role == Role::Async => return None,
        Some(_) if database.peers.len() - database.peers.iter().filter(is_draining).count() < 2 => {}
        _ => {
            let action =
                Action::HandOver { service: service.clone(), kind: process.kind.clone(), peer: Box::new(peer.clone()) };
            return Some(Step::act(format!("the {} of {service} hands over", peer.role), action));
        }
    }
    Some(Step::end(
        Outcome::Blocked,
        format!("{service} needs two peers on hosts that do not drain (job {})", peer.job),
    ))
}

/// A volume's record has only the UUID of its job, which is the end of the job's id.
fn holds(peer: &Peer, volume: &Volume) -> bool {
    volume.job_id.as_ref().is_some_and(|uuid| peer.job.ends_with(uuid))
}

/// Returns a volume that has not been given up, and that none of these peers holds.
fn live_volume_without<'a>(volumes: &[&'a Volume], peers: &[&Peer]) -> Option<&'a Volume> {
    let mut live = volumes.iter().copied().filter(|volume| volume.decommissioned_at.is_none());
    live.find(|volume| !peers.iter().any(|peer| holds(peer, volume)))
}

/// Whether the volume of each of these peers is known. The records name a new job only a moment after its start.
fn are_recorded(volumes: &[&Volume], peers: &[&Peer]) -> bool {
    peers.iter().all(|peer| volumes.iter().any(|volume| holds(peer, volume)))
}

/// Returns a live volume on which certainly none of a host's peers runs.
fn unused_volume<'a>(volumes: &[&'a Volume], peers: &[&Peer]) -> Option<&'a Volume> {
    live_volume_without(volumes, peers).filter(|_| are_recorded(volumes, peers))
}

/// Returns the peer of a host whose volume has been given up, or else its first one.
fn next_to_move<'a>(volumes: &[&Volume], peers: &[&'a Peer]) -> Option<&'a Peer> {
    let has_begun = |peer: &&&Peer| volumes.iter().any(|it| it.decommissioned_at.is_some() && holds(peer, it));
    peers.iter().find(has_begun).or(peers.first()).copied()
}

/// Returns the process type of a job that must go to another host.
fn process_to_move<'a>(view: &'a View, job: &Job) -> Option<&'a Process> {
    view.process(&job.app, &job.kind).filter(|process| is_movable(process))
}

fn is_movable(process: &Process) -> bool {
    !process.is_omni && process.database.is_none()
}

fn check_room(view: &View, job: &Job) -> Option<Step> {
    let has_no_room = view.hosts_for(Some(process_to_move(view, job)?)).next().is_none();
    let reason = || format!("no other host can take {} (job {})", view.name(&job.app, &job.kind), job.id);
    has_no_room.then(|| Step::end(Outcome::Blocked, reason()))
}

fn restart_cache(view: &View, host: &str, job: &Job) -> Option<Step> {
    view.process(&job.app, &job.kind).filter(|process| process.is_cache)?;
    let text = format!("the cache {} restarts on another host, without its keys", view.name(&job.app, &job.kind));
    Some(Step::act(text, Action::StopJob { host: host.to_owned(), job: job.id.clone() }))
}

fn wait_for(view: &View, job: &Job) -> Option<Step> {
    if job.kind.is_empty() {
        return Some(Step::wait_for_one_off_job(job));
    }
    let stays = view.process(&job.app, &job.kind).is_some() && process_to_move(view, job).is_none();
    (!stays).then(|| Step::wait(&format!("{} is being replaced", view.name(&job.app, &job.kind))))
}

/// Returns the next step that replaces data of hosts that are gone.
pub(crate) fn replace_gone(view: &View) -> Option<Step> {
    let absences = &view.roster.absences;
    // A host that was set up again has its name, but not its volumes.
    let is_gone = |volume: &Volume| {
        absences.gone().any(|host| host == volume.host_id)
            || view.hosts.get(&volume.host_id).is_some_and(|host| !host.has_volume(&volume.id))
    };
    let of_peer = databases(view).find_map(|(database, process)| {
        let mut volumes = view.live_volumes().filter(|volume| is_of(volume, process) && is_gone(volume));
        volumes.next().filter(|_| can_replace_missing_peer(view, database, process))
    });
    let is_peers = |volume: &Volume| databases(view).any(|(_, process)| is_of(volume, process));
    // The job of an omni type can run nowhere else, so it starts afresh on a host that has returned with an empty disk.
    let is_replaceable = |volume: &&Volume| {
        let is_wiped = view.hosts.get(&volume.host_id).is_some_and(|host| !host.has_volume(&volume.id));
        let is_omni = view.process(&volume.app_id, &volume.job_type).is_some_and(|process| process.is_omni);
        (absences.is_removed(&volume.host_id) || is_wiped && is_omni) && !is_peers(volume)
    };
    let volume = of_peer.or_else(|| view.live_volumes().find(is_replaceable))?;
    let name = view.name(&volume.app_id, &volume.job_type);
    Some(Step::decommission(format!("giving up the volume of {name} on {}", volume.host_id), volume))
}

pub(crate) fn removal(view: &View, id: &str) -> Removal {
    let is_running = view.hosts.contains_key(id);
    let obstacle = match drain(view, id) {
        None => is_running.then(|| "it is not drained".to_owned()),
        Some(Step { progress, .. }) => (progress.outcome != Outcome::Done).then_some(progress.text),
    };

    let leaving = Hosts::from([id]);
    let absent = view.roster.absences.absent.keys().map(String::as_str).collect();
    let mut losses: Vec<String> =
        view.reported_inventory().loss(&leaving, &absent).iter().map(Loss::to_string).collect();
    losses.extend(lost_snapshots(view, id));

    let remaining_hosts =
        view.hosts.keys().filter(|host| *host != id && !view.roster.absences.is_removed(host)).count();
    Removal {
        is_running,
        obstacle,
        shortage: shortage(view, id, remaining_hosts),
        losses,
        has_newest_backups: view.inventory.has_newest_copies_on(&leaving),
        remaining_hosts,
    }
}

/// A drain leaves the snapshots of a volume behind. Only their host knows them, so those of a dead host are not listed.
fn lost_snapshots(view: &View, id: &str) -> Vec<String> {
    let Some(host) = view.hosts.get(id) else { return Vec::new() };

    let mut lines = Vec::new();
    for volume in view.inventory.volumes.iter().filter(|volume| volume.host == id) {
        let item = &volume.item;
        let count = host.volumes.iter().filter(|info| info.meta.get(SNAPSHOT_OF) == Some(&item.id)).count();
        if count > 0 {
            let owner = item.owners().join(", ");
            lines
                .push(format!("{owner}: the snapshots of the volume {} of {} ({count})", volume.path, volume.job_type));
        }
    }
    lines
}

fn shortage(view: &View, id: &str, remaining_hosts: usize) -> Option<String> {
    let open_hosts = view.hosts_for(None).filter(|host| *host != id).count();
    let is_replicated = view.databases.iter().any(|database| !database.is_singleton);
    let needed = if is_replicated { 2 } else { remaining_hosts.clamp(1, 2) };
    (open_hosts < needed).then(|| {
        format!(
            "its data needs {needed} other hosts that take jobs, and there are {open_hosts}: {}",
            way_to_more_hosts(view, id)
        )
    })
}
